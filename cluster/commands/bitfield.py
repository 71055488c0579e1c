"""BITFIELD and BITFIELD_RO: integers of any width at any bit offset of a string (bitops.c)."""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, integer
from cluster.commands.bitmaps import parse_offset
from cluster.store.keyspace.bits import read_field, write_field
from cluster.store.keyspace.strings import as_int64, content_of, string_length
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import Positions, command
from cluster.store.sessions.session import Session

_BAD_TYPE: Final = b"ERR Invalid bitfield type. Use something like i16 u8. Note that u64 is not supported but i64 is."
_ARGUMENTS: Final = {b"GET": 2, b"SET": 3, b"INCRBY": 3}
"""Number of arguments of each operation."""
_WIDTHS: Final = {b"%b%d" % (sign, width): width for sign in (b"i", b"u") for width in range(1, 64)} | {b"i64": 64}


class _Operation:
    """A GET, SET or INCRBY of one field."""

    def __init__(self, name: bytes, is_signed: bool, width: int, offset: int, amount: int, overflow: bytes) -> None:
        self.name = name
        self.is_signed = is_signed
        self.width = width
        self.offset = offset
        self.amount = amount
        """The increment (INCRBY) or the new value (SET)."""
        self.overflow = overflow
        """WRAP, SAT or FAIL."""

    def read(self, content: bytes | bytearray) -> int:
        """Return the value of the field."""
        value = read_field(content, self.offset, self.width)
        return value - (1 << self.width) if self.is_signed and value >> self.width - 1 else value

    def result(self, old: int) -> int | None:
        """Return the new value for a field that holds ``old``; None if it overflows with OVERFLOW FAIL."""
        value, increment = (old, self.amount) if self.name == b"INCRBY" else (self.amount, 0)
        total = value + increment
        bound = self._bound_signed(value, increment) if self.is_signed else self._bound_unsigned(value, increment)
        if bound is None:
            return total
        if self.overflow == b"FAIL":
            return None
        if self.overflow == b"SAT":
            return bound
        total %= 1 << self.width
        return total - (1 << self.width) if self.is_signed and total >> self.width - 1 else total

    def _bound_unsigned(self, value: int, increment: int) -> int | None:
        """Return the exceeded bound, or None if the result fits. A negative value for SET counts as a huge one."""
        most = (1 << self.width) - 1
        if value < 0 or value + increment > most:
            return most
        return 0 if value + increment < 0 else None

    def _bound_signed(self, value: int, increment: int) -> int | None:
        """Return the exceeded bound of a signed field, or None.

        If the value is far outside the field's range, the distances to the bounds wrap around as in Redis.
        """
        most = (1 << self.width - 1) - 1
        least = -most - 1
        room_above, room_below = as_int64(most - value), as_int64(least - value)
        is_narrow = self.width != 64
        if value > most or (increment > room_above and (is_narrow or (value >= 0 and increment > 0))):
            return most
        if value < least or (increment < room_below and (is_narrow or (value < 0 and increment < 0))):
            return least
        return None


def _parse_type(text: bytes) -> tuple[bool, int]:
    """Parse a type such as i16; return whether it is signed, and its width in bits. Raises CommandError."""
    width = _WIDTHS.get(text[: text.index(0)] if 0 in text else text)
    if width is None:
        raise CommandError(_BAD_TYPE)
    return text.startswith(b"i"), width


def _parse_operations(client: Session, argv: list[bytes]) -> list[_Operation]:
    operations = []
    overflow = b"WRAP"
    position = 2
    while position < len(argv):
        name = argv[position].upper()
        following = len(argv) - position - 1
        if name == b"OVERFLOW" and following >= 1:
            overflow = argv[position + 1].upper()
            if overflow not in (b"WRAP", b"SAT", b"FAIL"):
                raise CommandError(b"ERR Invalid OVERFLOW type specified")
            position += 2
            continue
        needed = _ARGUMENTS.get(name)
        if needed is None or following < needed:
            raise CommandError(errors.SYNTAX)
        is_signed, width = _parse_type(argv[position + 1])
        place = argv[position + 2]
        offset = parse_offset(client, place[1:], width) if place.startswith(b"#") else parse_offset(client, place)
        amount = parse_integer(argv[position + 3]) if needed == 3 else 0
        operations.append(_Operation(name, is_signed, width, offset, amount, overflow))
        position += 1 + needed
    return operations


@command("bitfield_ro")
def bitfield_ro(client: Session, argv: list[bytes]) -> bytes:
    operations = _parse_operations(client, argv)
    if any(operation.name != b"GET" for operation in operations):
        raise CommandError(b"ERR BITFIELD_RO only supports the GET subcommand")
    return _read_all(client, argv[1], operations)


def _read_all(client: Session, key: bytes, operations: list[_Operation]) -> bytes:
    value = client.db.string_to_read(key)
    content = b"" if value is None else content_of(value)
    return array([integer(operation.read(content)) for operation in operations])


def _bitfield_keys(argv: list[bytes]) -> Positions:
    """Return the key with its flags: BITFIELD only reads if all operations are GET or OVERFLOW and complete."""
    index = 2
    while index < len(argv):
        word, following = argv[index].upper(), len(argv) - index - 1
        if word == b"GET" and following >= 2:
            index += 3
        elif word == b"OVERFLOW" and following >= 1:
            index += 2
        else:
            return [(1, ["RW", "access", "update"])]
    return [(1, ["RO", "access"])]


@command("bitfield", find_keys=_bitfield_keys)
def bitfield(client: Session, argv: list[bytes]) -> bytes:
    operations = _parse_operations(client, argv)
    size = 0
    for operation in operations:
        if operation.name != b"GET":
            size = max(size, operation.offset + operation.width + 7 >> 3)
    if not size:
        return _read_all(client, argv[1], operations)
    db, key = client.db, argv[1]
    value = db.string_to_change(key)
    grows = value is None or size > string_length(value)
    content = db.buffer(key, value, size)
    replies = []
    changes = 0
    for operation in operations:
        old = operation.read(content)
        if operation.name == b"GET":
            replies.append(integer(old))
            continue
        new = operation.result(old)
        if new is None:
            replies.append(client.encoder.null)
            continue
        write_field(content, operation.offset, operation.width, new)
        replies.append(integer(new if operation.name == b"INCRBY" else old))
        changes += grows or old != new
    if changes or value is None:
        db.changed(key, changes)
    if changes:
        db.notify("$", b"setbit", key)
    elif grows:  # Each operation has failed with OVERFLOW FAIL, but the string has grown for them.
        client.propagated_commands = [[b"SETBIT", key, b"%d" % (8 * size - 1), b"0"]]
    return array(replies)
