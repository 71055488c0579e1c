"""The check of one request against a user's rules (ACLCheckAllUserCommandPerm in acl.c).

The command checks, EXEC and scripts all use it. Each selector is tried for the whole request. If all selectors refuse,
the user gets the refusal with the highest ``Reason``: channel before key before command. Of equal reasons, the one for
the last argument is given.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base.resp.quoting import c_string
from cluster.store.acl.databases import used_databases
from cluster.store.acl.selectors import READ, WRITE, Selector
from cluster.store.acl.users import User

if TYPE_CHECKING:
    from cluster.store.sessions.registry import Command


class Reason(enum.IntEnum):
    """The part of a request that is refused. Redis reports the refusal with the highest value."""

    DATABASE = 0
    COMMAND = 1
    KEY = 2
    AUTH = 3
    CHANNEL = 4
    TLS_CERT = 5


@attrs.frozen
class Denial:
    """A refusal: the reason and the command or argument concerned."""

    reason: Reason
    command: bytes
    """Full name of the command, ``container|subcommand`` for a subcommand."""
    position: int = 0
    """Index of the refused key or channel in the request."""
    user: bytes | None = None
    """The user's name, in the compatibility modes whose texts have it."""
    is_of_index: bool = False
    """True if the refused keys are those of a search index. ``position`` is then that of its name."""

    def subject(self, argv: list[bytes]) -> bytes:
        """Return the object that ACL LOG shows: the command, the key or the channel."""
        return argv[self.position] if self.position else self.command

    def reply_text(self) -> bytes:
        """Return the error for the client."""
        if self.is_of_index:
            return b"NOPERM this user has no permissions to access all keys with the prefixes of the index"
        if self.user is not None:
            return b"NOPERM " + _SHORT_TEXTS[self.reason] % {b"user": self.user, b"subject": self.command}
        return {
            Reason.COMMAND: b"NOPERM this user has no permissions to run the '%b' command" % self.command,
            Reason.KEY: b"NOPERM this user has no permissions to access one of the keys used as arguments",
            Reason.CHANNEL: b"NOPERM this user has no permissions to access one of the channels used as arguments",
        }[self.reason]

    def exec_text(self) -> bytes:
        """Return the error that EXEC gives for a command that was allowed when it was queued."""
        return (
            b"NOPERM ACLs rules changed between the moment the transaction was accumulated and the EXEC call. "
            b"This command is no longer allowed for the following reason: " + _EXEC_REASONS[self.reason]
        )

    def script_text(self) -> bytes:
        """Return the error that redis.call raises in a script."""
        if self.user is not None or self.is_of_index:
            return b"ACL failure in script: " + self.reply_text().removeprefix(b"NOPERM ")
        return b"The user executing the script " + _SCRIPT_REASONS[self.reason]

    def dry_run_text(self, argv: list[bytes]) -> bytes:
        """Return the reply of ACL DRYRUN for ``argv``."""
        if self.is_of_index:
            return b"This user has no permissions to access all keys of the '%b' index" % c_string(self.subject(argv))
        if self.user is not None:
            subject = self.command if self.reason is Reason.COMMAND else argv[self.position]
            return _LONG_TEXTS[self.reason] % {b"user": self.user, b"subject": subject}
        if self.reason is Reason.COMMAND:
            return b"This user has no permissions to run the '%b' command" % self.command
        kind = b"key" if self.reason is Reason.KEY else b"channel"
        return b"This user has no permissions to access the '%b' %b" % (c_string(argv[self.position]), kind)


_LONG_TEXTS: Final = {
    Reason.DATABASE: b"User %(user)b has no permissions to access database %(subject)b",
    Reason.COMMAND: b"User %(user)b has no permissions to run the '%(subject)b' command",
    Reason.KEY: b"User %(user)b has no permissions to access the '%(subject)b' key",
    Reason.CHANNEL: b"User %(user)b has no permissions to access the '%(subject)b' channel",
}
_SHORT_TEXTS: Final = {
    Reason.DATABASE: b"No permissions to access database",
    Reason.COMMAND: _LONG_TEXTS[Reason.COMMAND],
    Reason.KEY: b"No permissions to access a key",
    Reason.CHANNEL: b"No permissions to access a channel",
}
_EXEC_REASONS: Final = {
    Reason.DATABASE: b"no permission",
    Reason.COMMAND: b"no permission to execute the command or subcommand",
    Reason.KEY: b"no permission to touch the specified keys",
    Reason.CHANNEL: b"no permission to access one of the channels used as arguments",
}
_SCRIPT_REASONS: Final = {
    Reason.COMMAND: b"can't run this command or subcommand",
    Reason.KEY: b"can't access at least one of the keys mentioned in the command arguments",
    Reason.CHANNEL: b"can't publish to the channel mentioned in the command",
}


class ChannelArguments:
    """The channel arguments of a command: from argument 1 up to, not including, ``end`` (None: all).

    Commands that unsubscribe have none, because unsubscribing needs no permission.
    """

    def __init__(self, end: int | None = None, are_patterns: bool = False) -> None:
        self.end = end
        self.are_patterns = are_patterns


KeyFinder = Callable[["Command", list[bytes]], list[tuple[int, list[str]]]]
"""Function (row, argv) → positions of keys with the flags of their specs. Never raises.

The implementation is in cluster.store.sessions.key_positions.
"""
NeededPrefix = tuple[int, bytes, int]
"""The position of the argument that names a search index, a prefix of the index, and the permission on its keys."""
PrefixFinder = Callable[["Command", list[bytes]], list[NeededPrefix]]
"""Function (row, argv) → the key prefixes that a search command accesses. See cluster.commands.modules."""


