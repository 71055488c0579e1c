"""List commands (t_list.c). LMPOP is replicated as the LPOP or RPOP that has the same effect."""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster import errors
from cluster.errors import CommandError
from cluster.keyspace.lists import ListValue
from cluster.keyspace.strings import INT64_MAX
from cluster.native.table import LIST
from cluster.persistence import listpack
from cluster.resp.encode import EMPTY_ARRAY, MINUS_ONE, OK, ZERO, array, bulk, bulk_array, bulk_strings, integer
from cluster.sessions.arguments import parse_integer, parse_pop
from cluster.sessions.registry import command
from cluster.sessions.session import Session

_BAD_RANK: Final = (
    b"ERR RANK can't be zero: use 1 to start from the first match, 2 from the second ... or use negative to start "
    b"from the end of the list"
)
_LOWEST: Final = -(2**63)
_ENCODE: Final = listpack.encode


def checked_list(value: object) -> ListValue | None:
    """Return the value if it is a list or missing. Raises CommandError (WRONGTYPE)."""
    if value is None or type(value) is ListValue:
        return value
    raise CommandError(errors.WRONGTYPE)


def _lookup_for_read(client: Session, key: bytes) -> ListValue | None:
    return checked_list(client.db.lookup_for_read(key))


def _found(client: Session, key: bytes, found: object) -> ListValue | None:
    """Return the list that a method of the table has returned instead of a result, or look it up."""
    if type(found) is ListValue:
        client.db.keyspace.hits += 1
        return found
    return _lookup_for_read(client, key)


def _lookup_for_write(client: Session, key: bytes) -> ListValue | None:
    return checked_list(client.db.lookup_for_write(key))


def _range(value: ListValue, start: int, end: int) -> tuple[int, int]:
    """Convert the inclusive indexes of LRANGE and LTRIM to a half-open range, ``(0, 0)`` if it is empty."""
    size = len(value)
    first = max(start + size if start < 0 else start, 0)
    last = min(end + size if end < 0 else end, size - 1)
    return (0, 0) if first > last else (first, last + 1)


def parse_side(word: bytes) -> bool:
    """Return True for LEFT, False for RIGHT. Raises CommandError."""
    side = word.upper()
    if side not in (b"LEFT", b"RIGHT"):
        raise CommandError(errors.SYNTAX)
    return side == b"LEFT"


# Adding ---------------------------------------------------------------------------------------------------------


def _push(client: Session, argv: list[bytes], *, left: bool, only_existing: bool) -> bytes:
    db, key, settings = client.db, argv[1], client.server.settings
    limit = settings.list_max_listpack_size
    found = NotImplemented if only_existing or db.has_write_hooks else db.table.push(argv[1], argv[2:], left, limit)
    if type(found) is int:
        db.changed(key, len(argv) - 2)
        if db.keyspace.notifier is not None:
            db.notify("l", b"lpush" if left else b"rpush", key)
        return integer(found)
    value = found if type(found) is ListValue else db.lookup_for_write(key)
    if type(value) is ListValue:
        if left:
            value.push_left(argv, 2)
        else:
            value.push_right(argv, 2)
        db.changed(key, len(argv) - 2)
    elif value is not None:
        raise CommandError(errors.WRONGTYPE)
    elif only_existing:
        return ZERO
    else:
        value = ListValue.of(argv[:1:-1] if left else argv[2:])
        db.put(key, value)
        db.keyspace.dirty += len(argv) - 3
    value.check_growth(settings, _ENCODE)
    if db.keyspace.notifier is not None:
        db.notify("l", b"lpush" if left else b"rpush", key)
    return integer(len(value))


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
    db, key = client.db, argv[1]
    side = argv[2].lower()
    if side not in (b"before", b"after"):
        raise CommandError(errors.SYNTAX)
    value = _lookup_for_write(client, key)
    if value is None:
        return ZERO
    if not value.insert(argv[3], argv[4], after=side == b"after"):
        return MINUS_ONE
    value.check_growth(client.server.settings, _ENCODE)
    db.changed(key)
    db.notify("l", b"linsert", key)
    return integer(len(value))


@command("lset")
def lset(client: Session, argv: list[bytes]) -> bytes:
    db, key = client.db, argv[1]
    value = _lookup_for_write(client, key)
    if value is None:
        raise CommandError(errors.NO_SUCH_KEY)
    if not value.set(parse_integer(argv[2]), argv[3]):
        raise CommandError(errors.INDEX_OUT_OF_RANGE)
    value.check_growth(client.server.settings, _ENCODE, 1)  # Redis counts the element as an additional one.
    value.check_shrinkage(client.server.settings)
    db.changed(key)
    db.notify("l", b"lset", key)
    return OK


