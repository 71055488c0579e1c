"""List commands (t_list.c). LMPOP is replicated as the LPOP or RPOP that has the same effect."""

from __future__ import annotations

from itertools import starmap
from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, MINUS_ONE, OK, ZERO, array, bulk, bulk_array, bulk_strings, integer
from cluster.base.resp.long_replies import BATCH, bulk_reply, merged
from cluster.store.keyspace.access.lists import List
from cluster.store.keyspace.lists import ListValue, Node
from cluster.store.keyspace.strings import INT64_MAX, INT64_MIN
from cluster.store.sessions.arguments import parse_bounded, parse_integer, parse_pop
from cluster.store.sessions.blocking import Pop, pop_first
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_BAD_RANK: Final = (
    b"ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start "
    b"from the end of the list"
)


def _range(size: int, start: int, end: int) -> tuple[int, int]:
    """Convert the inclusive indexes of LRANGE and LTRIM to a half-open range, ``(0, 0)`` if it is empty."""
    first = max(start + size if start < 0 else start, 0)
    last = min(end + size if end < 0 else end, size - 1)
    return (0, 0) if first > last else (first, last + 1)


def _is_first(word: bytes, first: bytes, second: bytes) -> bool:
    """Return which of two options a word is. Raises CommandError."""
    option = word if word in (first, second) else word.upper()
    if option not in (first, second):
        raise CommandError(errors.SYNTAX)
    return option == first


def parse_side(word: bytes) -> bool:
    """Return True for LEFT, False for RIGHT. Raises CommandError."""
    return _is_first(word, b"LEFT", b"RIGHT")


# Adding ---------------------------------------------------------------------------------------------------------


def _push(client: Session, argv: list[bytes], *, left: bool, only_existing: bool) -> bytes:
    elements = client.db.list_to_change(argv[1])
    if only_existing and not elements.exists():
        return ZERO
    length = elements.push([argv[2]] if len(argv) == 3 else argv[2:], left)
    elements.changed(b"lpush" if left else b"rpush", len(argv) - 2)
    return integer(length)


@command("lpush")
def lpush(client: Session, argv: list[bytes]) -> bytes:
    return _push(client, argv, left=True, only_existing=False)


@command("rpush")
def rpush(client: Session, argv: list[bytes]) -> bytes:
    return _push(client, argv, left=False, only_existing=False)


@command("lpushx")
def lpushx(client: Session, argv: list[bytes]) -> bytes:
    return _push(client, argv, left=True, only_existing=True)


@command("rpushx")
def rpushx(client: Session, argv: list[bytes]) -> bytes:
    return _push(client, argv, left=False, only_existing=True)


@command("linsert")
def linsert(client: Session, argv: list[bytes]) -> bytes:
    is_before = _is_first(argv[2], b"BEFORE", b"AFTER")
    elements = client.db.list_to_change(argv[1])
    found = elements.find(argv[3], 1)
    if not found:
        return MINUS_ONE if elements.exists() else ZERO
    elements.insert(found[0] if is_before else found[0] + 1, argv[4])
    elements.changed(b"linsert")
    return integer(elements.size())


@command("lset")
def lset(client: Session, argv: list[bytes]) -> bytes:
    elements = client.db.list_to_change(argv[1])
    if not elements.exists():
        raise CommandError(errors.NO_SUCH_KEY)
    index, size = parse_integer(argv[2]), elements.size()
    if not -size <= index < size:
        raise CommandError(errors.INDEX_OUT_OF_RANGE)
    elements.insert(index % size, argv[3], replaces=True)
    elements.changed(b"lset")
    return OK


# Removing -------------------------------------------------------------------------------------------------------


def _pop(client: Session, argv: list[bytes], *, left: bool) -> bytes:
    if len(argv) == 2:
        elements = client.db.list_to_change(argv[1])
        return bulk(elements.pop(left)) if elements.exists() else client.encoder.null
    if len(argv) > 3:
        raise errors.wrong_arity(b"lpop" if left else b"rpop")
    count = parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE)
    if count < 0:
        raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    elements = client.db.list_to_change(argv[1])
    if not elements.exists():
        return client.encoder.null_array
    return _pop_many(elements, left, count) if count else EMPTY_ARRAY


def _pop_many(elements: List, left: bool, count: int) -> bytes:
    if count <= BATCH or (size := elements.size()) <= BATCH:
        return bulk_array(elements.pop_many(left, count))
    count = min(count, size)
    reply = bulk_reply(elements.walk(0, count, False) if left else elements.walk(size - count, size, True))
    elements.trim(count if left else 0, size if left else size - count, size, b"lpop" if left else b"rpop")
    return reply


@command("lpop")
def lpop(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, left=True)


@command("rpop")
def rpop(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, left=False)