def every_key(_row: Command, _argv: list[bytes]) -> list[NeededPrefix]:
    """Require access to all keys, for a request whose indexes are not known."""
    return [(0, b"", READ), (0, b"", WRITE)]


_NEEDED: Final = {"access": READ, "insert": WRITE, "delete": WRITE, "update": WRITE}


class Checker:
    """The permission check."""

    def __init__(self, find_keys: KeyFinder, database_count: int, find_prefixes: PrefixFinder) -> None:
        self._database_count = database_count
        self._find_keys = find_keys
        self._find_prefixes = find_prefixes

    def check(self, user: User, row: Command, argv: list[bytes], database: int = 0) -> Denial | None:
        """Return why ``user`` may not run ``argv`` in the selected database, or None if it may."""
        if user.is_unrestricted:
            return None
        worst: tuple[Reason, int] | None = None
        for selector in user.selectors:
            refusal = self._refusal(selector, row, argv, database)
            if refusal is None and row.name == b"publish" and _poses_as_sentinel(user, argv[1]):
                refusal = Reason.CHANNEL, 1
            if refusal is None:
                return None
            if worst is None or refusal > worst:
                worst = refusal
        assert worst is not None
        name = user.name if user.root.catalog.compat_mode.acl_errors_name_user else None
        return Denial(worst[0], row.name, worst[1], name, worst[0] is Reason.KEY and "@search" in row.acl_categories)

    def may_read_all_keys(self, user: User, row: Command, argv: list[bytes], database: int) -> bool:
        """Return whether ``user`` may run ``argv`` and also read any key, as SORT needs for BY and GET."""
        return user.is_unrestricted or any(
            (selector.all_keys or selector.key_patterns.get(b"*", 0) & READ != 0)
            and self._refusal(selector, row, argv, database) is None
            for selector in user.selectors
        )

    def may_use_prefixes(self, user: User, row: Command, argv: list[bytes], prefixes: list[bytes], needed: int) -> bool:
        """Return whether ``user`` may run ``argv`` in database 0, and also access all keys with these prefixes."""
        return any(
            all(selector.allows_prefix(prefix, needed) for prefix in prefixes)
            and self._refusal(selector, row, argv, 0) is None
            for selector in user.selectors
        )

    def _refusal(self, selector: Selector, row: Command, argv: list[bytes], selected: int) -> tuple[Reason, int] | None:
        """Return why one selector refuses a request and the position of the argument concerned, or None."""
        if selector.databases is not None and row.acl_names:
            has_keys = row.has_keys and not row.is_shard_pubsub
            for index, position in used_databases(
                row.name, row.acl_categories, argv, has_keys=has_keys, selected=selected, count=self._database_count
            ):
                if index not in selector.databases:
                    return Reason.DATABASE, position
        if not selector.allows_request(row.name, row.acl_names, argv) and not _may_change_master(selector, row):
            return Reason.COMMAND, 0
        if row.has_keys and not (selector.all_keys or _has_full_access(selector, row, argv)):
            for position, flags in self._find_keys(row, argv):
                if "not_key" not in flags and not selector.allows_key(argv[position], _needed(flags)):
                    return Reason.KEY, position
        if not row.has_keys and not selector.all_keys and "@search" in row.acl_categories:
            for position, prefix, needed in self._find_prefixes(row, argv):
                if not selector.allows_prefix(prefix, needed):
                    return Reason.KEY, position
        channels = row.declaration.channels
        if channels is not None and not selector.all_channels:
            for position in range(1, len(argv) if channels.end is None else channels.end):
                if not selector.allows_channel(argv[position], is_pattern=channels.are_patterns):
                    return Reason.CHANNEL, position
        return None


def _may_change_master(selector: Selector, row: Command) -> bool:
    """Return whether a request is FAILOVER from a user that may run REPLICAOF, which does the same but loses writes.

    The user that Redis documents for Sentinels lacks +failover, which ours need for SENTINEL FAILOVER.
    """
    return row.name == b"failover" and any(selector.allows_command(name, []) for name in (b"replicaof", b"slaveof"))


def _poses_as_sentinel(user: User, channel: bytes) -> bool:
    """Return whether a user publishes on the Sentinels' channel, although it lacks a Sentinel's permissions.

    Sentinels send their password to every address that a message there names, and no rule can deny a single channel.
    """
    if channel != b"__sentinel__:hello" or b"slaveof" not in user.root.catalog.by_name:  # A Sentinel checks by itself.
        return False
    return not (user.may_run(b"slaveof") or user.may_run(b"replicaof"))


def _has_full_access(selector: Selector, row: Command, argv: list[bytes]) -> bool:
    """Return True if all keys are easy to find and may be read and written. After False, the key specs decide."""
    if row.single_key:
        return selector.allows_full_access(argv[1])
    if row.runs_script and len(argv) > 3 and argv[2] == b"1":
        return selector.allows_full_access(argv[3])
    if row.runs_script and len(argv) > 2 and len(argv[2]) < 4 and argv[2].isdigit():
        position, last, step = 3, 2 + int(argv[2]), 1
    elif row.has_key_range and row.declaration.find_keys is None and row.key_step > 0:
        position, step = row.first_key, row.key_step
        last = row.last_key if row.last_key >= 0 else len(argv) + row.last_key
    else:
        return False
    while position <= last:
        if position >= len(argv) or not selector.allows_full_access(argv[position]):
            return False
        position += step
    return True


def _needed(flags: list[str]) -> int:
    needed = 0
    for flag in flags:
        needed |= _NEEDED.get(flag, 0)
    return needed