# Removing -------------------------------------------------------------------------------------------------------


def after_removal(client: Session, key: bytes, value: ListValue, count: int, event: bytes) -> None:
    """Count the changes, publish the keyspace event, and delete the key if the list is empty."""
    db = client.db
    if db.keyspace.notifier is not None:
        db.notify("l", event, key)
    if value:
        value.check_shrinkage(client.server.settings)
        db.changed(key, count)
    else:
        db.delete(key)
        db.keyspace.dirty += count - 1
        db.notify("g", b"del", key)


def _pop(client: Session, argv: list[bytes], *, left: bool) -> bytes:
    if len(argv) > 3:
        raise errors.wrong_arity(b"lpop" if left else b"rpop")
    db, key = client.db, argv[1]
    if len(argv) == 2:
        place = 0 if left else -1
        found = db.table.pop(key, LIST, place, place)
        if type(found) is list:
            db.members_removed(key, 1, "l", b"lpop" if left else b"rpop")
            return bulk(found[0])
        value = found if type(found) is ListValue else _lookup_for_write(client, key)
        if value is None:
            return client.encoder.null
        element = value.pop_left() if left else value.pop_right()
        after_removal(client, key, value, 1, b"lpop" if left else b"rpop")
        return bulk(element)
    count = parse_integer(argv[2], errors.OUT_OF_RANGE_POSITIVE)
    if count < 0:
        raise CommandError(errors.OUT_OF_RANGE_POSITIVE)
    value = _lookup_for_write(client, key)
    if value is None:
        return client.encoder.null_array
    if count == 0:
        return EMPTY_ARRAY
    return bulk_array(_take(client, key, value, count, left=left))


def _take(client: Session, key: bytes, value: ListValue, count: int, *, left: bool) -> list[bytes]:
    """Remove up to ``count`` elements from one side, then do what :func:`after_removal` does."""
    taken = value.pop_many_left(count) if left else value.pop_many_right(count)
    after_removal(client, key, value, len(taken), b"lpop" if left else b"rpop")
    return taken


@command("lpop")
def lpop(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, left=True)


@command("rpop")
def rpop(client: Session, argv: list[bytes]) -> bytes:
    return _pop(client, argv, left=False)


class PopRequest:
    """The arguments of LMPOP and BLMPOP: keys, side and count."""

    __slots__ = ("count", "keys", "left")

    def __init__(self, arguments: Sequence[bytes]) -> None:
        """Parse ``numkeys key … LEFT|RIGHT [COUNT count]``. Raises CommandError."""
        self.keys, self.left, self.count = parse_pop(arguments, b"LEFT", b"RIGHT")

    def take(self, client: Session, key: bytes, value: ListValue) -> tuple[bytes, list[bytes]]:
        """Remove elements from the list at ``key``; return the reply and the command to replicate."""
        taken = _take(client, key, value, self.count, left=self.left)
        effect = [b"LPOP" if self.left else b"RPOP", key, b"%d" % len(taken)]
        return array([bulk(key), bulk_array(taken)]), effect


@command("lmpop")
def lmpop(client: Session, argv: list[bytes]) -> bytes:
    request = PopRequest(argv[1:])
    for key in request.keys:
        value = checked_list(client.db.lookup_for_write(key))
        if value is not None:
            reply, effect = request.take(client, key, value)
            client.propagated_commands = [effect]
            return reply
    return client.encoder.null_array


def _refuse_lowest(number: int) -> None:
    """Refuse the one count or rank that has no positive counterpart."""
    if number == _LOWEST:
        raise CommandError(b"ERR value is out of range, value must between %d and %d" % (-INT64_MAX, INT64_MAX))


@command("lrem")
def lrem(client: Session, argv: list[bytes]) -> bytes:
    key, count = argv[1], parse_integer(argv[2])
    _refuse_lowest(count)
    value = _lookup_for_write(client, key)
    if value is None:
        return ZERO
    removed = value.remove(argv[3], count)
    if removed:
        after_removal(client, key, value, removed, b"lrem")
    return integer(removed)


@command("ltrim")
def ltrim(client: Session, argv: list[bytes]) -> bytes:
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    value = _lookup_for_write(client, argv[1])
    if value is None:
        return OK
    before = len(value)
    first, stop = _range(value, start, end)
    value.trim(first, stop)
    after_removal(client, argv[1], value, before - len(value), b"ltrim")
    return OK


# Moving between lists -------------------------------------------------------------------------------------------