class PopMany(Pop):
    """The request of LMPOP and BLMPOP."""

    def __init__(self, arguments: list[bytes]) -> None:
        """Parse ``numkeys key … LEFT|RIGHT [COUNT count]``. Raises CommandError."""
        keys, self._left, self._count = parse_pop(arguments, b"LEFT", b"RIGHT")
        super().__init__("list", ListValue, keys)

    def take(self, client: Session, key: bytes) -> tuple[bytes, list[bytes]] | None:
        elements = client.db.list_to_change(key)
        if not elements.exists():
            return None
        count = min(self._count, elements.size())
        reply = array([bulk(key), _pop_many(elements, self._left, count)])
        return reply, [b"LPOP" if self._left else b"RPOP", key, b"%d" % count]


@command("lmpop")
def lmpop(client: Session, argv: list[bytes]) -> bytes:
    return pop_first(client, PopMany(argv[1:])) or client.encoder.null_array


def _refuse_lowest(number: int) -> None:
    """Reject INT64_MIN as a count or rank, because it cannot be negated."""
    if number == INT64_MIN:
        raise CommandError(b"ERR value is out of range, value must between %d and %d" % (-INT64_MAX, INT64_MAX))


@command("lrem")
def lrem(client: Session, argv: list[bytes]) -> bytes:
    count = parse_integer(argv[2])
    if count < -INT64_MAX and client.is_master_link:
        count = 0  # Redis 7.0 accepts this count, and removes all matches.
    _refuse_lowest(count)
    elements = client.db.list_to_change(argv[1])
    return integer(elements.remove(argv[3], count)) if elements.exists() else ZERO


@command("ltrim")
def ltrim(client: Session, argv: list[bytes]) -> bytes:
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    elements = client.db.list_to_change(argv[1])
    size = elements.size()
    if size:
        first, stop = _range(size, start, end)
        elements.trim(first, stop, size)
    return OK


# Moving between lists -------------------------------------------------------------------------------------------


def _move(client: Session, argv: list[bytes], *, from_left: bool, to_left: bool) -> bytes:
    source = client.db.list_to_change(argv[1])
    return bulk(source.move(argv[2], from_left, to_left)) if source.exists() else client.encoder.null


@command("lmove")
def lmove(client: Session, argv: list[bytes]) -> bytes:
    return _move(client, argv, from_left=parse_side(argv[3]), to_left=parse_side(argv[4]))


@command("rpoplpush")
def rpoplpush(client: Session, argv: list[bytes]) -> bytes:
    return _move(client, argv, from_left=False, to_left=True)


# Reading --------------------------------------------------------------------------------------------------------


@command("llen")
def llen(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.db.list_to_read(argv[1]).size())


@command("lindex")
def lindex(client: Session, argv: list[bytes]) -> bytes:
    elements = client.db.list_to_read(argv[1])
    size = elements.size()
    if not size or not -size <= (index := parse_integer(argv[2])) < size:
        return client.encoder.null
    node, begin, behind = elements.pieces(index % size, index % size + 1)[0]
    return bulk_strings(node, begin, behind, 0)


def _piece_reply(node: Node, begin: int, behind: int) -> bytes:
    return bulk_strings(node, begin, behind, behind - begin) or EMPTY_ARRAY


@command("lrange")
def lrange(client: Session, argv: list[bytes]) -> bytes:
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    elements = client.db.list_to_read(argv[1])
    first, stop = _range(elements.size(), start, end)
    total = stop - first
    if not total:
        return EMPTY_ARRAY
    if total > 4 * BATCH:
        return merged(starmap(_piece_reply, elements.pieces(first, stop)))
    parts = []
    for node, begin, behind in elements.pieces(first, stop):
        parts.append(bulk_strings(node, begin, behind, total))
        total = 0  # Only the first part begins with the header.
    return b"".join(parts)


@command("lpos")
def lpos(client: Session, argv: list[bytes]) -> bytes:
    rank, count, most = _parse_lpos(argv[3:])
    skipped = abs(rank) - 1
    wanted = 1 if count is None else count
    found = client.db.list_to_read(argv[1]).find(argv[2], skipped + wanted if wanted else 0, most, rank < 0)
    if count is not None:
        return array([integer(index) for index in found[skipped:]])
    return integer(found[-1]) if len(found) > skipped else client.encoder.null


def _parse_lpos(options: list[bytes]) -> tuple[int, int | None, int]:
    """Parse RANK, COUNT (None if not given) and MAXLEN. Raises CommandError."""
    rank, count, most = 1, None, 0
    words = iter(options)
    for word in words:
        option = word.upper()
        argument = next(words, None)
        if argument is None or option not in (b"RANK", b"COUNT", b"MAXLEN"):
            raise CommandError(errors.SYNTAX)
        if option == b"RANK":
            rank = parse_integer(argument)
            if rank == 0:
                raise CommandError(_BAD_RANK)
            _refuse_lowest(rank)
            continue
        number = parse_bounded(argument, 0, INT64_MAX, b"ERR %b can't be negative" % option)
        if option == b"COUNT":
            count = number
        else:
            most = number
    return rank, count, most
