"""The check of one request against a user's rules (ACLCheckAllUserCommandPerm in acl.c).

The command checks, EXEC and scripts all use it. Each selector is tried for the whole request. If all selectors refuse,
the user gets the refusal with the highest ``Reason``: channel before key before command. Of equal reasons, the one for
the last argument is given.
"""

from __future__ import annotations

import enum
from collections.abc import Callable, Collection
from typing import Any, Final, Protocol

import attrs

from cluster.acl.databases import used_databases
from cluster.acl.selectors import READ, WRITE, Selector, c_string
from cluster.acl.users import User
from cluster.keyspace.glob import matches


class Reason(enum.IntEnum):
    """The part of a request that is refused. Redis reports the refusal with the highest value."""

    DATABASE = 0
    COMMAND = 1
    KEY = 2
    AUTH = 3
    CHANNEL = 4


@attrs.frozen
class Denial:
    """A refusal: the reason and the command or argument concerned."""

    reason: Reason
    command: bytes
    """Full name of the command, ``container|subcommand`` for a subcommand."""
    position: int = 0
    """Index of the refused key or channel in the request."""
    user: bytes | None = None
    """The user's name, in the dialects whose texts have it."""

    def subject(self, argv: list[bytes]) -> bytes:
        """Return the object that ACL LOG shows: the command, the key or the channel."""
        return argv[self.position] if self.position else self.command

    def reply_text(self) -> bytes:
        """Return the error for the client."""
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
        if self.user is not None:
            return b"ACL failure in script: " + self.reply_text().removeprefix(b"NOPERM ")
        return b"The user executing the script " + _SCRIPT_REASONS[self.reason]

    def dry_run_text(self, argv: list[bytes]) -> bytes:
        """Return the reply of ACL DRYRUN for ``argv``."""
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


class CommandRow(Protocol):
    """The members of a command row (cluster.sessions.registry.Command) that the check uses."""

    @property
    def name(self) -> bytes: ...
    @property
    def acl_categories(self) -> list[str]: ...
    @property
    def acl_names(self) -> tuple[bytes, ...]: ...
    @property
    def declaration(self) -> CommandDeclaration: ...


class CommandDeclaration(Protocol):
    """The member of a row's declaration that the check uses."""

    @property
    def channels(self) -> ChannelArguments | None: ...


@attrs.frozen
class ChannelArguments:
    """The channel arguments of a command: from argument 1 up to, not including, ``end`` (None: all).

    Commands that unsubscribe have none, because unsubscribing needs no permission.
    """

    end: int | None = None
    are_patterns: bool = False


KeyFinder = Callable[[Any, list[bytes]], list[tuple[int, list[str]]]]
"""Function (row, argv) → positions of keys with the flags of their specs. Never raises.

The implementation is in cluster.sessions.key_positions.
"""


_NEEDED: Final = {"access": READ, "insert": WRITE, "delete": WRITE, "update": WRITE}


class Checker:
    """The permission check."""

    def __init__(self, find_keys: KeyFinder, database_count: int) -> None:
        self._database_count = database_count
        self._find_keys = find_keys

    def check(self, user: User, row: CommandRow, argv: list[bytes], database: int = 0) -> Denial | None:
        """Return why ``user`` may not run ``argv`` in the selected database, or None if it may."""
        if user.is_unrestricted:
            return None
        keys = self._keys(row, argv)
        worst: Denial | None = None
        for selector in user.selectors:
            denial = self._check_databases(selector, row, argv, database) or _check_selector(selector, row, argv, keys)
            if denial is None:
                return None
            if worst is None or (denial.reason, denial.position) > (worst.reason, worst.position):
                worst = denial
        if worst is not None and user.root.catalog.dialect.acl_errors_name_user:
            return attrs.evolve(worst, user=user.name)
        return worst

    def _check_databases(self, selector: Selector, row: CommandRow, argv: list[bytes], selected: int) -> Denial | None:
        if selector.databases is not None:
            has_keys = selector.catalog.by_name[row.name].has_keys
            for index, position in used_databases(
                row.name, row.acl_categories, argv, has_keys=has_keys, selected=selected, count=self._database_count
            ):
                if index not in selector.databases:
                    return Denial(Reason.DATABASE, row.name, position)
        return None

    def may_use_all_keys(self, user: User, row: CommandRow, argv: list[bytes], needed: int, database: int) -> bool:
        """Return whether ``user`` may run ``argv`` and also access any key with the ``needed`` permission."""
        if user.is_unrestricted:
            return True
        keys = self._keys(row, argv)
        return any(
            (selector.all_keys or selector.key_patterns.get(b"*", 0) & needed == needed)
            and self._check_databases(selector, row, argv, database) is None
            and _check_selector(selector, row, argv, keys) is None
            for selector in user.selectors
        )

    def _keys(self, row: CommandRow, argv: list[bytes]) -> Callable[[], list[tuple[int, int]]]:
        """Return a function that finds the keys and the permission each needs, and computes them once only."""
        found: list[tuple[int, int]] | None = None

        def keys() -> list[tuple[int, int]]:
            nonlocal found
            if found is None:
                found = [
                    (position, _needed(flags))
                    for position, flags in self._find_keys(row, argv)
                    if "not_key" not in flags
                ]
            return found

        return keys


def _needed(flags: list[str]) -> int:
    needed = 0
    for flag in flags:
        needed |= _NEEDED.get(flag, 0)
    return needed


def _check_selector(
    selector: Selector,
    row: CommandRow,
    argv: list[bytes],
    keys: Callable[[], list[tuple[int, int]]],
) -> Denial | None:
    for name in row.acl_names:
        command = selector.catalog.by_name[name]
        if not selector.all_commands and not selector.commands & command.bit and not command.needs_no_permission:
            arguments = selector.first_arguments.get(command.bit)
            if arguments is None or len(argv) < 2 or argv[1].lower() not in arguments:
                return Denial(Reason.COMMAND, row.name)
    channels = row.declaration.channels
    if not selector.all_keys and command.has_keys:
        for position, needed in keys():
            if not selector.allows_key(argv[position], needed):
                return Denial(Reason.KEY, row.name, position)
    if not selector.all_channels and channels is not None:
        for position in range(1, len(argv) if channels.end is None else channels.end):
            if not may_use_channel(selector.channel_patterns, argv[position], is_pattern=channels.are_patterns):
                return Denial(Reason.CHANNEL, row.name, position)
    return None


def may_use_channel(patterns: Collection[bytes], channel: bytes, *, is_pattern: bool) -> bool:
    """Return whether one of ``patterns`` allows the channel.

    A channel must match a pattern. A pattern to subscribe to must be equal to one of them.
    """
    if is_pattern:
        return c_string(channel) in patterns
    return any(matches(pattern, channel) for pattern in patterns)
