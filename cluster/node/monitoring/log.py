"""The server's log, in Redis's line format: ``pid:role dd Mon yyyy hh:mm:ss.mmm level message``.

Lines go to ``logfile`` or standard output, and to syslog if asked. ``loglevel`` and ``logfile`` are read from the live
settings at every line, so CONFIG SET loglevel works at once.

The roles are M master, S replica, C child (also: not yet started), X sentinel. The levels are ``.`` debug, ``-``
verbose, ``*`` notice, ``#`` warning. Times are local, as in Redis.

The file is opened for each line: a log that was rotated away is simply created anew. Logging never raises; a line that
cannot be written is lost, as in Redis.

Source: ``serverLogRaw`` and ``redisAsciiArt`` in server.c.
"""

from __future__ import annotations

import json
import os
import syslog
import time
from collections.abc import Callable
from typing import Final, NoReturn

from cluster import __version__
from cluster.base import clock
from cluster.base.files.atomic_files import write_all
from cluster.base.machine import MACHINE
from cluster.base.settings import Settings, decode_text, encode_text
from cluster.node.monitoring.log_wording import reworded_line

DEBUG, VERBOSE, NOTICE, WARNING = range(4)
_LEVELS: Final = {"debug": DEBUG, "verbose": VERBOSE, "notice": NOTICE, "warning": WARNING, "nothing": WARNING + 1}
_LEVEL_MARKS: Final = ".-*#"
_MESSAGE_BYTES_MAX: Final = 1023
_STANDARD_OUTPUT: Final = 1
_SAID_ONCE_MAX: Final = 1000
_LEVEL_NAMES: Final = ("debug", "info", "notice", "warning")
_ROLE_NAMES: Final = {"X": "sentinel", "C": "RDB/AOF", "S": "replica", "M": "primary"}
_NOT_IN_LOGFMT: Final = str.maketrans('"\r\n', "'  ")


def _starting() -> str:
    """Return the role letter of a process that is still starting."""
    return "C"


