"""Groups lost writes that must be reapplied together, and finds the groups that the file itself shows to be unsafe.

Keys that appear in the same command, transaction or script form one group, with all their writes in order.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise
from typing import Final

import attrs

from cluster.recovery.lost_writes_file import INCOMPLETE, LostWritesFile
from cluster.recovery.touched_keys import Command, Key, ReplacedDatabases, touched_keys
from cluster.slots.hashing import key_slot

CHANGED: Final = "a key has changed since"
_UNKNOWN: Final = "the new master could not say whether a key has changed"
_SKIP_REASONS: Final = {
    "unchanged": "",
    "changed": CHANGED,
    "dropped": "a key or field has expired or was evicted at the former master",
}
_WITH_TIME: Final = frozenset({b"PEXPIREAT", b"HPEXPIREAT", b"RESTORE", b"RESTORE-ASKING"})
"""The commands of the stream that have an expiry time in Unix milliseconds right after the key."""
_OPTIONS: Final = {b"SET": slice(3, None), b"HSETEX": slice(2, 4)}
"""The commands of the stream that can have the option PXAT, and the words that are options."""


@attrs.define(eq=False)
class Group:
    """Keys that are written back together, and their writes in order."""

    keys: set[Key] = attrs.field(factory=set)
    commands: list[Command] = attrs.field(factory=list)
    skip_reason: str = ""
    """The reason for which the group is left out; empty if none is known."""

    def first_deadline_ms(self) -> int | None:
        """Return the earliest expiry time that one of the writes sets, or None."""
        return min(filter(None, map(_deadline_ms, self.commands)), default=None)


def _deadline_ms(command: Command) -> int:
    """Return the expiry time that a command sets, or 0."""
    name = command[0].upper()
    if name in _WITH_TIME:
        times = command[2:3]
    else:
        options = command[_OPTIONS.get(name, slice(0))]
        times = [value for option, value in pairwise(options) if option.upper() == b"PXAT"]
    return min((int(time) for time in times if time.isdigit()), default=0)


def file_skip_reason(content: LostWritesFile) -> str:
    """Return the reason for which no write of a file may be written back; empty without one."""
    if any(remark.startswith(INCOMPLETE) for remark in content.remarks):
        return "the file is not complete"
    if not content.is_intact:
        return "the file is damaged or edited, or has no checksum"
    if content.history is None:
        return "the new master could not say where the replication histories diverge"
    return ""


def group_writes(content: LostWritesFile, names: Sequence[list[bytes]], *, has_slots: bool) -> list[Group]:
    """Return the groups of a file. ``names`` has the keys of each command, according to the command table."""
    states = {(key.database, key.name): key.state for key in content.keys}
    replaced = ReplacedDatabases()
    by_key: dict[Key, Group] = {}
    keyless: list[Group] = []
    unit, is_transaction = Group(), False
    for (database, command), its_names in zip(content.commands, names, strict=True):
        if command[0].upper() in (b"MULTI", b"EXEC"):
            is_transaction = command[0].upper() == b"MULTI"
        else:
            replaced.note(database, command)
            possible_names = its_names or [word for word in command[1:] if (database, word) in states]
            unit.keys.update(touched_keys(database, command, possible_names))
            unit.commands.append(command)
            reads_by_pattern = command[0].upper() == b"SORT" and any(b"*" in word for word in command[2:])
            if not its_names or reads_by_pattern:
                unit.skip_reason = "the master cannot name all keys that a command touches"
        if not is_transaction and unit.commands:
            if unit.keys:
                _join(unit, by_key)
            else:
                keyless.append(unit)
            unit = Group()
    groups = list(dict.fromkeys(by_key.values()))
    for group in groups:
        group.skip_reason = group.skip_reason or _keys_skip_reason(group.keys, states, replaced, has_slots)
    return groups + keyless


def _join(unit: Group, by_key: dict[Key, Group]) -> None:
    """Join a unit and the groups of its keys. These have no key in common, so the order among them is free."""
    parts = list(dict.fromkeys(by_key[key] for key in sorted(unit.keys) if key in by_key))
    joined = max(parts, key=lambda group: len(group.commands) + len(group.keys), default=None) or Group()
    for part in (*parts, unit):
        if part is not joined:
            joined.keys |= part.keys
            joined.commands += part.commands
            joined.skip_reason = joined.skip_reason or part.skip_reason
            by_key.update(dict.fromkeys(sorted(part.keys), joined))


def _keys_skip_reason(keys: set[Key], states: dict[Key, str], replaced: ReplacedDatabases, has_slots: bool) -> str:
    if any(database in replaced for database, _ in keys):
        return "the former master has flushed or swapped the database"
    if len({database for database, _ in keys}) > 1:
        return "the writes span several databases"
    if has_slots and len({key_slot(name) for _, name in keys}) > 1:
        return "the writes span several slots"
    return max(_SKIP_REASONS.get(states.get(key, ""), _UNKNOWN) for key in keys)
