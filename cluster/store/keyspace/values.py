"""Operations that work on a value of any type, such as its type name, its encoding and a copy.

A value is a string, in one of the simple types of keyspace.strings, or a :class:`CollectionValue`: a list, hash, set,
sorted set or stream. Each function also takes a :class:`PackedValue`.

The collection classes implement a common protocol but have no common base class.
"""

from __future__ import annotations

import sys
from typing import Any, ClassVar, Final, Protocol

from cluster.base.native.table import PackedValue
from cluster.store.keyspace import strings
from cluster.store.keyspace.digest import mix, xor
from cluster.store.keyspace.packed import IS_COMPACT, class_of, encoding_of, hashed_size, unpack

_STRING_TYPE: Final = (0).to_bytes(4, "big")
SHARED_INTEGERS: Final = 10_000  # OBJ_SHARED_INTEGERS
SHARED_REFERENCES: Final = 2**31 - 1  # OBJ_SHARED_REFCOUNT


class CollectionValue(Protocol):
    """A value that is not a string. Only a stream can be empty: other keys go with their last element."""

    type_name: ClassVar[bytes]
    """The answer of TYPE: list, set, zset, hash or stream."""

    def encoding(self) -> bytes:
        """Return the answer of OBJECT ENCODING."""
        ...

    def copy(self) -> CollectionValue:
        """Return a copy that shares nothing mutable with this value."""
        ...

    def __len__(self) -> int:
        """Return the number of elements."""
        ...

    def free_effort(self) -> int:
        """Return the number of allocations that Redis would have to free: 1 for a compact encoding."""
        ...

    def memory_bytes(self, samples: int) -> int:
        """Return the memory that the value needs. An estimate may look at ``samples`` elements (0: all).

        This is the value's part of ``used_memory``. The table asks after each use, so a large value keeps a sum.
        """
        ...

    def mix_into_digest(self, digest: bytes) -> bytes:
        """Add the value to a digest of the data set."""
        ...


def _collection(value: Any) -> CollectionValue:
    collection: CollectionValue = unpack(value) if type(value) is PackedValue else value
    return collection


def type_name(value: Any) -> bytes:
    """Return the type name of a stored value (TYPE)."""
    if strings.is_string(value):
        return b"string"
    kind: type[CollectionValue] = class_of(value)
    return kind.type_name


def encoding(value: Any) -> bytes:
    """Return the encoding of a stored value (OBJECT ENCODING)."""
    if strings.is_string(value):
        return strings.encoding(value)
    return encoding_of(value) if type(value) is PackedValue else _collection(value).encoding()


def reference_count(value: Any, *, shares_integers: bool = True) -> int:
    """Return the reference count that Redis reports (OBJECT REFCOUNT), which is a constant for shared small integers.

    ``shares_integers``: False if maxmemory-policy needs access times, which a shared object cannot have.
    """
    if shares_integers and strings.is_string(value) and encoding(value) == b"int" and 0 <= int(value) < SHARED_INTEGERS:
        return SHARED_REFERENCES
    return 1


def memory_bytes(value: Any, samples: int) -> int:
    """Return the memory that a stored value needs, estimated from ``samples`` elements of a collection (0: all)."""
    if strings.is_string(value) or type(value) is PackedValue:
        return sys.getsizeof(value)
    return _collection(value).memory_bytes(samples)


def effort(value: Any) -> int:
    """Return the number of allocations that Redis would have to free (lazyfreeGetFreeEffort)."""
    if type(value) is PackedValue:
        return 1 if value[0] & IS_COMPACT else hashed_size(value)
    return 1 if strings.is_string(value) else _collection(value).free_effort()


def copy(value: Any) -> Any:
    """Return a copy for COPY; immutable values are shared."""
    if isinstance(value, (bytes, int, bytearray)):  # A packed value is bytes too.
        return bytearray(value) if isinstance(value, bytearray) else value
    return _collection(value).copy()


def mix_value(digest: bytes, value: Any, *, expires: bool) -> bytes:
    """Add a stored value to a digest. Whether the key has an expiry counts; the time of the expiry does not."""
    if strings.is_string(value):
        digest = mix(mix(digest, _STRING_TYPE), strings.to_bytes(value))
    else:
        digest = _collection(value).mix_into_digest(digest)
    return xor(digest, b"!!expire!!") if expires else digest