class Log:
    """The log of one server."""

    def __init__(
        self, settings: Settings, role: Callable[[], str] = _starting, now_us: Callable[[], int] = clock.system_unix_us
    ) -> None:
        self.settings = settings
        self._now_us = now_us
        self._second = -1
        self._second_text = ""
        self._syslog: Callable[[int, str], None] | None = None
        self._said_once: set[str] = set()
        self.role = role
        """The function that returns this process's role letter. It is replaced once the server knows its role."""
        self.main_pid: int | None = None
        """The server's process id, set when it is up. A process with another id is a child, and logs with role C."""
        self.on_line: Callable[[int, str], None] | None = None
        """Called with the level and Redis's text of every line, whatever ``loglevel`` says."""

    def debug(self, text: str) -> None:
        """Log a detail for development and tests."""
        self._line(DEBUG, text)

    def verbose(self, text: str) -> None:
        """Log information that is rarely useful, but not frequent either."""
        self._line(VERBOSE, text)

    def notice(self, text: str) -> None:
        """Log an event that operators want to see in production."""
        self._line(NOTICE, text)

    def warning(self, text: str) -> None:
        """Log a problem, or one of the few lines that appear at every log level."""
        self._line(WARNING, text)

    def at_level(self, level: str, text: str) -> None:
        """Log a line at a level that has its name from the loglevel directive."""
        self._line(_LEVELS[level], text)

    def once(self, text: str) -> None:
        """Log a warning the first time only, for a failure that repeats and that the server can live with."""
        if text not in self._said_once and len(self._said_once) < _SAID_ONCE_MAX:
            self._said_once.add(text)
            self._line(WARNING, text)

    def of_child(self, pid: int, level: str, text: str) -> None:
        """Log a line for a child process, with the child's pid and role C."""
        number = _LEVELS[level]
        if _LEVELS[self.settings.loglevel] <= number:
            text = reworded_line(text, self.settings)
            self._write(self._formatted(pid, "C", number, text))
            self._to_syslog(number, text)

    def from_handler(self, text: str) -> None:
        """Log a warning from a signal handler, in Redis's format for these."""
        unix_s = self._now_us() // 1_000_000
        self._write(b"%d:signal-handler (%d) %b\n" % (MACHINE.process.pid(), unix_s, encode_text(text)))

    def level_enabled(self, level: str) -> bool:
        """Return whether lines of this level are written, so that a caller can avoid composing an expensive one."""
        return _LEVELS[self.settings.loglevel] <= _LEVELS[level]

    def raw(self, text: str) -> None:
        """Log several lines without a prefix, at level notice, such as the logo."""
        if _LEVELS[self.settings.loglevel] > NOTICE:
            return
        self._write(encode_text(text))
        self._to_syslog(NOTICE, text)

    def _line(self, level: int, text: str) -> None:
        if self.on_line is not None:
            self.on_line(level, text)
        if _LEVELS[self.settings.loglevel] > level:
            return
        pid = MACHINE.process.pid()
        role = "C" if self.main_pid is not None and pid != self.main_pid else self.role()
        text = reworded_line(text, self.settings)
        self._write(self._formatted(pid, role, level, text))
        self._to_syslog(level, text)

    def _formatted(self, pid: int, role: str, level: int, text: str) -> bytes:
        """Return a line in the layout of log-format."""
        message = decode_text(encode_text(text)[:_MESSAGE_BYTES_MAX])
        layout, now = self.settings.log_format, self._time()
        if layout == "legacy":
            return encode_text(f"{pid}:{role} {now} {_LEVEL_MARKS[level]} {message}\n")
        fields = {"pid": pid, "role": _ROLE_NAMES[role], "timestamp": now, "level": _LEVEL_NAMES[level]}
        if layout == "json":
            return json.dumps(fields | {"message": message}, separators=(",", ":")).encode() + b"\n"
        fields |= {"timestamp": f'"{now}"', "message": f'"{message.translate(_NOT_IN_LOGFMT)}"'}
        return encode_text(" ".join(f"{name}={value}" for name, value in fields.items()) + "\n")

    def _time(self) -> str:
        second, micros = divmod(self._now_us(), 1_000_000)
        if self.settings.log_timestamp_format == "milliseconds":
            return str(second * 1000 + micros // 1000)
        if self.settings.log_timestamp_format == "iso8601":
            text = time.strftime(f"%Y-%m-%dT%H:%M:%S.{micros // 1000:03d}%z", MACHINE.process.local_time(second))
            return f"{text[:-2]}:{text[-2:]}"
        if second != self._second:
            self._second = second
            self._second_text = time.strftime("%d %b %Y %H:%M:%S", MACHINE.process.local_time(second))
        return f"{self._second_text}.{micros // 1000:03d}"

    def _write(self, data: bytes) -> None:
        try:
            if not self.settings.logfile:
                write_all(_STANDARD_OUTPUT, data)
                return
            flags = os.O_WRONLY | os.O_APPEND | os.O_CREAT | os.O_CLOEXEC
            descriptor = MACHINE.files.open(encode_text(self.settings.logfile), flags, 0o666)
            try:
                write_all(descriptor, data)
            finally:
                MACHINE.files.close(descriptor)
        except (OSError, ValueError):  # ValueError: a NUL byte in the path.
            pass

    def _to_syslog(self, level: int, text: str) -> None:
        if not self.settings.syslog_enabled:
            return
        if self._syslog is None:
            self._syslog = _open_syslog(self.settings.syslog_ident, self.settings.syslog_facility)
        self._syslog(level, text)


def panic(log: Log, text: str) -> NoReturn:
    """Log the reason and abort the process, because continuing would do more harm.

    This leaves a core dump, unless use-exit-on-panic is on.
    """
    log.warning("------------------------------------------------")
    log.warning("!!! Software Failure. Press left mouse button to continue")
    log.warning(f"Guru Meditation: {text}")
    log.warning("------------------------------------------------")
    if log.settings.use_exit_on_panic:
        MACHINE.process.exit(1)
    MACHINE.process.abort()


def _open_syslog(ident: str, facility: str) -> Callable[[int, str], None]:
    priorities = (syslog.LOG_DEBUG, syslog.LOG_INFO, syslog.LOG_NOTICE, syslog.LOG_WARNING)
    syslog.openlog(ident, syslog.LOG_PID | syslog.LOG_NDELAY, getattr(syslog, f"LOG_{facility.upper()}"))

    def write(level: int, text: str) -> None:
        # The module wants text that UTF-8 can hold, and no NUL bytes.
        syslog.syslog(priorities[level], text.encode("utf-8", "replace").decode().replace("\0", "?"))

    return write


# --- The lines of a start ---------------------------------------------------------------------------------------------


def log_start(log: Log, *, program: str, has_arguments: bool) -> None:
    """Log the first lines of every start. Tools look for Redis's, which follow our own."""
    name, version = log.settings.compat_mode.server_name.title(), log.settings.compat_mode.version
    log.warning(f"Hashslot {__version__} is starting, compatible with {name} {version}")
    log.warning("oO0OoO0OoO0Oo Redis is starting oO0OoO0OoO0Oo")
    pid = MACHINE.process.pid()
    log.warning(f"{name} version={version}, bits=64, commit=00000000, modified=0, pid={pid}, just started")
    if has_arguments:
        log.warning("Configuration loaded")
    else:
        log.warning(
            "Warning: no config file specified, using the default config. "
            f"In order to specify a config file use {program} /path/to/redis.conf"
        )


def log_mode(log: Log, *, sentinel_mode: bool) -> None:
    """Log mode, port and process id: in the logo on a terminal or with ``always-show-logo``, else in one line."""
    settings = log.settings
    mode = "cluster" if settings.cluster_enabled else "sentinel" if sentinel_mode else "standalone"
    port = settings.port or settings.tls_port
    on_terminal = not settings.syslog_enabled and not settings.logfile and MACHINE.files.isatty(_STANDARD_OUTPUT)
    if on_terminal or settings.always_show_logo:
        pid, redis_version = MACHINE.process.pid(), settings.compat_mode.redis_version
        log.raw(_LOGO.format(mode=mode, port=port, pid=pid, version=__version__, redis_version=redis_version))
    else:
        log.notice(f"Running mode={mode}, port={port}.")


# The braces are hash tags. Scripts wait for the lines with the mode, the port, and above all the PID.
_LOGO = """\

     #====#====#====#====#
     | {{}} | {{}} | {{}} | {{}} |      Hashslot {version}, Redis {redis_version} on the wire
     #====#====#====#====#
     | {{}} | {{}} | {{}} | {{}} |      Running in {mode} mode
     #====#====#====#====#      Port: {port}
     | {{}} | {{}} | {{}} | {{}} |      PID: {pid}
     #====#====#====#====#
     | {{}} | {{}} | {{}} | {{}} |      16384 slots, one keyspace
     #====#====#====#====#

"""
