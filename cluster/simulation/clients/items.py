"""The model of the data. An *item* is one key, or several keys of a slot that change together.

One client writes each item, and reads it before each write. So the values of an item have one order, and the checker
needs no search. A value has the same form in a reply and in the memory of a node.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Any, Final, NamedTuple, TypeAlias

import attrs

from cluster.base.native.kernel import id_text
from cluster.base.native.table import PackedValue
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.store.keyspace import strings
from cluster.store.keyspace.packed import unpack

if TYPE_CHECKING:
    from cluster.simulation.machines.node import Node
    from cluster.store.keyspace.database import Database

Value: TypeAlias = Any
"""The content of an item, as in ``_CONTENTS``. Several keys give a tuple. None: no key of the item exists."""
_HOUR_MS: Final = 3_600_000


class Expiring(NamedTuple):
    """A value with an expiry time."""

    value: Value
    unix_ms: int


class About(int):
    """A time that the server computes from its own clock. It equals each time within an hour.

    The next read shows the exact time, and replica_consistency.py compares exact values at once.
    """

    __hash__ = None  # type: ignore[assignment]

    def __eq__(self, other: object) -> bool:
        return isinstance(other, int) and abs(self - other) <= _HOUR_MS


@attrs.frozen(eq=False)
class Unknown:  # noqa: PLW1641 - No set holds such a value.
    """A value, or part of one, that the server chooses. It compares equal to any value that passes a predicate."""

    test: Callable[[Value], bool] = attrs.field(repr=False)

    def __eq__(self, other: object) -> bool:
        return other is self or self.test(other)


@attrs.define(eq=False)
class Item:
    """An item, with all values that a write can have given it."""

    slot: int
    keys: tuple[bytes, ...]
    database: int = 0
    asks_for_durability: bool = False
    history: list[Value] = attrs.field(factory=lambda: [None])
    """The values in the order in which they were sent or seen. The index of a value is its *version*."""

    def __str__(self) -> str:
        return self.keys[0].decode()

    def note(self, value: Value) -> None:
        """Make a value the latest one."""
        if value != self.history[-1]:
            self.history.append(value)

    def version_of(self, value: Value, near: int) -> int:
        """Return the first version from ``near`` on that has this value, else the last one before it, else 0.

        A value that expires counts as None too.
        """
        versions = (*range(near, len(self.history)), *range(near - 1, 0, -1))
        return next((version for version in versions if value in with_absence([self.history[version]])), 0)

    def since(self, value: Value) -> list[Value]:
        """Return a value and all that the item can have had after it."""
        return with_absence(self.history[self.history.index(value) :] if value in self.history else self.history)

    def has_had(self, value: Value, since: int) -> bool:
        """Return whether a version from ``since`` on has this value. A value that expires counts as None too."""
        return value in with_absence(self.history[since:])

    def value_on(self, node: Node) -> Value:
        """Return the value in the memory of a node."""
        databases = node.server.keyspace.databases
        if self.database >= len(databases):
            return None
        return together([_stored(databases[self.database], key) for key in self.keys])


def together(values: list[Value]) -> Value:
    """Return the value of an item from those of its keys."""
    return values[0] if len(values) == 1 else tuple(values) if any(values) else None


def with_absence(values: Iterable[Value]) -> list[Value]:
    """Return the values, and None if one of them can expire."""
    values = list(values)
    return [*values, None] if any(type(value) is Expiring for value in values) else values


def hash_value(fields: Iterable[tuple[bytes, bytes, int]]) -> Value:
    """Return the value of a hash from each field's name, text and expiry time or -1. It expires with its only field."""
    rows = tuple(sorted(fields))
    return Expiring(rows, rows[0][2]) if len(rows) == 1 and rows[0][2] >= 0 else rows or None


def _stream(stream: Any) -> Value:
    entries = tuple((id_text(entry_id), words[1]) for entry_id, words in stream.entries())
    pending = (each for group in stream.groups.values() for each in group.pending.ascending())
    return entries, tuple((id_text(each.entry_id), each.owner, each.delivery_count) for each in pending)


def _hash(value: Any) -> Value:
    """Return the fields that clients see. A field that expires soon is alone, so beside later fields it has expired."""
    times = getattr(value, "times", {})
    rows = [(name, text, int(times[name]) if name in times else -1) for name, text in value.fields.items()]
    lasting = [row for row in rows if not 0 <= row[2] < UNIX_OFFSET_MS + 2 * _HOUR_MS]
    return hash_value(lasting or sorted(rows, key=lambda row: row[2])[-1:])


_CONTENTS: Final[dict[bytes, Callable[[Any], Value]]] = {
    b"list": tuple,
    b"set": frozenset,
    b"zset": lambda ranked: frozenset((name, int(score)) for name, score in ranked.scores.items()),
    b"hash": _hash,
    b"stream": _stream,
    b"vectorset": lambda vectors: frozenset(name for name, _ in vectors.records.items()),
    b"ReJSON-RL": lambda document: document.text,
}
"""The form of each type but strings. A stream is its entries, and its pending entries."""


def text_of(stored: Any) -> bytes | None:
    """Return the value of an unpacked key if its form is a text, as that of a string or a JSON document is."""
    if strings.is_string(stored):
        return strings.to_bytes(stored)
    return stored.text if stored.type_name == b"ReJSON-RL" else None


def _stored(database: Database, key: bytes) -> Value:
    stored: Any = database.peek(key)
    if stored is None:
        return None
    if strings.is_string(stored):
        content = strings.to_bytes(stored)
    else:
        stored = unpack(stored) if type(stored) is PackedValue else stored
        content = _CONTENTS[stored.type_name](stored)
    unix_ms = database.expire_at(key)
    return content if unix_ms is None else Expiring(content, unix_ms)
