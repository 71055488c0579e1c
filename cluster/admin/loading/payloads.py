"""Values in the form that a target reads: as the payload of RESTORE, or as commands if they are too large for that.

A value's bytes pass unchanged if the target reads their layout. Other values are decoded and written anew. A value that
the target cannot hold raises CannotHold. ``Format.changes`` names what a stream loses.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from functools import cache
from io import BytesIO
from itertools import chain
from typing import Any, Final, NamedTuple

import attrs

from cluster.admin.errors import Refused
from cluster.admin.nodes.versions import is_hashslot, is_valkey, release
from cluster.base.compat.families import Family
from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import encode_length
from cluster.store.keyspace.consumer_groups import RELEASED
from cluster.store.keyspace.expiring_hashes import ExpiringHash, has_times
from cluster.store.keyspace.glob import matcher
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import NODE_BYTES, NODE_ELEMENTS, ListValue
from cluster.store.keyspace.packed import MOST_BYTES, MOST_SEARCHED
from cluster.store.keyspace.producers import PRODUCERS_GROUP
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence.added_types import added_type_in, module_id_in
from cluster.store.persistence.aof_base_writer import commands_of
from cluster.store.persistence.chunks import chunk_command
from cluster.store.persistence.dump_payload import FOOTER_BYTES, dump, restore, version_of, with_checksum
from cluster.store.persistence.expiring_hash_layout import have_all_fields_expired
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_entries import SKIPPED_TYPES, Entry, EntryParser
from cluster.store.persistence.rdb_format import (
    RDB_VERSION,
    REDIS_8_VERSION,
    VALKEY_9_2_VERSION,
    VALKEY_9_VERSION,
    RdbType,
    is_newer,
    lacking_feature,
    module_type_name,
)
from cluster.store.persistence.value_reader import is_value_type

__all__ = ["FOOTER_BYTES", "Entry", "EntryParser", "chunk_command", "matcher"]

_REDIS_7_2_VERSION: Final = 11
_FIRST_VERSIONS: Final[dict[int, int]] = {
    **dict.fromkeys(range(RdbType.SET_LISTPACK), RDB_VERSION),
    RdbType.SET_LISTPACK: _REDIS_7_2_VERSION,
    RdbType.STREAM_LISTPACKS_3: _REDIS_7_2_VERSION,
    RdbType.HASH_METADATA: REDIS_8_VERSION,
    RdbType.HASH_LISTPACK_EX: REDIS_8_VERSION,
}
"""The lowest version, from that of Redis 7.0 on, that has a type. Other types keep the version of their source."""
_USUAL_TYPES: Final = frozenset(range(RdbType.SET_LISTPACK + 1)) - {RdbType.MODULE, RdbType.MODULE_2}
_PLAIN_TYPES: Final = _USUAL_TYPES - {RdbType.SET_LISTPACK, RdbType.STREAM_LISTPACKS_2}
_EXPIRING_HASH_TYPES: Final = frozenset((RdbType.VALKEY_HASH_2, RdbType.HASH_METADATA, RdbType.HASH_LISTPACK_EX))
_SMALL_BYTES: Final = 1 << 18
"""A size that fits the lowest limits of requests, also after a conversion."""
_REDIS_VERSIONS: Final = {(7, 0): 10, (7, 2): 11, (7, 4): 12, (8, 6): 13, (8, 8): 14, (8, 10): 15, (8, 12): 17}
"""The releases of Redis with a new version of the format."""
_VALKEY_VERSIONS: Final = {(9, 0): VALKEY_9_VERSION, (9, 2): VALKEY_9_2_VERSION}
_REQUEST_ROOM: Final = 1 << 16
"""The part of the query buffer that is left for the other words of a request, and for the next request."""
_STRING_CHUNK_BYTES: Final = 1 << 19
_WORDS_PER_ELEMENT: Final = {b"RPUSH": 1, b"SADD": 1, b"HMSET": 2, b"ZADD": 2}
_COMPRESSED_STRING: Final = b"\0\xc3"


class CannotHold(Exception):
    """A value that the target cannot store. The text names the kind of value."""


class Shape(NamedTuple):
    """The properties of a value that determine its memory use."""

    kind: str  # A key of the tables in restore_capacity.py.
    text_bytes: int  # Of all elements, without compression.
    elements: int = 1
    expiring_fields: int = 0
    words: int = 0  # The fields and values in the entries of a stream.


@attrs.frozen
class Format:
    """The payloads that all nodes of a target accept."""

    versions: frozenset[int]
    is_hashslot: bool
    bulk_bytes: int  # proto-max-bulk-len
    request_bytes: int  # client-query-buffer-limit

    @classmethod
    def of(cls, infos: Sequence[Mapping[str, str]], bulk_bytes: int, request_bytes: int) -> Format:
        versions = frozenset.intersection(*map(_versions_read_by, infos))
        return cls(versions, any(map(is_hashslot, infos)), bulk_bytes, request_bytes - _REQUEST_ROOM)

    def plain_version(self, entry: Entry) -> int:
        """Return the version under which one RESTORE takes a value unchanged and unchecked, or 0. Most have one."""
        body = entry.body
        if len(entry.key) + len(body) + entry.size >= _SMALL_BYTES:
            return 0
        if body[0] in _PLAIN_TYPES:
            return RDB_VERSION
        version = _expiring_hash_version(body[0], entry.version)
        return version if version in self.versions else 0

    def payload(self, entry: Entry) -> bytes:
        """Return the payload for RESTORE. Raises CannotHold."""
        code = entry.body[0]
        if (version := _expiring_hash_version(code, entry.version)) in self.versions:
            return sealed(entry.body, version)
        if is_newer(entry.version) and (lacking := lacking_feature(code, entry.version)):
            raise CannotHold(lacking)  # The other server may use the same code for another type.
        version = _lowest_version(entry)
        kind = added_type_in(entry.body)
        has_rare_encoding = kind is not None and kind.is_portable and module_id_in(entry.body) != kind.module_id
        if has_rare_encoding or self._has_reserved_names(entry):
            return dump(self._value(entry))
        if version == RDB_VERSION:
            return sealed(entry.body, version)
        if self.is_hashslot:
            # A node passes version 11 on as it is, which a replica of Redis 7.0 cannot read. It converts later ones.
            version = REDIS_8_VERSION if code == RdbType.STREAM_LISTPACKS_3 else version
            if code not in _FIRST_VERSIONS:
                decoded(entry)
        if version in self.versions:
            return sealed(entry.body, version)
        value = self._value(entry)
        if has_times(value) and self.versions.isdisjoint((REDIS_8_VERSION, VALKEY_9_VERSION)):
            raise CannotHold("a hash with expiring fields")
        return dump(value, family=Family.REDIS if REDIS_8_VERSION in self.versions else Family.VALKEY)

    def _has_reserved_names(self, entry: Entry) -> bool:
        """Return whether a stream of Hashslot may have a group or a consumer that the target would not hide."""
        is_stream = entry.body[0] == RdbType.STREAM_LISTPACKS_2
        return is_stream and not self.is_hashslot and (PRODUCERS_GROUP in entry.body or RELEASED in entry.body)

    def _value(self, entry: Entry) -> Any:
        value = decoded(entry)
        return value if self.is_hashslot else without_records(value)

    def changes(self, entry: Entry) -> Iterator[str]:
        """Yield the differences that clients of the target see in a value, as the ends of sentences."""
        is_converted = entry.body[0] not in _FIRST_VERSIONS and _lowest_version(entry) not in self.versions
        if self.is_hashslot or not (is_converted or self._has_reserved_names(entry)) or module_of(entry):
            return
        value = decoded(entry)
        groups = value.groups if isinstance(value, StreamValue) else {}
        if PRODUCERS_GROUP in groups:
            yield "without the records of its idempotent producers"
        if any(RELEASED in group.consumers and len(group.consumers[RELEASED].pending) for group in groups.values()):
            yield f"its released entries stay pending, with the consumer {RELEASED.decode()}"

    def is_surely_held(self, entry: Entry) -> bool:
        """Return whether a value has a usual type and size. Only the others need ``check``."""
        is_small = len(entry.key) + len(entry.body) + entry.size < _SMALL_BYTES
        is_usual = is_small and entry.body[0] in _USUAL_TYPES and not self._has_reserved_names(entry)
        return is_usual or bool(self.plain_version(entry))

    def check(self, entry: Entry) -> None:
        """Raise CannotHold unless the target can store the value. Only the target knows whether it has a module."""
        if self.is_hashslot and entry.body[0] == RdbType.MODULE_2:
            decoded(entry)
        if not self.fits(entry.key, len(self.payload(entry))):
            for _ in self.chunked_commands(entry):
                pass

    def fits(self, key: bytes, payload_bytes: int) -> bool:
        """Return whether one RESTORE can carry a payload."""
        return payload_bytes <= self.bulk_bytes >= len(key) and len(key) + payload_bytes <= self.request_bytes

    def chunked_commands(self, entry: Entry) -> Iterator[Sequence[bytes]]:
        """Yield commands that build a large value at an unused key, without its expiry time. Raises CannotHold."""
        for command in self._small_commands(entry.key, self._value(entry)):
            if max(map(len, command)) > self.bulk_bytes or sum(map(len, command)) > self.request_bytes:
                raise CannotHold("a value with an element larger than proto-max-bulk-len or client-query-buffer-limit")
            yield command

    def _small_commands(self, key: bytes, value: Any) -> Iterator[Sequence[bytes]]:
        if isinstance(value, bytes):
            if len(value) > self.bulk_bytes:
                raise CannotHold("a string larger than proto-max-bulk-len")
            for start in range(0, len(value) + 1, _STRING_CHUNK_BYTES):
                yield b"APPEND", key, value[start : start + _STRING_CHUNK_BYTES]
            return
        for command in commands_of(key, value, None):
            step = _WORDS_PER_ELEMENT.get(command[0])
            if step is None or sum(map(len, command)) <= self.request_bytes:
                yield command
            else:
                yield from ((*command[:2], *command[start : start + step]) for start in range(2, len(command), step))


def _lowest_version(entry: Entry) -> int:
    """Return the lowest version under which the bytes of a value can pass unchanged."""
    if entry.body[0] == RdbType.STREAM_LISTPACKS_5:
        return min(entry.version, _REDIS_VERSIONS[8, 8])
    return _FIRST_VERSIONS.get(entry.body[0], entry.version)


@cache
def _expiring_hash_version(code: int, version: int) -> int:
    """Return the version under which a hash with expiring fields can pass unchanged, or 0 for any other value."""
    is_such = code in _EXPIRING_HASH_TYPES and is_value_type(code, version) and not is_newer(version)
    return _FIRST_VERSIONS.get(code, version) if is_such else 0


def _versions_read_by(info: Mapping[str, str]) -> frozenset[int]:
    if is_hashslot(info):
        return frozenset({*_REDIS_VERSIONS.values(), VALKEY_9_VERSION}) - {_REDIS_7_2_VERSION}
    if is_valkey(info):
        later = [version for first, version in _VALKEY_VERSIONS.items() if release(info) >= first]
        return frozenset({RDB_VERSION, _REDIS_7_2_VERSION, *later})
    return frozenset(version for first, version in _REDIS_VERSIONS.items() if release(info) >= first)


def sealed(body: bytes, version: int = RDB_VERSION) -> bytes:
    """Return a DUMP payload: the body followed by the RDB version and a CRC64."""
    return with_checksum(body + version.to_bytes(2, "little"))


def entry_of(database: int, key: bytes, payload: bytes, expire_ms: int | None) -> Entry:
    """Return the entry for a reply to DUMP."""
    fields = database, key, payload[:-FOOTER_BYTES], version_of(payload), expire_ms, len(payload), 0
    return tuple.__new__(Entry, fields)  # Entry() would run a Python function.


def count_keys(entries: Iterable[Entry]) -> int:
    """Return the number of keys, with those in chunks."""
    return sum(entry.members if entry.is_chunk else 1 for entry in entries)


def single_keys(entries: Iterable[Entry]) -> Iterator[Entry]:
    """Yield the entries, with their keys in place of the chunks. Raises Refused for a stream that is damaged."""
    for entry in entries:
        if not entry.is_chunk:
            yield entry
            continue
        file = b"REDIS0011\xfe%b%b\xff%b" % (encode_length(entry.database), entry.body[1:], bytes(8))  # No checksum.
        try:
            yield from chain.from_iterable(EntryParser(len(file)).portions(BytesIO(file)))
        except RdbError as error:
            raise Refused(f"[ERR] Cannot read the {error}") from None


def module_of(entry: Entry) -> str | None:
    """Return the name of the module's type that a value has, or None for a type of the server itself."""
    return module_type_name(Cursor(entry.body, 1).length()) if entry.body[0] == RdbType.MODULE_2 else None


