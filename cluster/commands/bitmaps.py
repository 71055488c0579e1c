"""SETBIT, GETBIT, BITCOUNT, BITPOS, BITOP: strings as arrays of bits (bitops.c).

Bit 0 is the highest bit of the first byte. BITFIELD is in bitfield.py.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import MINUS_ONE, ONE, ZERO, integer
from cluster.store.keyspace import bits as bit_strings
from cluster.store.keyspace.strings import as_int64, content_of, string_length
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_BAD_OFFSET: Final = b"ERR bit offset is not an integer or out of range"
_BAD_BIT: Final = b"ERR bit is not an integer or out of range"


def parse_offset(client: Session, text: bytes, unit: int = 1) -> int:
    """Parse an offset in units of bits. Raises CommandError if it exceeds the greatest string length."""
    offset = as_int64(parse_integer(text, _BAD_OFFSET) * unit)
    if offset < 0 or (offset >> 3 >= client.server.settings.proto_max_bulk_len and not client.is_master_link):
        raise CommandError(_BAD_OFFSET)
    return offset


@command("setbit")
def setbit(client: Session, argv: list[bytes]) -> bytes:
    """Handle SETBIT key offset 0|1: return the old bit. An unchanged bit is not replicated."""
    offset = parse_offset(client, argv[2])
    wanted = parse_integer(argv[3], _BAD_BIT)
    if wanted not in (0, 1):
        raise CommandError(_BAD_BIT)
    db, key = client.db, argv[1]
    value = db.string_to_change(key)
    index, mask = offset >> 3, 0x80 >> (offset & 7)
    grows = value is None or index >= string_length(value)
    bits = db.buffer(key, value, index + 1)
    before = bits[index] & mask != 0
    if grows or before != (wanted == 1):
        bits[index] = bits[index] | mask if wanted else bits[index] & ~mask
        db.changed(key)
        db.notify("$", b"setbit", key)
    return ONE if before else ZERO


@command("getbit")
def getbit(client: Session, argv: list[bytes]) -> bytes:
    offset = parse_offset(client, argv[2])
    value = client.db.string_to_read(argv[1])
    bits = b"" if value is None else content_of(value)
    return ONE if offset >> 3 < len(bits) and bits[offset >> 3] & 0x80 >> (offset & 7) else ZERO


def _unit(argv: list[bytes], position: int) -> int:
    """Return the number of bits per index of a range: 1 with BIT, 8 with BYTE or without a unit."""
    unit = argv[position].upper() if len(argv) > position else b"BYTE"
    if unit not in (b"BIT", b"BYTE"):
        raise CommandError(errors.SYNTAX)
    return 1 if unit == b"BIT" else 8


def _range_of_bits(start: int, end: int, unit: int, size_bytes: int) -> tuple[int, int]:
    """Convert a range to its first and last bit. It is empty if the first is greater.

    Negative indexes count from the end. Indexes beyond the string are cut.
    """
    total = size_bytes * 8 // unit
    start = max(start + total, 0) if start < 0 else start
    end = max(end + total, 0) if end < 0 else end
    return start * unit, min(end, total - 1) * unit + unit - 1


def _bitcount_range(client: Session, argv: list[bytes]) -> tuple[int, int]:
    """Parse the start and the end. Raises CommandError."""
    if len(argv) not in ((2, 3, 4, 5) if client.server.settings.compat_mode.bitcount_end_is_optional else (2, 4, 5)):
        raise CommandError(errors.SYNTAX)
    return parse_integer(argv[2]) if len(argv) > 2 else 0, parse_integer(argv[3]) if len(argv) > 3 else -1


def _bitpos_range(argv: list[bytes]) -> tuple[int, int, int]:
    """Parse the start, the end and the unit. Raises CommandError."""
    if len(argv) > 6:
        raise CommandError(errors.SYNTAX)
    start = parse_integer(argv[3]) if len(argv) > 3 else 0
    unit = _unit(argv, 5)
    return start, parse_integer(argv[4]) if len(argv) > 4 else -1, unit


@command("bitcount")
def bitcount(client: Session, argv: list[bytes]) -> bytes:
    if client.server.settings.compat_mode.checks_bit_range_first:
        _bitcount_range(client, argv)
        _unit(argv, 4)
    value = client.db.string_to_read(argv[1])
    if value is None:
        return ZERO
    content = content_of(value)
    start, end = _bitcount_range(client, argv)
    if end < start < 0:
        return ZERO
    first, last = _range_of_bits(start, end, _unit(argv, 4), len(content))
    return ZERO if first > last else integer(bit_strings.count_ones(content, first, last))


@command("bitpos")
def bitpos(client: Session, argv: list[bytes]) -> bytes:
    wanted = parse_integer(argv[2])
    if wanted not in (0, 1):
        raise CommandError(b"ERR The bit argument must be 1 or 0.")
    if client.server.settings.compat_mode.checks_bit_range_first:
        _bitpos_range(argv)
    value = client.db.string_to_read(argv[1])
    if value is None:
        return MINUS_ONE if wanted else ZERO
    content = content_of(value)
    start, end, unit = _bitpos_range(argv)
    first, last = _range_of_bits(start, end, unit, len(content))
    if first > last:
        return MINUS_ONE
    place = bit_strings.find(content, wanted, first, last)
    if place is not None:
        return integer(place)
    # Without an end of the range, the string counts as followed by zeros.
    return integer(last + 1) if wanted == 0 and len(argv) < 5 else MINUS_ONE


@command("bitop")
def bitop(client: Session, argv: list[bytes]) -> bytes:
    db, operation, target = client.db, argv[1].upper(), argv[2]
    is_later = (operation == b"ONE" or operation in bit_strings.FIRST_AGAINST_OTHERS) and client.may_use_redis_8_8()
    if operation not in bit_strings.OPERATORS and not is_later:
        raise CommandError(errors.SYNTAX)
    if operation in bit_strings.FIRST_AGAINST_OTHERS and len(argv) < 5:
        raise CommandError(b"ERR BITOP %b must be called with at least two source keys." % operation)
    if operation == b"NOT" and len(argv) != 4:
        raise CommandError(b"ERR BITOP NOT must be called with a single source key.")
    found = [db.string_to_read(key) for key in argv[3:]]
    result = bit_strings.combine(operation, [b"" if value is None else content_of(value) for value in found])
    if is_later:
        client.server.replication.note_command_of_redis_8_8(client)
        if db.keyspace.collects_effects:
            client.propagated_commands = [[b"SET", target, bytes(result)] if result else [b"DEL", target]]
    if result:
        db.put(target, result)
        db.notify("$", b"set", target)
    elif db.delete(target):  # An expired key counts too: no lookup has deleted it yet.
        db.notify("g", b"del", target)
    return integer(len(result))
