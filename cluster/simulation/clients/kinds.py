"""The kinds of writes. The number of a write names its kind, so a slot's log tells what its other keys must hold.

Invariants  A write appends to the log and changes the other keys in one transaction or script. No copy of a slot, in
            memory or from a file, may show one without the other.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import attrs

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.keys import log_key, tag_of


def _numbers(reply: Reply) -> list[int]:
    return [int(word) for word in reply]


def _are_members(replies: list[Reply], numbers: list[int]) -> bool:
    return sorted(_numbers(replies[0])) == sorted(numbers)


@attrs.frozen
class Kind:
    """A kind of write. In its commands ``#`` stands for the write's number, and a word with ``@`` for a key."""

    writes: tuple[str, ...]
    reads: tuple[str, ...] = ()
    fit: Callable[[list[Reply], list[int]], bool] = _are_members
    """Returns whether the replies to ``reads`` fit the numbers of this kind's writes since the last deletion."""


JOBS: Final = Kind(
    ("RPUSH @jobs #",),
    ("LRANGE @done 0 -1", "LRANGE @jobs 0 -1"),
    lambda replies, numbers: _numbers(replies[0] + replies[1]) == numbers,
)
TAKE_JOB: Final = "BLMOVE @jobs @done LEFT RIGHT 0.2"
VECTORS: Final = Kind(("VADD @vectors VALUES 2 1 # #",), ("VCARD @vectors",), lambda got, all_: got[0] == len(all_))
KINDS: Final = (
    JOBS,
    VECTORS,
    Kind(("SADD @set #",), ("SMEMBERS @set",)),
    Kind(("ZADD @ranks # #",), ("ZRANGE @ranks 0 -1",)),
    Kind(("HSET @hash # #",), ("HKEYS @hash",)),
    Kind(("HSET @fields # #", "HEXPIRE @fields 86400 FIELDS 1 #"), ("HVALS @fields",)),
    Kind(("INCRBYFLOAT @sum #",), ("GET @sum",), lambda replies, numbers: int(replies[0] or 0) == sum(numbers)),
    Kind(
        ("XADD @stream * n #",),
        ("XRANGE @stream - +",),
        lambda replies, numbers: [int(fields[1]) for _id, fields in replies[0]] == numbers,
    ),
    Kind(
        ("SET @brief # PX 700",),
        ("GET @brief", "PTTL @brief"),
        lambda replies, numbers: replies[0] is None or ([int(replies[0])] == numbers[-1:] and replies[1] >= 0),
    ),
)
_NAMES: Final = sorted({word for kind in KINDS for line in kind.reads for word in line.split() if "@" in word})
DELETION: Final = Kind((f"DEL {' '.join(_NAMES)}",))
DELETION_PERIOD: Final = 53


def kind_of(number: int, kinds: tuple[Kind, ...]) -> Kind | None:
    """Return the kind of a write. Every second write has none: it only appends to the log."""
    if number % DELETION_PERIOD == 0:
        return DELETION
    return kinds[number // 2 % len(kinds)] if number % 2 else None


def request(line: str, slot: int, number: int = 0) -> list[Word]:
    """Return the words of one of the commands above."""
    return list(line.encode().replace(b"#", b"%d" % number).replace(b"@", tag_of(slot)).split())


def keys_of(slot: int) -> list[Word]:
    """Return the names of the log and of the keys that it describes."""
    return [log_key(slot), *request(" ".join(_NAMES), slot)]


def misfit(numbers: list[int], replies: list[Reply], kinds: tuple[Kind, ...]) -> str:
    """Return the first difference between a log and the replies to the reads of all kinds, or nothing."""
    by_kind: dict[Kind | None, list[int]] = {}
    for number in numbers:
        if (kind := kind_of(number, kinds)) is DELETION:
            by_kind.clear()
        by_kind.setdefault(kind, []).append(number)
    for kind in kinds:
        own, replies = replies[: len(kind.reads)], replies[len(kind.reads) :]
        if not kind.fit(own, by_kind.get(kind, [])):
            return f"{kind.reads} give {own}, but the log has {by_kind.get(kind, [])}"
    return ""