def move_element(
    client: Session,
    source_key: bytes,
    target_key: bytes,
    source: ListValue,
    *,
    from_left: bool,
    to_left: bool,
) -> bytes:
    """Move an element to another list or within the same one, and return it. Raises CommandError (WRONGTYPE)."""
    db = client.db
    target = checked_list(db.lookup_for_write(target_key))
    element = source.pop_left() if from_left else source.pop_right()
    is_new = target is None
    if target is None:
        target = ListValue()
    if to_left:
        target.push_left([element])
    else:
        target.push_right([element])
    target.check_growth(client.server.settings, _ENCODE)
    if is_new:
        db.put(target_key, target)
        db.keyspace.dirty -= 1
    else:
        db.changed(target_key, 0)
    db.notify("l", b"lpush" if to_left else b"rpush", target_key)
    after_removal(client, source_key, source, 1, b"lpop" if from_left else b"rpop")
    return element


def _move(client: Session, argv: list[bytes], *, from_left: bool, to_left: bool) -> bytes:
    db, source_key, target_key = client.db, argv[1], argv[2]
    place, limit = 0 if from_left else -1, client.server.settings.list_max_listpack_size
    found = NotImplemented if db.has_write_hooks else db.table.entries(source_key, LIST, place, place)
    if type(found) is list and type(db.table.push(target_key, found, to_left, limit)) is int:
        db.table.pop(source_key, LIST, place, place)
        db.changed(target_key, 0)
        db.notify("l", b"lpush" if to_left else b"rpush", target_key)
        db.members_removed(source_key, 1, "l", b"lpop" if from_left else b"rpop")
        return bulk(found[0])
    source = checked_list(client.db.lookup_for_write(argv[1]))
    if source is None:
        return client.encoder.null
    return bulk(move_element(client, argv[1], argv[2], source, from_left=from_left, to_left=to_left))


@command("lmove")
def lmove(client: Session, argv: list[bytes]) -> bytes:
    return _move(client, argv, from_left=parse_side(argv[3]), to_left=parse_side(argv[4]))


@command("rpoplpush")
def rpoplpush(client: Session, argv: list[bytes]) -> bytes:
    return _move(client, argv, from_left=False, to_left=True)


# Reading --------------------------------------------------------------------------------------------------------


@command("llen")
def llen(client: Session, argv: list[bytes]) -> bytes:
    found = client.db.table.size(argv[1], LIST)
    if type(found) is int:
        client.db.keyspace.hits += 1
        return integer(found)
    value = _found(client, argv[1], found)
    return ZERO if value is None else integer(len(value))


@command("lindex")
def lindex(client: Session, argv: list[bytes]) -> bytes:
    value = _lookup_for_read(client, argv[1])
    if value is None:
        return client.encoder.null
    return client.encoder.bulk_or_null(value.get(parse_integer(argv[2])))


@command("lrange")
def lrange(client: Session, argv: list[bytes]) -> bytes:
    start, end = parse_integer(argv[2]), parse_integer(argv[3])
    found = client.db.table.entries(argv[1], LIST, start, end)
    if type(found) is list:
        client.db.keyspace.hits += 1
        return bulk_array(found)
    value = _found(client, argv[1], found)
    if value is None:
        return EMPTY_ARRAY
    first, stop = _range(value, start, end)
    total = stop - first
    parts = []
    for node, begin, behind in value.pieces(first, stop):
        parts.append(bulk_strings(node, begin, behind, total))
        total = 0  # Only the first part begins with the header.
    return b"".join(parts) or EMPTY_ARRAY


@command("lpos")
def lpos(client: Session, argv: list[bytes]) -> bytes:
    rank, count, most = _parse_lpos(client, argv[3:])
    value = _lookup_for_read(client, argv[1])
    if value is None:
        return client.encoder.null if count is None else EMPTY_ARRAY
    backwards = rank < 0
    wanted = abs(rank)
    last = len(value) - 1
    found = []
    for ordinal, distance in enumerate(value.positions(argv[2], most, backwards=backwards), 1):
        if ordinal < wanted:
            continue
        found.append(integer(last - distance if backwards else distance))
        if count is None or len(found) == count:
            break
    if count is not None:
        return array(found)
    return found[0] if found else client.encoder.null


def _parse_lpos(client: Session, options: list[bytes]) -> tuple[int, int | None, int]:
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
        negative = b"ERR %b can't be negative" % option
        number = parse_integer(argument, negative)
        if number < 0:
            raise CommandError(negative)
        if option == b"COUNT":
            count = number
        else:
            most = number
    return rank, count, most
