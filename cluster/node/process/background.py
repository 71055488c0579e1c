"""Daemonization, the standard streams, and the pid file."""

from __future__ import annotations

import contextlib
import os
import select
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import ConfigError, reason_of
from cluster.base.files.atomic_files import write_all
from cluster.base.machine import MACHINE
from cluster.base.settings import encode_text
from cluster.node.monitoring.log import WARNING

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.monitoring.log import Log

DEFAULT_PID_FILE: Final = "/var/run/redis.pid"
START_WAIT_S: Final = 60
"""The longest wait for a background process. After 90 s, systemd would kill a Type=forking service during its load."""
_STANDARD_ERROR: Final = 2
_STARTED: Final = b"\0"


def hold_standard_streams() -> None:
    """Open /dev/null in place of standard streams that the parent process has closed.

    Otherwise the next file or socket gets the number of standard output, and the log is written into it.
    """
    with contextlib.suppress(OSError):
        while (null := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
            os.set_inheritable(null, True)
        os.close(null)


def daemonize(log: Log) -> None:
    """Continue in a background process. Raises ConfigError if the fork fails.

    The original process exits when the background process calls :func:`release_parent`, or ends. Until then, the
    standard error of the background process is a pipe to its parent, and receives the warnings of the log.
    """
    try:
        read_end, write_end = os.pipe()
        pid = os.fork()
    except OSError as failure:
        raise ConfigError(f"Can't daemonize: fork: {reason_of(failure)}") from failure
    if pid:
        os.close(write_end)
        os._exit(_wait_for_start(pid, read_end))
    os.setsid()
    _discard(0, 1)
    os.dup2(write_end, _STANDARD_ERROR)
    os.close(read_end)
    os.close(write_end)
    log.on_line = _copy_warning


def release_parent(log: Log) -> None:
    """Let the process that called :func:`daemonize` exit with status 0."""
    log.on_line = None
    _write_error(_STARTED)
    _discard(_STANDARD_ERROR)


def _wait_for_start(pid: int, pipe: int) -> int:
    """Wait until the background process has started or ended. Return the exit status for the command."""
    deadline_ms = clock.monotonic_ms() + START_WAIT_S * 1000
    output = b""
    while _STARTED not in output:
        if not select.select([pipe], [], [], max(deadline_ms - clock.monotonic_ms(), 0) / 1000)[0]:
            _write_error(b"The server (pid %d) is still starting. It replies LOADING until its data is loaded.\n" % pid)
            break
        received = os.read(pipe, 65536)
        if not received:
            code = os.waitstatus_to_exitcode(os.waitpid(pid, 0)[1])
            how = f"was killed by signal {-code}" if code < 0 else f"exited with status {code}"
            _write_error(output + f"The server {how} before it was ready.\n".encode())
            return 128 - code if code < 0 else code or 1
        output += received
    return 0


def _copy_warning(level: int, text: str) -> None:
    if level == WARNING:
        _write_error(encode_text(text).replace(_STARTED, b"?") + b"\n")


def _write_error(data: bytes) -> None:
    with contextlib.suppress(OSError):  # The reader may be gone.
        write_all(_STANDARD_ERROR, data)


def _discard(*descriptors: int) -> None:
    with contextlib.suppress(OSError):
        null = os.open(os.devnull, os.O_RDWR)
        for descriptor in descriptors:
            os.dup2(null, descriptor)
        os.close(null)


def write_pid_file(settings: Settings, log: Log) -> None:
    try:
        with MACHINE.files.open_file(settings.pidfile or DEFAULT_PID_FILE, "wb") as file:
            file.write(b"%d\n" % MACHINE.process.pid())
    except OSError as failure:
        # Only root can write the default file, and few users need it.
        report = log.warning if settings.pidfile else log.verbose
        report(f"Failed to write PID file: {reason_of(failure)}")
