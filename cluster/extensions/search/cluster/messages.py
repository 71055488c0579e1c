"""The coordinator's request and a master's response, encoded as MessagePack.

Sets of slots are bitmaps, as on the cluster bus. Later releases may add fields.
"""

from __future__ import annotations

from typing import Final

import msgspec

from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, Entry, Part
from cluster.extensions.search.pieces import BATCH, listed
from cluster.slots.ranges import BITMAP_BYTES

_DECODED_AT_ONCE_BYTES: Final = 64 * 1024
_WIRE_NAMES: Final = {
    "importing": "followed",
    "skipped_keys": "skipped",
    "migrating": "leaving",
    "covered_keys": "kept",
    "has_more": "goes_on",
}
"""The fields that have another name in the encoded messages."""


class ShardRequest(msgspec.Struct, frozen=True, rename=_WIRE_NAMES):
    """The request for a master's partial result."""

    argv: list[bytes]
    """The command, the name of the index, the query, and its options."""
    checksum: bytes
    """The checksum of the definition."""
    slots: bytes = b""
    importing: bytes = b""
    """The slots among ``slots`` whose owner has answered, and has named this master as their migration's target."""
    skipped_keys: frozenset[bytes] = frozenset()
    """The keys for which such owners have answered."""
    needs_commit: bool = False
    """True if the client has sent CLIENT DURABLE ON. A durable shard then answers once its part is committed."""
    only_if_short: bool = False
    """True if the master is to give up after one time slice."""


class ShardResponse(msgspec.Struct, frozen=True, rename=_WIRE_NAMES):
    """A master's partial result, and the keys that it covers."""

    part: bytes | None = None
    complete: bytes = b""
    """The slots for which no other master needs to answer."""
    migrating: dict[int, str] = {}
    """The slots in a key-by-key migration, with the ids of their targets."""
    covered_keys: list[bytes] = []
    """The keys that the part covers in slots that are not complete."""
    has_more: bool = False
    """True if the master has deleted only some documents, so the coordinator must repeat the request."""
    obstacle: bytes = b""
    """The reason why the master does not answer for the other slots."""
    error: bytes = b""
    """An error of the query itself, which the client gets."""
    building: bytes = b""
    """Set if the request needs a build: the error that the client gets if its wait ends first."""
    follows_load: bool = False
    """True if that build follows a load. Only then does the client's wait end before the build."""
    is_long: bool = False
    """True if the master has given up because of ``only_if_short``."""


def encode_part(part: Part, budget: Budget) -> Work[bytes]:
    encode = msgspec.msgpack.encode
    if len(part.entries) <= BATCH:
        return encode(part)
    return encode((part.total, (yield from listed(map(msgspec.Raw, map(encode, part.entries)), budget))))


def decode_part(data: bytes, budget: Budget) -> Work[Part]:
    if len(data) <= _DECODED_AT_ONCE_BYTES:
        return msgspec.msgpack.decode(data, type=Part)
    outline = msgspec.msgpack.decode(data, type=_Outline)
    entries = yield from listed(map(msgspec.msgpack.Decoder(Entry).decode, outline.entries), budget)
    return Part(outline.total, entries)


class _Outline(msgspec.Struct, array_like=True):
    """A partial result whose entries are not decoded yet."""

    total: int
    entries: list[msgspec.Raw]


def to_bitmap(slots: int) -> bytes:
    """Return the bitmap of a number with one bit for each slot."""
    return slots.to_bytes(BITMAP_BYTES, "little")


def to_bits(bitmap: bytes | bytearray) -> int:
    """Return the number with one bit for each slot of a bitmap."""
    return int.from_bytes(bitmap[:BITMAP_BYTES], "little")
