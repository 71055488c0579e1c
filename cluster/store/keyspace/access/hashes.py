"""The hash at one key, for one command. The command sees no expired field.

A packed collection is a small one that the compiled build stores serialized, like a listpack.
"""

from __future__ import annotations

from collections.abc import Iterable
from itertools import chain, islice
from typing import TYPE_CHECKING, Final, cast, final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.native.table import HASH
from cluster.store.keyspace.access.collection import Collection
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.field_expiry import delete_expired, is_expired, live_entries, read_fields, without_expired
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.members import members_at

if TYPE_CHECKING:
    from cluster.store.keyspace.database import Database

_KIND: Final[int] = HASH


@final
class Hash(Collection):
    """A hash; see collection.py."""

    def __init__(self, db: Database, key: bytes, may_change: bool) -> None:
        """Look the key up. Raises CommandError (WRONGTYPE)."""
        found = db.open(key, _KIND, may_change)
        super().__init__(db, key, "h", found is True, may_change)
        self._value = found if isinstance(found, HashValue) else None
        if self._value is None and found is not None and found is not True:
            raise CommandError(errors.WRONGTYPE)

    def unpacked(self) -> HashValue | None:
        """Return the hash with its expired fields, or None if there is no key."""
        if self._is_packed:
            self._value = self._unpack()
        return self._value

    # Reading ------------------------------------------------------------------------------------------------

    def size(self) -> int:
        """Return the number of fields, including expired ones."""
        if self._is_packed:
            count: int = self.db.table.size(self.key, _KIND)
            return count
        return 0 if self._value is None else len(self._value)

    def get(self, field: bytes) -> bytes | None:
        """Return the text of a field, or None."""
        if self._is_packed:
            text: bytes | None = self.db.table.item(self.key, _KIND, field)
            return text
        return (
            self.get_many([field])[0] if self.has_times() else None if self._value is None else self._value.get(field)
        )

    def get_many(self, fields: list[bytes]) -> list[bytes | None]:
        """Return the texts of fields, with None for missing ones."""
        value = self._value
        if not isinstance(value, ExpiringHash):
            return [self.get(field) for field in fields]
        if not self._may_change:
            return read_fields(self.db, self.key, value, fields)
        self.drop_expired(fields)
        return [value.get(field) for field in fields]

    def entries(self) -> Iterable[bytes]:
        """Return all fields, each followed by its text."""
        if self._is_packed:
            texts: list[bytes] = self.db.table.entries(self.key, _KIND, 0, -1)
            return texts
        value = self._value
        if value is None:
            return []
        if isinstance(value, ExpiringHash):
            return live_entries(self.db.keyspace, value)
        return chain.from_iterable(value.fields.items())

    def names(self) -> Iterable[bytes]:
        """Return all fields, in the order of :meth:`entries`."""
        if self._value is not None and not self.has_times():
            return self._value
        entries = self.entries()
        return entries[::2] if isinstance(entries, list) else islice(entries, 0, None, 2)

    def scan(self, cursor: int, count: int) -> tuple[int, list[bytes]]:
        value = self._value
        if value is None:
            return 0, list(self.entries())
        cursor, found = value.scan(cursor, count)
        if isinstance(value, ExpiringHash):
            found = [item for item in found if not is_expired(self.db.keyspace, value, item[0])]
        return cursor, [text for item in found for text in item]

    def live_size(self) -> int:
        """Leave the expired fields out of a hash that was opened to read, and return the number of the others."""
        value = self._value
        if isinstance(value, ExpiringHash):
            self._value = without_expired(self.db, self.key, value)
        return self.size()

    def at_positions(self, positions: list[int], with_texts: bool) -> list[bytes]:
        """Return the fields at these positions, for random sampling. Positions are below :meth:`live_size`."""
        value = self._value
        if value is None:
            texts: list[bytes] = self._packed_at(_KIND, 2, positions)
            return texts if with_texts else texts[::2]
        fields = members_at(value.fields, positions)
        return [text for field in fields for text in (field, value.fields[field])] if with_texts else fields

    # Changing -----------------------------------------------------------------------------------------------

    def put(self, pairs: list[bytes], keeps_times: bool = False) -> int:
        """Set fields, each followed by its text; return how many are new. Call :meth:`changed` afterwards."""
        db, settings = self.db, self.db.keyspace.settings
        if self._value is None and (self._is_packed or not db.has_write_hooks):
            created = db.table.set_fields(self.key, pairs, settings)
            if created is not NotImplemented:
                self._is_packed = True
                return cast(int, created)
        if self.has_times():
            self.drop_expired(pairs[::2])
        value = self.unpacked()
        target = HashValue() if value is None else value
        count = 0
        for index in range(0, len(pairs), 2):
            if keeps_times and isinstance(target, ExpiringHash):
                count += target.put_keeping_time(pairs[index], pairs[index + 1], settings)
            else:
                count += target.put(pairs[index], pairs[index + 1], settings)
        if value is None:
            self._value = target
            db.store(self.key, target)
        return count

    def remove(self, fields: list[bytes], event: bytes) -> int:
        """Remove fields and signal the change; return how many there were."""
        value, count = self._value, 0
        if self._is_packed:
            count = self.db.table.remove_members(self.key, fields, _KIND)
            self._is_packed = self.key in self.db.table
        elif value is not None:
            for field in fields:
                count += value.remove(field)
        if count:
            self.removed(event, count)
        return count

    def removed(self, event: bytes, count: int) -> None:
        """Signal that fields are gone, and remove the key with the last one."""
        if self._value is not None and not len(self._value):
            self._value = None
            self.db.remove(self.key)
        self._shrunk(event, count)

    # Expiry times -------------------------------------------------------------------------------------------

    def has_times(self) -> bool:
        """Return whether the hash has the form that can store expiry times."""
        return isinstance(self._value, ExpiringHash)

    def expire_at(self, field: bytes) -> int | None:
        """Return the expiry time of a field in Unix ms, or None."""
        value = self._value
        return value.expire_at(field) if isinstance(value, ExpiringHash) else None

    def drop_expired(self, fields: list[bytes]) -> None:
        """Delete those of these fields that have expired, before a command changes them."""
        value = self._value
        if isinstance(value, ExpiringHash):
            delete_expired(self.db, self.key, value, fields)
            if not len(value):
                self._value = None

    def with_times(self, may_be_compact: bool) -> ExpiringHash:
        """Return the hash, which must exist, in the form that can store expiry times."""
        value = self.unpacked()
        assert value is not None
        if isinstance(value, ExpiringHash):
            return value
        self._value = expiring = ExpiringHash(value)
        expiring.is_compact = value.is_compact and may_be_compact
        self.db.table.replace(self.key, expiring)
        self.db.schedule_fields(self.key, expiring)
        return expiring
