"""The node's side of a backup: its pause, and the snapshot of that moment."""

from __future__ import annotations

import os
import re
import signal
import socket
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from checks.backups import read_rdb
from cluster.node.persistence.backups import CHILDREN_MAX
from tests.support.servers import OurNode
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError, encode

pytestmark = pytest.mark.slow

BEGIN = ("REPLCONF", "BACKUP-BEGIN", 60_000)
RESUME = ("REPLCONF", "BACKUP", "RESUME")
READ = ("REPLCONF", "BACKUP", "READ")


@pytest.fixture(scope="module")
def server() -> Iterator[OurNode]:
    with OurNode() as node:
        yield node


def snapshot(tool: RawConnection, directory: Path) -> dict[bytes, Any]:
    (directory / "b.rdb").write_bytes(b"".join(iter(lambda: tool.call(*READ), b"")))
    return read_rdb(directory / "b.rdb")


def wait_for_one_postponed_client(server: OurNode) -> None:
    eventually(lambda: b"flags=b" in server.call("CLIENT", "LIST"))


def test_writes_wait_until_resume_and_are_not_in_the_snapshot(server: OurNode, tmp_path: Path) -> None:
    large = os.urandom(1 << 20)
    server.call("MSET", "k", "before", "large", large)
    with server.raw() as tool, server.raw() as writer:
        tool.call(*BEGIN)
        writer.send("SET", "k", "after")
        wait_for_one_postponed_client(server)
        server.call("CLIENT", "UNPAUSE")
        assert server.call("GET", "k") == b"before"

        tool.call(*RESUME)
        writer.reply()

        assert snapshot(tool, tmp_path) == {b"k": b"before", b"large": large}


def test_the_pause_ends_by_itself_and_with_the_connection(server: OurNode) -> None:
    with server.raw() as tool:
        tool.call("REPLCONF", "BACKUP-BEGIN", 10)
        server.call("SET", "k", 1)
        tool.call(*BEGIN)
    server.call("SET", "k", 2)


def test_the_pause_of_an_operator_goes_on(server: OurNode) -> None:
    server.call("CLIENT", "PAUSE", 60_000, "WRITE")
    with server.raw() as tool, server.raw() as writer:
        tool.call(*BEGIN)
        tool.call(*RESUME)
        writer.send("SET", "k", 3)
        wait_for_one_postponed_client(server)
        server.call("CLIENT", "UNPAUSE")
        writer.reply()


@pytest.mark.ci
def test_a_migrate_keeps_its_key_until_the_end_of_the_pause(server: OurNode) -> None:
    server.call("SET", "moving", 1)
    with socket.create_server(("127.0.0.1", 0)) as listener, server.raw() as mover, server.raw() as tool:
        listener.settimeout(60)
        mover.send("MIGRATE", *listener.getsockname(), "moving", 0, 60_000)
        with listener.accept()[0] as target:
            assert b"SELECT" in target.recv(1024)
            target.sendall(b"+OK\r\n")
            assert b"RESTORE" in target.recv(1024)
            tool.call(*BEGIN)
            target.sendall(b"+OK\r\n")
            eventually(lambda: b"migrate_cached_sockets:0" not in server.call("INFO", "stats"))

            assert server.call("GET", "moving") == b"1"

            tool.call(*RESUME)
            assert mover.reply() == b"OK"
            assert server.call("GET", "moving") is None


def test_a_running_save_does_not_matter_and_a_killed_child_is_an_error(server: OurNode, tmp_path: Path) -> None:
    server.call("SET", "k", "old")
    server.call("CONFIG", "SET", "rdb-key-save-delay", 100_000_000)
    server.call("BGSAVE")
    with server.raw() as failing, server.raw() as tool, server.raw() as third:
        failing.call(*BEGIN)
        failing.call(*RESUME)
        port = re.findall(r" addr=\S+:(\d+)", failing.call("CLIENT", "INFO").decode())[0]
        started = eventually(lambda: re.search(rf":{port} started by pid (\d+)", server.log_text()))
        server.call("CONFIG", "SET", "rdb-key-save-delay", 0)
        server.call("SET", "k", "new")
        tool.call(*BEGIN)

        assert snapshot(tool, tmp_path)[b"k"] == b"new"
        with pytest.raises(ReplyError, match="TRYAGAIN 2 other backups"):
            third.call(*BEGIN)
        os.kill(int(started[1]), signal.SIGKILL)
        with pytest.raises(ReplyError, match="has failed or was killed"):
            snapshot(failing, tmp_path)
    server.call("FLUSHALL")  # This ends the BGSAVE.


@pytest.mark.parametrize("rule", ["-psync", "-client|pause"])
def test_replconf_alone_gives_neither_data_nor_a_pause(server: OurNode, rule: str) -> None:
    server.call("ACL", "SETUSER", "u", "reset", "on", "nopass", "+@all", rule)
    with server.raw() as tool:
        tool.call("AUTH", "u", "x")
        with pytest.raises(ReplyError, match="NOPERM"):
            tool.call(*BEGIN)
        with pytest.raises(ReplyError, match="no backup is running"):
            tool.call(*READ)


def test_a_client_that_waits_for_something_else_keeps_no_child(server: OurNode) -> None:
    server.call("CONFIG", "SET", "repl-timeout", 1)
    with server.raw() as tool:
        tool.send(*BEGIN)
        tool.send(*RESUME)
        tool.send("BLPOP", "list", 0)
        eventually(lambda: "has read nothing for repl-timeout" in server.log_text())
    server.call("CONFIG", "SET", "repl-timeout", 60)


def test_a_pipeline_of_backups_leaves_few_processes(server: OurNode) -> None:
    def exists(pid: str) -> bool:
        try:
            os.kill(int(pid), 0)
        except ProcessLookupError:
            return False
        return True

    with server.raw() as tool:
        tool.sendall((encode(*BEGIN) + encode(*RESUME)) * 3 * CHILDREN_MAX + encode("ECHO", "end"))
        while tool.reply() != b"end":
            pass

        pids = re.findall(r"by \S+ started by pid (\d+)", server.log_text())
        assert sum(map(exists, pids)) <= CHILDREN_MAX
    eventually(lambda: not any(map(exists, pids)))
