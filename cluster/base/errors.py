"""The exceptions of this package, and the error replies that several commands share.

After ``CommandError`` the client gets a reply and stays connected. After ``ProtocolError`` it gets a reply and is
disconnected. ``BusError`` closes one bus link, ``ConfigError`` ends the start, and ``RdbError`` refuses a file or
payload.

Texts: Redis 7.0.15, ``createSharedObjects`` in server.c and the replies of each command.
"""

from __future__ import annotations

import os


def reason_of(failure: BaseException) -> str:
    """Return the reason of a failure, even if the exception has no text from the operating system."""
    if isinstance(failure, OSError):
        if failure.strerror:
            return str(failure.strerror)
        if failure.errno:
            return os.strerror(failure.errno)
    return str(failure) or type(failure).__name__


class HashslotError(Exception):
    """The base of all exceptions that this package raises on purpose."""


class MessageError(HashslotError):
    """An error whose ``message`` is bytes, because it goes to a client and may quote its input."""

    def __init__(self, message: bytes) -> None:
        super().__init__(message)
        self.message = message


class CommandError(MessageError):
    """The refusal of a command: the client gets ``-<message>`` and stays connected.

    ``message`` includes the code word (``b"ERR syntax error"``) and neither the dash nor the line end.
    """


class ProtocolError(MessageError):
    """A client's violation of RESP: the client gets ``-ERR Protocol error: <message>`` and is disconnected."""


class BusError(HashslotError):
    """A malformed cluster bus packet: its link is closed, and the node continues."""


class ConfigError(HashslotError):
    """A directive, a redis.conf or a nodes.conf that is not accepted. The text is the one that Redis prints."""


class AofError(HashslotError):
    """A file of the AOF that cannot be loaded. The text names the file and the offset."""


class RdbError(HashslotError):
    """An RDB file or a DUMP payload that is damaged, or has an unknown version. The text names the offset."""


class UnknownRdbFormat(RdbError):
    """A file that is no RDB file, or has an unknown version. Nothing of it has been read."""


class DeepDamage(RdbError):
    """A value with a valid frame and damaged content. Redis finds such damage only by its deep checks, if at all."""


INTERNAL = b"ERR internal error, see the server's log"
SYNTAX = b"ERR syntax error"
WRONGTYPE = b"WRONGTYPE Operation against a key holding the wrong kind of value"
NO_SUCH_KEY = b"ERR no such key"
SAME_OBJECT = b"ERR source and destination objects are the same"
INDEX_OUT_OF_RANGE = b"ERR index out of range"
NOT_AN_INTEGER = b"ERR value is not an integer or out of range"
NOT_A_FLOAT = b"ERR value is not a valid float"
OUT_OF_RANGE_POSITIVE = b"ERR value is out of range, must be positive"
OVERFLOW = b"ERR increment or decrement would overflow"
STRING_TOO_LONG = b"ERR string exceeds maximum allowed size (proto-max-bulk-len)"
LOADING = b"LOADING Redis is loading the dataset in memory"
MASTERDOWN = b"MASTERDOWN Link with MASTER is down and replica-serve-stale-data is set to 'no'."
INCOMPLETE_REPLICA = (
    b"MASTERDOWN This replica could not run a command of its master (replica_failed_command in INFO), and serves no "
    b"reads. Read from the master. To repair the replica, remove the cause and restart it without its data files."
)
READONLY = b"READONLY You can't write against a read only replica."
NOAUTH = b"NOAUTH Authentication required."
WRONGPASS = b"WRONGPASS invalid username-password pair or user is disabled."
OOM = b"OOM command not allowed when used memory > 'maxmemory'."
EXECABORT = b"EXECABORT Transaction discarded because of previous errors."
NOREPLICAS = b"NOREPLICAS Not enough good replicas to write."
RESTARTED_EMPTY = b"NOMASTERLINK This master has restarted without the data that its replica has."
OTHER_PROCESS = b"NOMASTERLINK Can't SYNC while another process answers for your node id"
SUPERSEDED = b"READONLY This master has been replaced, and is about to become a replica."
BUSYKEY = b"BUSYKEY Target key name already exists."
MIGRATE_CONNECTING = b"IOERR error or timeout connecting to the client"
MIGRATE_WRITING = b"IOERR error or timeout writing to target instance"
MIGRATE_READING = b"IOERR error or timeout reading to target instance"
MISCONF = (
    b"MISCONF Redis is configured to save RDB snapshots, but it's currently unable to persist to disk. "
    b"Commands that may modify the data set are disabled, because this instance is configured to report "
    b"errors during writes if RDB snapshotting fails (stop-writes-on-bgsave-error option). "
    b"Please check the Redis logs for details about the RDB error."
)
CROSSSLOT = b"CROSSSLOT Keys in request don't hash to the same slot"
TRYAGAIN = b"TRYAGAIN Multiple keys request during rehashing of slot"
CLUSTER_DISABLED = b"ERR This instance has cluster support disabled"
DB_INDEX_OUT_OF_RANGE = b"ERR DB index is out of range"
INVALID_CURSOR = b"ERR invalid cursor"


def quoted(argument: bytes) -> bytes:
    """Return an argument as error texts quote it: up to the first NUL byte, like C's ``%s``."""
    return argument.split(b"\0", 1)[0]


def wrong_arity(name: bytes) -> CommandError:
    """Create the refusal of a command with too few or too many arguments."""
    return CommandError(b"ERR wrong number of arguments for '%b' command" % name)


def subcommand_syntax_error(container: bytes, name: bytes) -> CommandError:
    """Create the refusal of a subcommand's arguments (addReplySubcommandSyntaxError)."""
    words = quoted(name[:128]), container.upper()
    return CommandError(b"ERR unknown subcommand or wrong number of arguments for '%b'. Try %b HELP." % words)


def unknown_subcommand(container: bytes, name: bytes) -> CommandError:
    """Create the refusal of a subcommand that does not exist."""
    return CommandError(b"ERR unknown subcommand '%b'. Try %b HELP." % (quoted(name[:128]), container.upper()))
