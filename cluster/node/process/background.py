"""Daemonization, the standard streams, and the pid file."""

from __future__ import annotations

import contextlib
import os
from typing import TYPE_CHECKING, Final

from cluster.errors import ConfigError, reason_of
from cluster.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.monitoring.log import Log
    from cluster.settings import Settings

_STANDARD_ERROR: Final = 2


def hold_standard_streams() -> None:
    """Open /dev/null in place of standard streams that the parent process has closed.

    Otherwise the next file or socket gets the number of standard output, and the log is written into it.
    """
    with contextlib.suppress(OSError):
        while (null := os.open(os.devnull, os.O_RDWR)) <= _STANDARD_ERROR:
            os.set_inheritable(null, True)
        os.close(null)


def daemonize() -> None:
    """Continue in a background process, and exit this one at once. Raises ConfigError if the fork fails."""
    try:
        pid = os.fork()
    except OSError as failure:
        raise ConfigError(f"Can't go to the background: fork: {reason_of(failure)}") from failure
    if pid:
        os._exit(0)
    with contextlib.suppress(OSError):
        os.setsid()
        null = os.open(os.devnull, os.O_RDWR | os.O_CLOEXEC)
        for descriptor in (0, 1, _STANDARD_ERROR):
            os.dup2(null, descriptor)
        os.close(null)


def write_pid_file(settings: Settings, log: Log) -> None:
    path = settings.pidfile or "/var/run/redis.pid"
    try:
        with MACHINE.files.open_file(path, "wb") as file:
            file.write(b"%d\n" % MACHINE.process.pid())
    except OSError:
        log.verbose(f"Failed to write PID file: {path}")
