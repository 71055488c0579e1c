"""Child processes that end with the test run at the latest.

There are three safeguards. A context manager ends the processes that it started. `kill_all` ends the rest when pytest
finishes. The kernel kills them (PR_SET_PDEATHSIG) if pytest itself is killed. Each process has its own process group,
so that its children (a background save) are killed too.
"""

from __future__ import annotations

import atexit
import contextlib
import ctypes
import os
import signal
import subprocess
import threading
import time
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import IO

import pytest

PR_SET_PDEATHSIG = 1
_libc = ctypes.CDLL(None, use_errno=True)
_running: set[subprocess.Popen[bytes]] = set()
are_allowed = True
"""False with pytest's option --quick."""


def _die_with_parent() -> None:
    _libc.prctl(PR_SET_PDEATHSIG, signal.SIGKILL)


def hear_interrupts() -> None:
    """Stop ignoring SIGINT. `make test &` starts pytest with SIGINT ignored, and test processes would inherit this."""
    if signal.getsignal(signal.SIGINT) == signal.SIG_IGN:
        signal.signal(signal.SIGINT, signal.default_int_handler)


def spawn(
    argv: Sequence[str],
    *,
    cwd: Path,
    output: IO[bytes],
    env: Mapping[str, str] | None = None,
) -> subprocess.Popen[bytes]:
    """Start `argv` in `cwd`, with stdout and stderr written to `output`."""
    if not are_allowed:
        pytest.skip("--quick: this test starts a server")
    # The kernel sends the death signal when the *thread* that forked ends. That may be too early for other threads.
    in_main_thread = threading.current_thread() is threading.main_thread()
    process = subprocess.Popen(
        list(argv),
        cwd=cwd,
        stdin=subprocess.DEVNULL,
        stdout=output,
        stderr=subprocess.STDOUT,
        env=dict(env) if env is not None else None,
        start_new_session=True,
        restore_signals=False,  # With SIGXFSZ ignored, redis-server too takes a limit of file sizes for a full disk.
        preexec_fn=_die_with_parent if in_main_thread else None,  # noqa: PLW1509 - one prctl, no locks, no imports
    )
    _running.add(process)
    return process


def end(process: subprocess.Popen[bytes], *, grace: float = 10.0) -> int:
    """End a process by SIGTERM, or by SIGKILL after `grace` seconds. Then kill its group. Return the exit status."""
    if process.poll() is None:
        for number in (signal.SIGTERM, signal.SIGCONT):  # A stopped process would not see the SIGTERM.
            with contextlib.suppress(ProcessLookupError):
                process.send_signal(number)
        try:
            process.wait(grace)
        except subprocess.TimeoutExpired:
            process.kill()
            process.wait()
    return _sweep(process)


def kill(process: subprocess.Popen[bytes]) -> int:
    """Kill a process by SIGKILL, which also works if it is stopped. Then kill its group."""
    if process.poll() is None:
        process.kill()
        process.wait()
    return _sweep(process)


def _sweep(process: subprocess.Popen[bytes]) -> int:
    """Kill the rest of the process group and wait for its end, because it may hold ports and files of the leader.

    This happens only once, because afterwards the kernel may give the group's number to other processes.
    """
    if process in _running:
        _running.discard(process)
        with contextlib.suppress(ProcessLookupError, PermissionError):
            os.killpg(process.pid, signal.SIGKILL)
            while _lives(process.pid):
                time.sleep(0.001)
    return process.returncode


def _lives(group: int) -> bool:
    """Return whether the group has a process that is not a zombie."""
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, _parent, its_group = path.read_text().rpartition(")")[2].split()[:3]
        except OSError:  # The process has ended.
            continue
        if int(its_group) == group and state not in "ZX":
            return True
    return False


def lives(pid: int) -> bool:
    """Return whether a process exists and is not a zombie."""
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()[0] not in "ZX"
    except OSError:
        return False


def leftovers() -> list[subprocess.Popen[bytes]]:
    """Return the processes of `spawn` that are still running."""
    return [process for process in _running if process.poll() is None]


def kill_all() -> None:
    for process in list(_running):
        kill(process)


atexit.register(kill_all)
