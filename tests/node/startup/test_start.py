"""Tests of failed starts. The log has the reason, and clients see no partly loaded data."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path
from typing import Any

import pytest
import trio
import trio.testing

from cluster.node.startup.start import _load
from tests.support.sentinels import OurSentinel
from tests.support.servers import REPOSITORY, OurNode, StartFailure
from tests.support.sessions import ServerHarness

LOADING = b"-LOADING Redis is loading the dataset in memory\r\n"


async def load(server) -> bool:
    async with trio.open_nursery() as server.nursery:
        return await _load(server, lambda: None)


def test_no_other_task_runs_between_the_load_and_the_rest_of_the_start(tmp_path: Path, monkeypatch) -> None:
    async def start(server) -> None:
        async with trio.open_nursery() as server.nursery:
            with trio.testing.assert_no_checkpoints():
                assert await _load(server, lambda: None)

    monkeypatch.chdir(tmp_path)
    with ServerHarness() as bench:
        trio.run(start, bench.server)


@pytest.mark.parametrize(
    ("path", "content", "appendonly"),
    [
        ("appendonlydir/appendonly.aof.manifest", b"file a.aof seq 1 type x\n", False),
        ("appendonlydir/appendonly.aof.manifest", b"file missing.aof seq 1 type i\n", True),
        ("dump.rdb", b"REDIS0010\xfa", False),
        ("dump.rdb", b"", False),
    ],
)
def test_nobody_is_served_after_a_load_that_failed(
    path: str, content: bytes, appendonly: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    file = tmp_path / path
    file.parent.mkdir(exist_ok=True)
    file.write_bytes(content)
    monkeypatch.chdir(tmp_path)
    with ServerHarness(appendonly=appendonly) as bench:
        client = bench.connect()
        assert trio.run(load, bench.server) is None
        assert client.ask("PING") == LOADING
        assert client.ask("SET", "a", "1") == LOADING


@pytest.mark.slow
def test_an_interrupt_before_the_server_exists_ends_the_process_without_a_traceback() -> None:
    code = (
        "import os, signal, cluster.node.startup.launch as launch;"
        "launch.run_process = lambda _argv: os.kill(os.getpid(), signal.SIGINT);"
        "from cluster.node.__main__ import main; main()"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, cwd=REPOSITORY, check=False)
    assert (done.returncode, done.stderr) == (-signal.SIGINT, b"")


@pytest.mark.slow
def test_a_start_that_fails_says_why(tmp_path: Path) -> None:
    """This holds for all exceptions, and for all kinds of standard error."""
    code = (
        "import os, sys, trio, cluster.node.startup.launch as launch;"
        "fail = lambda error: (_ for _ in ()).throw(error);"
        "fork, run = OSError(11, os.strerror(11)), KeyError('reason');"
        "os.fork = lambda: fail(fork); trio.run = lambda *_, **__: fail(run);"
        "sys.exit(launch.run_process(['node', '--port', '0', '--unixsocket', 'sock', '--dir', *sys.argv[1:]]))"
    )
    environment = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
    for words, reason in (
        (["--daemonize", "yes"], "Can't daemonize: fork: Resource temporarily unavailable"),
        ([], "Terminated by an unexpected error: KeyError: 'reason'"),
    ):
        log = tmp_path / f"log{len(words)}"
        done = subprocess.run(
            [sys.executable, "-c", code, tmp_path, "--logfile", log, *words], cwd=tmp_path, env=environment, check=False
        )
        assert done.returncode == 1
        assert log.read_text().endswith(f" # {reason}\n")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("program", "directives", "reason"),
    [
        (OurNode, {"tls_replication": "yes", "tls_cert_file": "no.crt"}, "Failed to configure TLS"),
        (OurSentinel, {"tls_replication": "yes", "tls_cert_file": "no.crt"}, "Failed to configure TLS"),
        (OurNode, {"aclfile": "no.acl"}, "ACL"),
        (OurNode, {"unixsocketgroup": "no-such-group", "compatible_with": "valkey-9.1"}, "chown"),
    ],
)
def test_a_start_that_fails_leaves_no_socket_file(
    program: type[OurNode], directives: dict[str, Any], reason: str, short_tmp_path: Path
) -> None:
    with pytest.raises(StartFailure, match=reason), program(unixsocket=str(short_tmp_path / "sock"), **directives):
        pass

    assert not (short_tmp_path / "sock").exists()
