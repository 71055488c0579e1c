"""Tests of the log's report about a process that a signal has ended."""

from __future__ import annotations

import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import OurNode, package_path
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow


def test_an_abort_is_reported_with_its_place() -> None:
    with OurNode() as node:
        node.signal(signal.SIGABRT)
        assert node.wait_exit() == -signal.SIGABRT
        assert f"crashed by signal: {int(signal.SIGABRT)}" in node.log_text()
        assert "------ STACK TRACE ------" in node.log_text()
        assert "reactor.py" in node.log_text() or "trio" in node.log_text()


def test_no_report_if_none_is_wanted() -> None:
    with OurNode(crash_log_enabled="no") as node:
        node.signal(signal.SIGABRT)
        assert node.wait_exit() == -signal.SIGABRT
        assert "STACK TRACE" not in node.log_text()


def test_a_segmentation_fault_is_reported_in_a_rotated_log(tmp_path: Path) -> None:
    log = tmp_path / "rotated.log"
    with OurNode(logfile=str(log)) as node:
        log.rename(tmp_path / "old.log")
        eventually(log.exists)
        node.call("PING")  # The job that has created the file is complete.
        node.signal(signal.SIGSEGV)
        assert node.wait_exit() == -signal.SIGSEGV
    assert "Fatal Python error: Segmentation fault" in log.read_text()
    assert "launch.py" in log.read_text()


FIRST_PROCESS = """if True:
    import ctypes, os, signal, sys, time
    from cluster.base.machine import MACHINE
    from cluster.node.__main__ import main
    from cluster.node.startup import launch, start

    place, action = sys.argv.pop().split(": ")
    def act(*_):
        eval(action)
        os._exit(0)
    exec(place + " = act")
    main()
"""


@pytest.mark.linux
@pytest.mark.parametrize(
    ("step", "status"),
    [
        ("launch.parse_command_line: signal.raise_signal(signal.SIGTERM)", 128 + signal.SIGTERM),
        ("start._log_ready: signal.raise_signal(signal.SIGABRT)", 128 + signal.SIGABRT),
        ("start._log_ready: signal.raise_signal(signal.SIGSEGV)", signal.SIGSEGV),
        ("start._log_ready: ctypes.string_at(8)", signal.SIGSEGV),
        ("start._log_ready: MACHINE.process.kill_after(1), time.sleep(30)", signal.SIGALRM),
    ],
)
def test_fatal_signals_end_pid_1_of_a_container(short_tmp_path: Path, step: str, status: int) -> None:
    in_container = ["unshare", "--map-root-user", "--pid", "--kill-child"]
    done = subprocess.run(
        [*in_container, sys.executable, "-c", FIRST_PROCESS, "--port", "0", "--unixsocket", "socket", step],
        cwd=short_tmp_path,
        env={**os.environ, "PYTHONPATH": package_path()},
        capture_output=True,
        text=True,
        timeout=200,
        check=False,
    )
    assert done.returncode == status, done.stdout + done.stderr