def has_exact_size(entry: Entry) -> bool:
    """Return whether ``size`` of an entry from a file is that of its value without compression."""
    return entry.body[0] in SKIPPED_TYPES and entry.body[0] != RdbType.MODULE_2


def has_expired(entry: Entry, now_ms: int) -> bool:
    """Return whether a key has expired, or all fields of a hash. RESTORE of such a hash deletes the target's key."""
    if entry.expire_ms is not None and entry.expire_ms < now_ms:
        return True
    if entry.body[0] not in _EXPIRING_HASH_TYPES or not is_value_type(entry.body[0], entry.version):
        return False
    try:
        return have_all_fields_expired(entry.body, now_ms)
    except (RdbError, ShortRead):
        return False


def shape_of(entry: Entry) -> Shape:
    """Decode a value, and return its shape. Raises CannotHold if the value is damaged."""
    code = entry.body[0]
    if code == RdbType.STRING and not entry.body.startswith(_COMPRESSED_STRING):
        return Shape("string", len(entry.body))
    if lacking_feature(code, entry.version) or (module_of(entry) and not added_type_in(entry.body)):
        return Shape("other", entry.size)
    value = decoded(entry, accepts_damage=True)
    match value:
        case bytes() | int():
            return Shape("string", len(value) if isinstance(value, bytes) else 0)
        case ListValue():
            size, count = sum(map(len, value)), len(value)
            if size + 2 * count <= MOST_BYTES:
                return Shape("small list", size, count)
            is_packed = count > 2 * NODE_ELEMENTS and size * NODE_ELEMENTS <= NODE_BYTES * count
            return Shape("packed list" if is_packed else "list", size, count)
        case HashValue():
            size = sum(len(field) + len(text) for field, text in value.fields.items())
            times = len(value.times) if isinstance(value, ExpiringHash) else 0
            return Shape("small hash" if value.is_compact and size <= MOST_BYTES else "hash", size, len(value), times)
        case SetValue() if value.encoding() == b"intset":
            bits = max(abs(int(member)) for member in value).bit_length()
            return Shape("integers", len(value) * (2 if bits < 16 else 4 if bits < 32 else 8), len(value))
        case SetValue():
            size = sum(map(len, value))
            return Shape("small set" if len(value) <= MOST_SEARCHED and size <= MOST_BYTES else "set", size, len(value))
        case SortedSetValue():
            size = sum(len(member) for member, _ in value.scores.items())
            return Shape("small zset" if value.is_compact else "zset", size, len(value))
        case StreamValue():
            size = sum(node.size_bytes() for node in value.nodes)
            size += sum(group.memory_bytes() for group in value.groups.values())
            return Shape("stream", size, len(value), words=sum(len(pairs) for _, pairs in value.entries()))
    return Shape("other", value.memory_bytes(0))


def decoded(entry: Entry, *, accepts_damage: bool = False) -> Any:
    """Return the value of an entry. Raises CannotHold."""
    if lacking := lacking_feature(entry.body[0], entry.version):
        raise CannotHold(lacking)
    try:
        return restore(sealed(entry.body, entry.version), check_crc=False, accepts_damage=accepts_damage)
    except RdbError as error:
        cause = str(error.__cause__ or error).rpartition(" -> ")[2]
        raise CannotHold(f"a value of type {entry.body[0]} in RDB version {entry.version} ({cause})") from None


def without_records(value: Any) -> Any:
    """Remove what only Hashslot hides in a stream. Released entries keep their consumer, so that they stay pending."""
    if isinstance(value, StreamValue):
        value.groups.pop(PRODUCERS_GROUP, None)
        for group in value.groups.values():
            if RELEASED in group.consumers and not len(group.consumers[RELEASED].pending):
                del group.consumers[RELEASED]
    return value
