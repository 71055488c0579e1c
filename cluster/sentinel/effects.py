"""Effects: values by which the engine asks for I/O. The adapter performs them in order.

A batch has at most one SaveConfig, which comes first. So votes and epochs are on disk before an event, a command or a
reply of the same batch is sent.
"""

from __future__ import annotations

import enum
from typing import TypeAlias

import attrs

from cluster.sentinel.state import Address, Connection, Instance


class Level(enum.IntEnum):
    """Levels of ``loglevel``, in ascending order."""

    DEBUG = 0
    VERBOSE = 1
    NOTICE = 2
    WARNING = 3


class RequestKind(enum.Enum):
    """The purpose of a command, which decides how the engine uses its answer."""

    IGNORED = enum.auto()
    PING = enum.auto()
    INFO = enum.auto()
    PUBLISH = enum.auto()
    SUBSCRIBE = enum.auto()
    IS_MASTER_DOWN = enum.auto()
    FAILOVER = enum.auto()
    MY_ID = enum.auto()


@attrs.frozen
class Request:
    """The purpose of a sent command and its receiver. The adapter returns it to the engine with the answer."""

    kind: RequestKind
    instance: Instance
    about: Address | None = None
    """Of IS_MASTER_DOWN: the master's address in the question."""


@attrs.frozen
class SaveConfig:
    """Write the state into the configuration file, fsync it, then call ``config_saved``."""


@attrs.frozen
class Event:
    """An event to log as ``name text``. Above DEBUG, ``text`` is also published on the channel ``name``."""

    level: Level
    name: str
    text: str


@attrs.frozen
class Log:
    """A log line that is not published."""

    level: Level
    text: str


@attrs.frozen
class LogDelay:
    """Log that the next failover of a master starts in ``wait_ms`` at the earliest."""

    wait_ms: int


@attrs.frozen
class Open:
    """Connect, then call ``connected`` or ``disconnected``. Commands sent earlier wait for the connection."""

    connection: Connection
    ip: str
    port: int
    hostname: str
    """The configured host, for TLS to send as the server name."""


@attrs.frozen
class Close:
    """Close a connection, which the engine has already taken out of its link."""

    connection: Connection


@attrs.frozen
class Send:
    """Send a command. Pass its answer to ``answered``, together with ``request``."""

    connection: Connection
    argv: tuple[str, ...]
    request: Request


@attrs.frozen
class LookUp:
    """Resolve a host name in the background, then call ``resolved``."""

    hostname: str


@attrs.frozen
class StartScript:
    """Start a script and call ``script_started``. When the script ends, call ``script_ended``."""

    job_id: int
    argv: tuple[str, ...]


@attrs.frozen
class KillScript:
    """Send SIGKILL to a script."""

    pid: int


@attrs.frozen
class Crash:
    """End the process at once with status 99, as SENTINEL SIMULATE-FAILURE requested."""


Effect: TypeAlias = (
    SaveConfig | Event | Log | LogDelay | Open | Close | Send | LookUp | StartScript | KillScript | Crash
)
