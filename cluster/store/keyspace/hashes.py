"""Hash values: fields and their values.

One class implements both of Redis's encodings. A compact hash ("listpack") keeps its fields in the order in which they
were added; a large one ("hashtable") has no order. The change is one-way and follows hash-max-listpack-*.

The fields are in a dict. A hash in the other encoding has a native table when it is large.

Source: t_hash.c (hashTypeSet, hashTypeTryConversion), debug.c (xorObjectDigest). Units: limits in bytes.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import ClassVar, Final

from cluster.base.native.members import MEMBER_TABLE
from cluster.base.settings import Settings
from cluster.store.keyspace.digest import EMPTY_DIGEST, mix, xor
from cluster.store.keyspace.members import (
    SMALL_MEMBERS,
    AnyMembers,
    Members,
    members_bytes,
    scan,
    table_of,
)

_HASH_TYPE: Final = (4).to_bytes(4, "big")


class HashValue:
    """A hash. The command that deletes its last field removes the key."""

    __slots__ = ("fields", "is_compact")

    type_name: ClassVar[bytes] = b"hash"

    def __init__(self) -> None:
        self.fields: Members[bytes] = {}
        self.is_compact = True

    @classmethod
    def of(cls, fields: AnyMembers[bytes], settings: Settings) -> HashValue:
        """Create a hash with these fields in the encoding that the settings require. A table is not copied."""
        value = cls()
        longest = settings.hash_max_listpack_value
        value.is_compact = len(fields) <= settings.hash_max_listpack_entries and all(
            len(field) <= longest and len(text) <= longest for field, text in fields.items()
        )
        if value.is_compact or len(fields) <= SMALL_MEMBERS:
            value.fields = dict(fields.items())
        elif isinstance(fields, MEMBER_TABLE):
            value.fields = fields
        else:
            value.fields = table_of(fields.items(), has_texts=True)
        return value

    def put(self, field: bytes, text: bytes, settings: Settings) -> bool:
        """Set a field; return True if it is new."""
        fields = self.fields
        if not isinstance(fields, dict):
            return fields.set(field, text)
        before = len(fields)
        fields[field] = text
        count = len(fields)
        if self.is_compact:
            longest = settings.hash_max_listpack_value
            if len(field) > longest or len(text) > longest or count > settings.hash_max_listpack_entries:
                self.is_compact = False
        if not self.is_compact and count > SMALL_MEMBERS:
            self.fields = table_of(fields.items(), has_texts=True)
        return count != before

    def get(self, field: bytes) -> bytes | None:
        return self.fields.get(field)

    def remove(self, field: bytes) -> bool:
        """Delete a field; return False if it does not exist."""
        fields = self.fields
        if not isinstance(fields, dict):
            return fields.discard(field)
        if field not in fields:
            return False
        del fields[field]
        return True

    def scan(self, cursor: int, count: int) -> tuple[int, list[tuple[bytes, bytes]]]:
        """Return the next cursor and some fields with their values (HSCAN)."""
        return scan(self.fields, cursor, count)

    # As any value: see CollectionValue ----------------------------------------------------------------------

    def __len__(self) -> int:
        return len(self.fields)

    def __iter__(self) -> Iterator[bytes]:
        return iter(self.fields)

    def encoding(self) -> bytes:
        return b"listpack" if self.is_compact else b"hashtable"

    def free_effort(self) -> int:
        return 1 if self.is_compact else len(self)

    def copy(self) -> HashValue:
        other = HashValue()
        other.fields = self.fields.copy()
        other.is_compact = self.is_compact
        return other

    def mix_into_digest(self, digest: bytes) -> bytes:
        digest = mix(digest, _HASH_TYPE)
        for field, text in self.fields.items():
            digest = xor(digest, mix(mix(EMPTY_DIGEST, field), text))
        return digest

    def memory_bytes(self, samples: int) -> int:
        return members_bytes(self.fields)
