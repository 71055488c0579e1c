"""The keys that a command of the replication stream touches, for the report of lost writes.

The command table names only the keys in the selected database. This module adds what a command touches elsewhere.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

Command = list[bytes]
Key = tuple[int, bytes]
"""A database and the name of a key in it."""

MESSAGES: Final = frozenset({b"PING", b"REPLCONF", b"PUBLISH", b"SPUBLISH"})
"""Commands in the stream that change no data. Sentinels publish on their master every two seconds."""


def touched_keys(database: int, command: Command, names: Sequence[bytes]) -> list[Key]:
    """Return the keys that a command reads or writes. ``names`` are its keys according to the command table."""
    name = command[0].upper()
    if name == b"MOVE" and len(command) == 3 and command[2].isdigit():
        return [(database, command[1]), (int(command[2]), command[1])]
    if name == b"COPY" and len(command) >= 3:
        targets = [int(word) for word in command[3:] if word.isdigit()]  # Only the option DB has a number.
        return [(database, command[1]), (targets[-1] if targets else database, command[2])]
    return [(database, key) for key in names]
