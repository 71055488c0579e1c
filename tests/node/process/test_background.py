"""Tests of ``daemonize yes``: the command returns when the server is ready, or reports why it did not start."""

from __future__ import annotations

import contextlib
import os
import signal
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support import processes
from tests.support.ports import lease_port
from tests.support.servers import package_path
from tests.support.waiting import eventually

pytestmark = [pytest.mark.exec_nodes, pytest.mark.slow]

SLOW_LOAD = ("key-load-delay 300000", "loading-process-events-interval-bytes 1024")
SNAPSHOT = b"REDIS0010\xfe\x00" + b"".join(b"\x00\x01%c\x01v" % key for key in b"abc") + b"\xff" + bytes(8)


class Daemon:
    def __init__(self, directory: Path, port: int) -> None:
        self.directory, self.port, self.pid_file = directory, port, directory / "pid"

    def start(self, *lines: str, words: tuple[str, ...] = (), patch: str = "") -> subprocess.CompletedProcess[str]:
        usual = (f"port {self.port}", "bind 127.0.0.1", "daemonize yes", "pidfile pid", "logfile log")
        (self.directory / "conf").write_text("\n".join((*usual, *lines, "")))
        imports = "from cluster.node.process import background\nfrom cluster.node.startup import start"
        code = f"{imports}\n{patch}\nimport cluster.node.__main__ as m; m.main()"
        return subprocess.run(
            [sys.executable, "-c", code, "conf", *words],
            cwd=self.directory,
            env={**os.environ, "PYTHONPATH": package_path()},
            capture_output=True,  # Also shows that the daemon does not keep the caller's pipes open.
            text=True,
            timeout=120,
            check=False,
        )

    def ask(self, request: bytes) -> bytes:
        with socket.create_connection(("127.0.0.1", self.port), 60) as sock:
            sock.sendall(request + b"\r\n")
            return sock.recv(65536)


@pytest.fixture
def daemon(tmp_path: Path) -> Iterator[Daemon]:
    lease = lease_port()
    yield (daemon := Daemon(tmp_path, lease.port))
    with contextlib.suppress(FileNotFoundError, ProcessLookupError):
        os.kill(pid := int(daemon.pid_file.read_text()), signal.SIGKILL)
        eventually(lambda: not processes.lives(pid))
    lease.release()


@pytest.mark.parametrize("words", [("--cluster-enabled", "yes"), ("--sentinel",)])
def test_the_server_is_ready_when_the_command_returns(daemon: Daemon, words: tuple[str, ...]) -> None:
    done = daemon.start(words=words)
    assert (done.returncode, done.stdout, done.stderr) == (0, "", "")
    assert f"process_id:{int(daemon.pid_file.read_text())}\r\n".encode() in daemon.ask(b"INFO server")


def test_the_data_is_loaded_when_the_command_returns(daemon: Daemon) -> None:
    (daemon.directory / "dump.rdb").write_bytes(SNAPSHOT)
    assert daemon.start(*SLOW_LOAD).returncode == 0
    assert daemon.ask(b"DBSIZE") == b":3\r\n"


def test_a_long_load_outlasts_the_command(daemon: Daemon) -> None:
    (daemon.directory / "dump.rdb").write_bytes(SNAPSHOT)
    done = daemon.start(*SLOW_LOAD, patch="background.START_WAIT_S = 0")
    assert eventually(lambda: daemon.pid_file.exists() and daemon.ask(b"DBSIZE") == b":3\r\n")
    assert done.returncode == 0
    assert "still starting" in done.stderr


@pytest.mark.parametrize("words", [(), ("--sentinel",)])
def test_a_port_in_use_is_reported(daemon: Daemon, words: tuple[str, ...]) -> None:
    with socket.create_server(("127.0.0.1", daemon.port)):
        done = daemon.start(words=words)
    assert done.returncode == 1
    assert "Address already in use" in done.stderr
    assert not daemon.pid_file.exists()


def test_a_failed_load_is_reported_and_leaves_no_pid_file(daemon: Daemon) -> None:
    (daemon.directory / "dump.rdb").write_bytes(b"not a snapshot")
    done = daemon.start()
    assert done.returncode == 1
    assert "Wrong signature" in done.stderr
    assert not daemon.pid_file.exists()


def test_a_server_that_is_killed_while_it_starts_is_reported(daemon: Daemon) -> None:
    done = daemon.start(patch="import os; start.start_listening = lambda *_: os.kill(os.getpid(), 9)")
    assert done.returncode == 128 + 9
    assert "killed by signal 9" in done.stderr
