"""Tests with failing system calls. A node works without optional ones, and survives the failure of others."""

from __future__ import annotations

import errno
import os
import socket
import subprocess
import sys
import time
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest

from cluster.base.settings import Settings
from cluster.node.clients import listening
from cluster.node.clients.listening import raise_descriptor_limit
from cluster.node.monitoring.log import Log
from tests.support.clusters import meet
from tests.support.failing_calls import FailingNode
from tests.support.servers import REPOSITORY, OurNode
from tests.support.sessions import ServerHarness
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

OPTIONAL = [
    "chmod",
    "close_range",
    "getpeername",
    "getrusage",
    "getsockname",
    "kill",
    "open",
    "prctl",
    "sched_setaffinity",
    "setitimer",
    "umask",
    "unlink",
]
"""Calls without which redis-server works, too. `open` stands for files in /proc and /sys."""

NECESSARY = {
    "accept4": errno.EMFILE,
    "connect": errno.EACCES,
    "fork": errno.EAGAIN,
    "fsync": errno.EIO,
    "pipe2": errno.EMFILE,
    "rename": errno.EACCES,
    "setsockopt": errno.ENOPROTOOPT,
    "socket": errno.EMFILE,
    "waitpid": errno.EPERM,
}


@pytest.mark.linux
@pytest.mark.parametrize("limits", ["getrlimit64", "setrlimit64"])
@pytest.mark.slow
def test_a_node_starts_and_saves_without_any_optional_call(limits: str) -> None:
    failing = dict.fromkeys([*OPTIONAL, limits], errno.EPERM)
    with FailingNode(
        fail=failing, unixsocket="node.sock", arguments=["--server_cpulist", "0", "--watchdog-period", "500"]
    ) as node:
        assert node.call("SET", "key", "value") == b"OK"
        assert node.call("SAVE") == b"OK"
        node.call("BGSAVE")
        eventually(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "0")
        assert node.info("persistence")["rdb_last_bgsave_status"] == "ok"
        assert "Traceback" not in node.log_text()
        assert node.stop() == 0


@pytest.mark.linux
@pytest.mark.parametrize("cluster", [False, True])
@pytest.mark.slow
def test_nodes_find_one_another_without_options_of_their_connections(cluster: bool) -> None:
    with FailingNode(fail={}, cluster=cluster) as master, FailingNode(fail={}, cluster=cluster) as other:
        for node in (master, other):
            # New listening sockets need setsockopt, but this node's exist already.
            node.fail({name: errno.EPERM for name in [*OPTIONAL, "setsockopt"] if not name.startswith("get")})
            node.call("CONFIG", "SET", "tcp-keepalive", 100)  # Sets the options that new clients inherit.
        if cluster:
            meet(master, other)
            myid = master.call("CLUSTER", "MYID")
            eventually(lambda: other.call("CLUSTER", "REPLICATE", myid) == b"OK", ignore=(ReplyError,))
        else:
            master.call("SET", "key", "value")
            other.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: other.info("replication").get("master_link_status") == "up")
        assert "Traceback" not in master.log_text() + other.log_text()
        assert master.log_text().count("Serving clients without a socket option. setsockopt TCP_NODELAY") == 1


@pytest.mark.linux
@pytest.mark.slow
def test_a_node_outlives_every_call_that_fails_for_a_while() -> None:
    with FailingNode(fail={}) as node, node.raw() as connection:
        connection.call("PING")
        for name, number in NECESSARY.items():
            node.fail({name: number})
            connection.call("SET", "key", name)
            for request in (("BGSAVE",), ("CONFIG", "SET", "bind", "127.0.0.1 127.0.0.2"), ("CONFIG", "REWRITE")):
                connection.ask(*request)
            connection.call("REPLICAOF", "127.0.0.1", 1)
            with socket.create_connection(("127.0.0.1", node.port)) as newcomer:
                newcomer.sendall(b"PING\r\n")
                assert connection.call("GET", "key") == name.encode()
                connection.call("REPLICAOF", "NO", "ONE")
                node.fail({})
                if name != "setsockopt":
                    assert newcomer.recv(100)
            connection.ask("CONFIG", "SET", "bind", "127.0.0.1")
            assert node.call("PING") == b"PONG", name
            eventually(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "0")
        assert node.log_text().count("Accepting client connection: accept: Too many open files") < 20


