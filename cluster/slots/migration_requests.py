"""The arguments of CLUSTER MIGRATESLOTS and CLUSTER SYNCSLOTS. Parsers raise CommandError with Valkey's texts."""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import Final, NamedTuple

from cluster.base.errors import CommandError
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.migration_context import Size
from cluster.slots.ranges import NODE_ID_LENGTH, SlotRange, is_node_id, ranges_to_bits

_NUMBER: Final = re.compile(rb"0|-?[1-9]\d{0,17}")
_COUNT: Final = re.compile(rb"\d{1,18}")
_SYNTAX: Final = b"ERR syntax error"


class Greeting(NamedTuple):
    """The arguments of ESTABLISH or RESUME."""

    source_id: str
    name: str
    slots: int
    size: Size | None = None
    """None from a Valkey source."""


def parse_migrate_slots(
    words: list[bytes], refusal_of: Callable[[int], bytes] = lambda _slots: b""
) -> list[tuple[int, str]]:
    """Return the slots and the target of each migration. ``words`` follow MIGRATESLOTS.

    As in Valkey, the error that ``refusal_of`` returns for the slots precedes errors in the later words.
    """
    requests, at = [], 0
    while at < len(words):
        if _keyword(words[at]) != b"slotsrange":
            raise CommandError(_SYNTAX)
        slots, at = _parse_ranges(words, at + 1)
        if refusal := refusal_of(slots):
            raise CommandError(refusal)
        if at + 1 >= len(words) or _keyword(words[at]) != b"node":
            raise CommandError(_SYNTAX)
        if len(words[at + 1]) != NODE_ID_LENGTH:
            raise CommandError(b"ERR Invalid node name: " + words[at + 1][:128])
        requests.append((slots, words[at + 1].decode("latin-1")))
        at += 2
    return requests


def parse_greeting(words: list[bytes]) -> Greeting:
    """Read the words that follow ESTABLISH or RESUME."""
    values: dict[bytes, bytes] = {}
    slots = at = 0
    while at < len(words):
        word = _keyword(words[at])
        if word == b"slotsrange" and not slots:
            slots, at = _parse_ranges(words, at + 1)
        elif word in (b"source", b"name", b"keys", b"bytes", b"databases") and word not in values and words[at + 1 :]:
            values[word], at = words[at + 1], at + 2
        else:
            raise CommandError(_SYNTAX)
    source_id, name = (values.get(word, b"").decode("latin-1") for word in (b"source", b"name"))
    numbers = [values.get(word, b"0") for word in (b"keys", b"bytes", b"databases")]
    if not (slots and len(source_id) == NODE_ID_LENGTH and is_node_id(name) and all(map(_COUNT.fullmatch, numbers))):
        raise CommandError(_SYNTAX)
    return Greeting(source_id, name, slots, Size(*map(int, numbers)) if b"keys" in values else None)


def _keyword(word: bytes) -> bytes:
    return word.partition(b"\0")[0].lower()  # valkey-cli ends SLOTSRANGE with a zero byte.


def _parse_ranges(words: list[bytes], at: int) -> tuple[int, int]:
    """Return the slots of the ranges that begin at this index, and the index of the next word."""
    ranges: list[SlotRange] = []
    slots = 0
    while at < len(words) and _NUMBER.fullmatch(words[at]):
        start = _parse_slot(words[at])
        if at + 1 == len(words):
            raise CommandError(b"ERR No end slot for final slot range")
        new = SlotRange(start, _parse_slot(words[at + 1]))
        if new.start > new.end:
            raise CommandError(b"ERR Start slot number %d is greater than end slot number %d." % new)
        bits = ranges_to_bits([new])
        if slots & bits:
            old = next(one for one in ranges if one.start <= new.end and new.start <= one.end)
            raise CommandError(b"ERR Slot range %d-%d overlaps with previous range %d-%d." % (*new, *old))
        ranges.append(new)
        slots, at = slots | bits, at + 2
    if not slots:
        raise CommandError(b"ERR No slot ranges specified")
    return slots, at


def _parse_slot(word: bytes) -> int:
    if not _NUMBER.fullmatch(word) or not 0 <= int(word) < SLOT_COUNT:
        raise CommandError(b"ERR Invalid or out of range slot")
    return int(word)
