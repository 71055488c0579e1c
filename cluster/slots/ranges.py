"""Slot ranges: the text form of nodes.conf and CLUSTER NODES, and the 2048-byte bitmap of the cluster bus.

A :class:`SlotRange` has ``0 <= start <= end < SLOT_COUNT``. Compressed ranges are ascending, disjoint and not adjacent.
In a bitmap slot ``s`` is bit ``s % 8`` of byte ``s // 8``.

See clusterGenNodeDescription and clusterLoadConfig in cluster.c.

Text consists of pieces such as ``7`` and ``0-5460``. A node's own line also has ``[93->-<id>]`` (migrating to) and
``[77-<-<id>]`` (importing from). Redis reads the numbers with ``atoi``, so that ``12x`` is 12 and ``x`` is slot 0. This
module refuses such text.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable, Iterator
from typing import NamedTuple

from cluster.base.native.kernel import range_edges
from cluster.slots.hashing import SLOT_COUNT

BITMAP_BYTES = SLOT_COUNT // 8
ALL_SLOT_BITS = (1 << SLOT_COUNT) - 1  # Not Final, or mypyc would write its thousands of digits out.
NODE_ID_LENGTH = 40


class SlotRangeError(ValueError):
    """The text is not a slot, a slot range or an open slot."""


class SlotRange(NamedTuple):
    """The slots from ``start`` to ``end``, both included."""

    start: int
    end: int

    def __str__(self) -> str:
        return str(self.start) if self.start == self.end else f"{self.start}-{self.end}"


class Direction(enum.Enum):
    """The direction in which the keys of an open slot move. The value is the arrow in the text form."""

    MIGRATING = "->-"
    IMPORTING = "-<-"


class OpenSlot(NamedTuple):
    """A slot whose keys are moving to or from another node."""

    slot: int
    direction: Direction
    node_id: str

    def __str__(self) -> str:
        return f"[{self.slot}{self.direction.value}{self.node_id}]"


def compress(slots: Iterable[int]) -> list[SlotRange]:
    """Return the ranges that cover exactly ``slots``, which may be unsorted and repeat."""
    return bitmap_to_ranges(slots_to_bitmap(slots))


def expand(ranges: Iterable[tuple[int, int]]) -> Iterator[int]:
    """Yield every slot of the ranges in the given order."""
    for start, end in ranges:
        yield from range(start, end + 1)


def slots_to_bitmap(slots: Iterable[int]) -> bytes:
    """Return a bitmap with exactly these slots set."""
    bitmap = bytearray(BITMAP_BYTES)
    for slot in slots:
        bitmap[slot >> 3] |= 1 << (slot & 7)
    return bytes(bitmap)


def bitmap_to_ranges(bitmap: bytes | bytearray) -> list[SlotRange]:
    """Return the ranges of slots that are set in a bitmap of BITMAP_BYTES bytes."""
    edges = range_edges(bitmap)
    return [SlotRange(start, after - 1) for start, after in zip(edges[::2], edges[1::2], strict=True)]


def bitmap_to_slots(bitmap: bytes | bytearray) -> list[int]:
    """Return the slots that are set in a bitmap, in ascending order."""
    slots: list[int] = []
    for start, end in bitmap_to_ranges(bitmap):
        slots += range(start, end + 1)
    return slots


def bits_to_slots(bits: int) -> list[int]:
    """Return the slots that are set in a number, in ascending order."""
    if not bits & bits - 1:  # One at most, as in each step of a resharding.
        return [bits.bit_length() - 1] if bits else []
    return bitmap_to_slots(bits.to_bytes(BITMAP_BYTES, "little"))


def bits_to_ranges(bits: int) -> list[SlotRange]:
    """Return the ranges of slots that are set in a number."""
    first = max(lowest_slot(bits), 0)
    run = bits >> first
    if run and not run & run + 1:  # One range, as in most migrations.
        return [SlotRange(first, bits.bit_length() - 1)]
    return bitmap_to_ranges(bits.to_bytes(BITMAP_BYTES, "little"))


def ranges_to_bits(ranges: Iterable[tuple[int, int]]) -> int:
    """Return the number in which exactly the slots of these ranges are set."""
    bits = 0
    for start, end in ranges:
        bits |= (2 << end) - (1 << start)
    return bits


def lowest_slot(bits: int) -> int:
    """Return the first slot that is set in a number."""
    return (bits & -bits).bit_length() - 1


def parse_slot(text: str) -> int:
    """Parse one slot number. Raises SlotRangeError."""
    # isdecimal() alone would accept digits of other scripts, which int() reads too.
    if text.isascii() and text.isdecimal() and len(text) <= 5:
        slot = int(text)
        if slot < SLOT_COUNT:
            return slot
    raise SlotRangeError(f"Invalid or out of range slot: {text!r}")


def parse_range(text: str) -> SlotRange:
    """Parse ``7`` or ``0-5460``. Raises SlotRangeError."""
    first, dash, last = text.partition("-")
    start = parse_slot(first)
    end = parse_slot(last) if dash else start
    if start > end:
        raise SlotRangeError(f"Start of slot range is greater than its end: {text!r}")
    return SlotRange(start, end)


def parse_open_slot(text: str) -> OpenSlot:
    """Parse ``[93->-<id>]`` or ``[77-<-<id>]``. Raises SlotRangeError."""
    if text.startswith("[") and text.endswith("]"):
        for direction in Direction:
            number, arrow, node_id = text[1:-1].partition(direction.value)
            if arrow:
                if not is_node_id(node_id):
                    break
                return OpenSlot(parse_slot(number), direction, node_id)
    raise SlotRangeError(f"Invalid open slot: {text!r}")


def parse_slot_field(text: str) -> SlotRange | OpenSlot:
    """Parse one piece of the slots in a line of CLUSTER NODES. Raises SlotRangeError."""
    return parse_open_slot(text) if text.startswith("[") else parse_range(text)


def is_node_id(text: str) -> bool:
    """Return True if Redis accepts ``text`` as a node id: 40 lower-case letters and digits, hexadecimal or not."""
    return len(text) == NODE_ID_LENGTH and text.isascii() and text.isalnum() and text == text.lower()
