"""Tests of the harness for servers, processes and ports."""

from __future__ import annotations

import shutil
import signal
import subprocess
import sys
import time
from contextlib import closing
from pathlib import Path

import pytest

from hashslot.ports import PortsTaken, lease_ports
from tests.support import processes
from tests.support.ports import ALL_ADDRESSES, BUS_PORT_OFFSET, lease_port
from tests.support.servers import REPOSITORY, Kind, StartFailure, eventually, make_server
from tests.support.waiting import Timeout
from tests.support.wire import ReplyError


@pytest.mark.slow
def test_a_server_answers_and_is_gone_afterwards(kind: Kind) -> None:
    with make_server(kind) as server:
        assert server.call("PING") == b"PONG"
        assert server.client().set("key", "value") is True
        assert server.call("GET", "key") == b"value"
        assert "Ready to accept connections" in server.log_text()
        pid, directory = server.pid, server.directory
    assert not processes.lives(pid)
    assert not directory.exists()


@pytest.mark.slow
def test_an_error_reply_is_raised_by_call_and_returned_by_ask(kind: Kind) -> None:
    with make_server(kind) as server, server.raw() as connection:
        assert isinstance(connection.ask("NOSUCH"), ReplyError)
        with pytest.raises(ReplyError, match="unknown command"):
            connection.call("NOSUCH")


@pytest.mark.parametrize("request_", ["WAIT 1 0", "WAITAOF 1 0 0"])
def test_call_refuses_to_wait_on_a_new_connection(request_: str) -> None:
    with closing(make_server("ours")) as server, pytest.raises(ValueError, match="waits for no write"):
        server.call(*request_.split())


@pytest.mark.slow
def test_a_paused_server_is_killed_at_the_end(kind: Kind) -> None:
    with make_server(kind) as server:
        server.pause()
        with pytest.raises(TimeoutError), server.raw(timeout=0.2) as connection:
            connection.ask("PING")
        server.resume()
        assert server.call("PING") == b"PONG"
        server.pause()
        pid = server.pid
    assert not processes.lives(pid)


@pytest.mark.slow
def test_restart_keeps_port_and_files(kind: Kind) -> None:
    with make_server(kind, save="900 1") as server:
        port = server.port
        server.call("SET", "key", "kept")
        assert server.stop() == 0
        server.restart()
        assert (server.port, server.call("GET", "key")) == (port, b"kept")
        server.call("SET", "key", "lost")
        server.kill9()
        server.restart()
        assert server.call("GET", "key") == b"kept"


@pytest.mark.slow
def test_a_server_that_does_not_start_says_why(kind: Kind) -> None:
    with pytest.raises(StartFailure, match="FATAL CONFIG FILE ERROR"), make_server(kind, no_such_directive="yes"):
        pass


@pytest.mark.slow
def test_servers_die_with_the_test_run(kind: Kind) -> None:
    """Servers end even if pytest is killed and runs no finally clause."""
    script = (
        f"from tests.support.servers import make_server; server = make_server({kind!r}).start(); "
        "print(server.pid, server.directory, flush=True); input()"
    )
    parent = subprocess.Popen(
        [sys.executable, "-c", script], stdin=subprocess.PIPE, stdout=subprocess.PIPE, cwd=REPOSITORY
    )
    assert parent.stdout is not None
    pid, directory = parent.stdout.readline().decode().split()
    assert processes.lives(int(pid))
    parent.kill()
    parent.communicate()
    eventually(lambda: not processes.lives(int(pid)))
    shutil.rmtree(directory)  # The killed process could not do this.


@pytest.mark.slow
def test_ending_a_process_ends_its_children(tmp_path: Path) -> None:
    shell = processes.spawn(["sh", "-c", "sleep 1000 & echo $!; wait"], cwd=tmp_path, log=tmp_path / "out")
    child = int(eventually(lambda: (tmp_path / "out").read_text().strip()))
    processes.end(shell)
    assert not processes.lives(child)
    assert shell not in processes.leftovers()


@pytest.mark.slow
def test_a_process_that_ignores_sigterm_is_killed(tmp_path: Path) -> None:
    shell = processes.spawn(["sh", "-c", "trap '' TERM; echo ready; sleep 1000"], cwd=tmp_path, log=tmp_path / "out")
    eventually((tmp_path / "out").read_text)
    assert processes.end(shell, grace=0.3) == -signal.SIGKILL


def test_neighbours_are_leased_together() -> None:
    leased = lease_ports(9, ALL_ADDRESSES)
    with pytest.raises(PortsTaken):
        lease_ports(1, ALL_ADDRESSES, leased[8])
    leased.release()
    lease_ports(1, ALL_ADDRESSES, leased[8]).release()


def test_a_port_is_leased_once() -> None:
    leases = [lease_port() for _ in range(50)]
    assert len({lease.port for lease in leases}) == 50
    assert all(lease.port + BUS_PORT_OFFSET < 65536 for lease in leases)
    for lease in leases:
        lease.release()


def test_eventually_returns_the_value_and_fails_with_what_it_saw() -> None:
    start = time.monotonic()
    assert eventually(lambda: time.monotonic() - start > 0.05 and "done") == "done"
    with pytest.raises(Timeout, match=r"the sky to fall .*last value: 0"):
        eventually(lambda: 0, 0.05, message="the sky to fall")
    with pytest.raises(Timeout, match="last error: OSError"):
        eventually(_raise_os_error, 0.05)


def test_eventually_waits_for_a_load_but_not_after_other_error_replies() -> None:
    errors = [ReplyError("ERR syntax error"), ReplyError("LOADING Redis is loading the dataset in memory")]

    def ask() -> bool:
        raise errors.pop()

    with pytest.raises(ReplyError, match="syntax error"):
        eventually(ask)


def _raise_os_error() -> bool:
    raise OSError("not yet")


@pytest.mark.slow
def test_the_processes_of_tests_hear_interrupts_though_the_tests_run_in_the_background() -> None:
    """A shell without job control starts `make test &` with SIGINT ignored. Test processes must not inherit this."""
    question = "import signal; print(signal.getsignal(signal.SIGINT) is signal.default_int_handler)"
    code = (
        "import subprocess, sys; from tests.support import processes; processes.hear_interrupts();"
        f"sys.exit(subprocess.run([sys.executable, '-c', {question!r}]).returncode)"
    )
    done = subprocess.run(
        ["sh", "-c", 'trap "" INT; exec "$0" -c "$1"', sys.executable, code],
        capture_output=True,
        text=True,
        cwd=REPOSITORY,
        check=True,
    )
    assert done.stdout == "True\n"
