"""Test that a running server needs none of its files any more: an upgrade replaces or removes them."""

from __future__ import annotations

import contextlib
import re
import shutil
import signal
import tempfile
from pathlib import Path
from typing import Any

import pytest

from tests.support.certificates import shared_certificates
from tests.support.clusters import meet
from tests.support.sentinels import OurSentinel
from tests.support.servers import OurNode, package_path
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.exec_nodes

FUNCTION = '#!lua name=fruit\nredis.register_function("apple", function() return cjson.encode({1}) end)'
REQUESTS: list[tuple[Any, ...]] = [
    ("INFO", "everything"),
    ("EVAL", "return cmsgpack.pack(1)", 0),
    ("SCRIPT", "FLUSH"),
    ("EVAL", "return redis.call('info')", 0),
    ("FUNCTION", "LOAD", FUNCTION),
    ("FCALL", "apple", 0),
    ("SET", "number", 1),
    ("INCRBYFLOAT", "number", "1.5"),
    ("RPUSH", "list", "b", "a"),
    ("SORT", "list", "ALPHA"),
    ("GEOADD", "places", "13.3", "38.1", "Palermo"),
    ("LOLWUT",),
    ("LOLWUT", "VERSION", 5),
    ("LATENCY", "DOCTOR"),
    ("MEMORY", "DOCTOR"),
    ("MEMORY", "STATS"),
    ("COMMAND", "DOCS"),
    ("CONFIG", "GET", "*"),
    ("CONFIG", "REWRITE"),
    ("ACL", "SETUSER", "ann", "on", ">secret", "~*", "+@all"),
    ("ACL", "GENPASS"),
    ("AUTH", "ann", "secret"),
    ("DEBUG", "OBJECT", "number"),
    ("DEBUG", "DIGEST"),
    ("DEBUG", "RELOAD"),
    ("SAVE",),
    ("BGSAVE",),
]


def lose_program(server: OurNode, monkeypatch: pytest.MonkeyPatch) -> None:
    """Start a server from a copy of the package, and delete that. Python logs every import."""
    with tempfile.TemporaryDirectory() as directory:
        package = Path(package_path().split(":")[0])
        shutil.copytree(package / "cluster", Path(directory) / "cluster")
        for library in package.glob("*.so"):  # The compiled build has some beside the package.
            shutil.copy(library, directory)
        environment = {**server.environment(), "PYTHONPATH": directory, "PYTHONPROFILEIMPORTTIME": "1"}
        monkeypatch.setattr(server, "environment", lambda: environment)
        server.start()


def late_imports(server: OurNode) -> list[str]:
    """Return the imports that needed files, and errors. The server keeps the source of its own modules."""
    lines = (line for line in server.log_text().splitlines() if not re.fullmatch(r"import time:.* cluster\.\S+", line))
    next(line for line in lines if "Running mode=" in line)
    return [line for line in lines if line.startswith("import time:") or "Traceback" in line]


@pytest.mark.parametrize("is_encrypted", [False, True])
@pytest.mark.slow
def test_a_server_does_all_its_work_without_its_files(is_encrypted: bool, monkeypatch: pytest.MonkeyPatch) -> None:
    tls = shared_certificates() if is_encrypted else None
    node = OurNode(tls=tls, appendonly="yes", enable_debug_command="yes")
    with OurNode(tls=tls) as other, contextlib.closing(node):
        lose_program(node, monkeypatch)
        for request in REQUESTS:
            node.call(*request)
        eventually(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "0")
        assert node.call("BGREWRITEAOF")
        eventually(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0")
        if not is_encrypted:
            assert node.call("MIGRATE", "localhost", other.port, "number", 0, 5000) == b"OK"
        other.call("SET", "colour", "red")
        node.call("REPLICAOF", "localhost", other.port)
        eventually(lambda: node.call("GET", "colour") == b"red", ignore=(ReplyError,))
        node.call("REPLICAOF", "NO", "ONE")
        node.call("CONFIG", "SET", "watchdog-period", 200)
        node.call("DEBUG", "SLEEP", 0.5)
        node.signal(signal.SIGABRT)
        assert node.wait_exit() == -signal.SIGABRT
        assert "WATCHDOG TIMER EXPIRED" in node.log_text() and "REDIS BUG REPORT END" in node.log_text()
        assert late_imports(node) == []


@pytest.mark.slow
def test_json_and_search_load_without_their_files(monkeypatch: pytest.MonkeyPatch) -> None:
    with contextlib.closing(OurNode()) as node:
        lose_program(node, monkeypatch)
        node.call("JSON.SET", "document", "$", '{"size": 1}')
        node.call("FT.CREATE", "sizes", "ON", "JSON", "SCHEMA", "$.size", "AS", "size", "NUMERIC")
        eventually(lambda: node.call("FT.SEARCH", "sizes", "@size:[1 1]", "NOCONTENT") == [1, b"document"])


@pytest.mark.slow
def test_a_cluster_and_its_sentinel_work_without_their_files(monkeypatch: pytest.MonkeyPatch) -> None:
    node = OurNode(cluster=True)
    with OurNode(cluster=True) as other, contextlib.closing(node):
        lose_program(node, monkeypatch)
        sentinel = OurSentinel(sentinel=[f"monitor main 127.0.0.1 {node.port} 1"])
        with contextlib.closing(sentinel):
            lose_program(sentinel, monkeypatch)
            node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
            meet(node, other)
            eventually(lambda: node.cluster_info()["cluster_state"] == "ok")
            for subcommand in ("INFO", "NODES", "SLOTS", "SHARDS", "LINKS"):
                node.call("CLUSTER", subcommand)
            for request in (("MASTERS",), ("REPLICAS", "main"), ("CKQUORUM", "main"), ("FLUSHCONFIG",), ("DEBUG",)):
                sentinel.call("SENTINEL", *request)
            sentinel.call("INFO")
            sentinel.call("COMMAND", "DOCS")
            assert late_imports(node) + late_imports(sentinel) == []