def test_a_limit_that_cannot_be_read_is_taken_for_1024(monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    def refuse(_resource: int) -> None:
        raise PermissionError(errno.EPERM, "Operation not permitted")

    monkeypatch.setattr(listening.resource, "getrlimit", refuse)
    settings = Settings(logfile=str(tmp_path / "log"))
    raise_descriptor_limit(settings, Log(settings))
    assert settings.maxclients == 992
    assert (
        "Unable to obtain the current NOFILE limit (Operation not permitted), assuming 1024"
        in (tmp_path / "log").read_text()
    )


@pytest.mark.slow
def test_a_limit_without_room_for_the_server_is_refused() -> None:
    code = (
        "import resource, sys; resource.setrlimit(resource.RLIMIT_NOFILE, (32, 32));"
        "from cluster.node.startup.launch import run_process; sys.exit(run_process(['node', '--port', '0']))"
    )
    done = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, cwd=REPOSITORY, check=False)
    assert done.returncode == 1
    assert (
        "# Your current 'ulimit -n' of 32 is not enough for the server to start. Please increase your open file limit "
        "to at least 10032. Exiting.\n"
    ) in done.stdout


def test_a_client_that_epoll_does_not_take_is_closed() -> None:
    with ServerHarness() as bench:
        reactor = bench.server.reactor
        poller: Any = reactor.poller

        def refuse(_fd: int, _mask: int) -> None:
            raise OSError(errno.ENOSPC, os.strerror(errno.ENOSPC))

        ours, theirs = socket.socketpair()
        reactor.poller = SimpleNamespace(register=refuse)  # type: ignore[assignment]
        reactor.acceptor._admit(ours, "")
        reactor.poller = poller
        with theirs:
            assert theirs.recv(1) == b""
        assert len(reactor) == len(bench.server.sessions.by_id) == 0


@pytest.mark.linux
@pytest.mark.slow
def test_a_node_without_standard_streams_writes_its_log_nowhere(tmp_path: Path) -> None:
    """Otherwise, another file or a socket could get the number of standard output, and with it the log lines."""
    code = (
        "import os; os.closerange(0, 3);"
        "from cluster.node.startup.launch import hold_standard_streams; hold_standard_streams();"
        "names = [os.readlink(f'/proc/self/fd/{number}') for number in range(3)];"
        "import sys; open(sys.argv[1], 'w').write(str(names))"
    )
    subprocess.run([sys.executable, "-c", code, tmp_path / "seen"], cwd=REPOSITORY, check=True)
    assert (tmp_path / "seen").read_text() == str(["/dev/null"] * 3)


@pytest.mark.linux
@pytest.mark.slow
def test_work_is_done_although_no_thread_can_be_started() -> None:
    refused = {"pthread_create": errno.EAGAIN}
    with OurNode() as other, FailingNode(fail=refused, appendonly="yes", appendfsync="everysec") as node:
        until = time.monotonic() + 2.5
        with node.raw() as connection:
            while time.monotonic() < until:  # The file is synced once a second.
                assert connection.call("SET", "key", "value") == b"OK"
        assert node.call("MIGRATE", "localhost", other.port, "key", 0, 5000) == b"OK"
        node.call("REPLICAOF", "localhost", other.port)
        eventually(lambda: node.call("GET", "key") == b"value", ignore=(ReplyError,))
        assert node.call("CONFIG", "SET", "appendonly", "no") == b"OK"
        assert node.call("CONFIG", "SET", "appendonly", "yes") == b"OK"
        eventually(lambda: node.info("persistence")["aof_rewrite_in_progress"] == "0")
        assert node.info("persistence")["aof_last_write_status"] == "ok"
        assert "Traceback" not in node.log_text()
        assert node.stop() == 0
