"""The set at one key, for one command.

A packed collection is a small one that the compiled build stores serialized, like a listpack.
"""

from __future__ import annotations

import marshal
import random
from collections.abc import Iterable
from itertools import chain
from typing import TYPE_CHECKING, Any, Final, cast, final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.table import SET
from cluster.base.resp.long_replies import BATCH
from cluster.store.keyspace.access.collection import Collection
from cluster.store.keyspace.members import sample_positions
from cluster.store.keyspace.sets import Distinct, SetValue

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database

_KIND: Final[int] = SET
_REBUILD_FACTOR: Final = 5
"""A new set is built if fewer members stay than a fifth of the popped ones (SPOP_MOVE_STRATEGY_MUL)."""


@final
class Set(Collection):
    """A set; see collection.py."""

    def __init__(self, db: Database, key: bytes, may_change: bool) -> None:
        """Look the key up. Raises CommandError (WRONGTYPE)."""
        found = db.open(key, _KIND, may_change)
        super().__init__(db, key, "s", found is True, may_change)
        self._value = found if isinstance(found, SetValue) else None
        if self._value is None and found is not None and found is not True:
            raise CommandError(errors.WRONGTYPE)

    def unpacked(self) -> SetValue | None:
        """Return the set, or None if there is no key."""
        if self._is_packed:
            self._value = self._unpack()
        return self._value

    def size(self) -> int:
        if self._is_packed:
            count: int = self.db.table.size(self.key, _KIND)
            return count
        return 0 if self._value is None else len(self._value)

    def has(self, member: bytes) -> bool:
        if self._is_packed:
            return self.db.table.item(self.key, _KIND, member) is True
        return self._value is not None and member in self._value

    def members(self) -> list[bytes]:
        if self._is_packed:
            members: list[bytes] = self.db.table.entries(self.key, _KIND, 0, -1)
            return members
        return [] if self._value is None else list(self._value)

    def iterate(self) -> Iterable[bytes]:
        """Return the same as :meth:`members` without listing the members of a large set."""
        return self.members() if self._value is None else self._value

    def searchable(self) -> Distinct:
        """Return the members in a form that finds each one fast. The caller must not change it."""
        value = self._value
        if value is None:
            return {member: None for member in self.members()}  # noqa: C420  # mypyc compiles this loop.
        return value.members if value.integers is None else cast(Distinct, value)

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        if self._value is None:
            return 0, self.members()
        cursor, found = self._value.scan(cursor, count)
        return cursor, [member for member, _nothing in found]

    def sample(self, count: int, rng: random.Random) -> list[bytes]:
        """Return random members as ``sample_positions`` chooses them, or none if there is no key."""
        size = self.size()
        return self.at_positions(sample_positions(size, count, rng)) if size else []

    def at_positions(self, positions: list[int]) -> list[bytes]:
        """Return the members at these positions, which are below :meth:`size`."""
        return self._packed_at(_KIND, 1, positions) if self._value is None else self._value.at_positions(positions)

    # Changing. Each method signals its change. --------------------------------------------------------------

    def add(self, members: list[bytes]) -> int:
        """Add members; return how many are new."""
        db = self.db
        added: Any = NotImplemented
        if self._value is None and (self._is_packed or not db.has_write_hooks):
            added = db.table.add_members(self.key, members, db.keyspace.settings)
        self._is_packed = self._is_packed or added is not NotImplemented
        count: int = self._add_unpacked(members) if added is NotImplemented else added
        if count:
            self.changed(b"sadd", count)
        return count

    def _add_unpacked(self, members: list[bytes]) -> int:
        value, settings = self.unpacked(), self.db.keyspace.settings
        target = SetValue() if value is None else value
        # Reading the setting takes about as long as adding a member, and a hashtable needs no limit.
        most_integers = 0 if target.integers is None else settings.set_max_intset_entries
        count = 0
        for member in members:
            count += target.add(member, most_integers)
        if value is None:
            self._store(target)
        elif count and target.is_listpack:
            target.check_growth(members, settings)
        return count

    def _store(self, value: SetValue) -> None:
        value.choose_encoding(self.db.keyspace.settings)
        self.db.store(self.key, value, keep_ttl=self._value is not None)
        self._value = value

    def remove(self, members: list[bytes], event: bytes = b"srem") -> int:
        """Remove members; return how many there were."""
        value, count = self._value, 0
        if self._is_packed:
            count = self.db.table.remove_members(self.key, members, _KIND)
            self._is_packed = self.key in self.db.table
        elif value is not None:
            for member in members:
                count += value.remove(member)
        if count:
            self._removed(event, count)
        return count

    def _removed(self, event: bytes, count: int) -> None:
        if self._value is not None and not len(self._value):
            self._value = None
            self.db.remove(self.key)
        self._shrunk(event, count)

    def pop(self, rng: random.Random) -> bytes | None:
        """Remove and return a random member, or return None."""
        if self._value is not None:
            popped = self._value.pop_random(rng)
            self._removed(b"spop", 1)
            return popped
        sampled = self.sample(-1, rng)
        return sampled[0] if self.remove(sampled, b"spop") else None

    def pop_many(self, count: int, rng: random.Random) -> Iterable[bytes]:
        """Remove and return ``count`` random members, or all if there are fewer. The set must exist.

        The result can be iterated only once.
        """
        remaining = self.size() - count
        if remaining * _REBUILD_FACTOR > count:
            if count > BATCH and self._value is not None:
                return self._pop_in_batches(self._value, count, rng)
            popped = self.sample(count, rng)
            self.remove(popped, b"spop")
            return popped
        value = self.unpacked()
        assert value is not None
        if remaining <= 0:
            self._value = SetValue()
        else:
            kept = self.sample(remaining, rng)
            for member in kept:
                value.remove(member)
            self._store(SetValue.of(kept, self.db.keyspace.settings.set_max_intset_entries))
        self._removed(b"spop", len(value))
        return value

    def _pop_in_batches(self, value: SetValue, count: int, rng: random.Random) -> Iterable[bytes]:
        """Pop a part of the set. The members stay serialized until they are read, which takes far less memory."""
        blocks: list[bytes] = []
        for rest in range(count, 0, -BATCH):
            popped = self.sample(min(rest, BATCH), rng)
            for member in popped:
                value.remove(member)
            blocks.append(marshal.dumps(popped))
        self._removed(b"spop", count)
        return chain.from_iterable(map(marshal.loads, blocks))
