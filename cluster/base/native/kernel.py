"""The innermost functions of requests. The compiled build has them in C, in the other files of this directory.

``scan`` reads the complete requests at the start of a chunk that are spelled as every client library spells them.
``bulk``, ``bulk_array``, ``bulk_strings``, ``integer`` and ``format_double`` encode most replies. ``key_slot`` computes
the hash slot of a key, and ``range_edges`` and ``ranges_text`` read a bitmap of slots. ``receive``, ``send_reply`` and
``ready_sockets`` serve the client sockets; only the last one lets other threads run in the compiled build (sockets.c).
The other functions and the types in C have their references in the other modules of this directory.

This module is the reference: the C returns the same for the same arguments, and has the same constants. The scanner
never disagrees with the exact parser: that parser returns the same arguments for the same bytes. The scanner stops
before the first request that is incomplete, large or unusual (a sign, a leading zero, another line end, inline). In C,
an argument that equals the one at the same place in the request before is the same object. A pipeline often repeats a
command, a key or a field, and Python then computes its hash once.

Source: networking.c (processMultibulkBuffer), crc16.c.
"""

from __future__ import annotations

import marshal
import os
import re
from binascii import crc_hqx
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final

import crcmod
import hiredis

if TYPE_CHECKING:
    from cluster.base.system import Epoll

IS_COMPILED: Final = not __file__.endswith(".py")
"""True in the compiled build, where the extension takes this module's place.

Only for reports and for this directory.
"""
_COUNTS: Final = {b"*%d" % count: count for count in range(1, 1025)}
_SIZES: Final = {b"$%d" % size: size for size in range(1024)}
_LENGTH_MAX: Final = 32 * 1024 - 1
"""The length of the longest argument that ``scan`` accepts: one less than BIG_BULK_BYTES of parser.py."""
_WORD_MAX: Final = 1 << 20
"""The length of the longest word that ``encode_writes`` copies: LARGE_BYTES of unit_encoding.py."""
_SIMPLE_DOUBLE: Final = re.compile(rb"[+-]?(\d+\.?\d*|inf)")
_SIMPLE_DOUBLE_MAX: Final = 64
"""The length of the longest text that ``simple_double`` accepts. No such number is too large or small for a double."""
_SIMPLE_ID: Final = re.compile(rb"(\d{1,19})-(\d{1,19})")
_NEXT_MARK: Final = re.compile(rb"\0*([^\0])")
_BITS: Final = [[bit for bit in range(8) if byte >> bit & 1] for byte in range(256)]
_BULK_HEADS: Final = tuple(b"$%d\r\n" % n for n in range(1024))
crc64: Final[Callable[[bytes | bytearray | memoryview, int], int]] = crcmod.mkCrcFun(0x1AD93D23594C935A9, initCrc=0)
"""``crc64(data, crc_so_far)`` returns the checksum of RDB files; see store/persistence/crc64.py."""


def scan(data: bytes, requests: list[list[bytes]], ends: list[int] | None = None) -> int:
    """Append the requests at the start of ``data`` to ``requests``; return the position after them.

    If ``ends`` is a list, it gets the position after each request.
    """
    lines = data.split(b"\r\n")
    last = len(lines) - 1  # No line end follows this piece.
    line = taken = 0
    while count := _COUNTS.get(lines[line]):
        if count == 3 and line + 6 < last:  # Most writes have three short words, which need no loop.
            head0, word0, head1, word1, head2, word2 = lines[line + 1 : line + 7]
            size0, size1, size2 = len(word0), len(word1), len(word2)
            if _SIZES.get(head0) == size0 and _SIZES.get(head1) == size1 and _SIZES.get(head2) == size2:
                requests.append([word0, word1, word2])
                line += 7
                taken += 16 + len(head0) + size0 + len(head1) + size1 + len(head2) + size2  # With *3 and 7 line ends.
                if ends is not None:
                    ends.append(taken)
                continue
        position = taken + len(lines[line]) + 2
        arguments = []
        for _ in range(count):
            line += 2
            if line >= last:
                return taken
            header, argument = lines[line - 1], lines[line]
            position += len(header) + 2
            if _SIZES.get(header) != len(argument):  # The argument is long, or has line ends in it.
                size = _size_of(header)
                argument = data[position : position + size]
                if size < 0 or not data.startswith(b"\r\n", position + size):
                    return taken
                line += argument.count(b"\r\n")
            position += len(argument) + 2
            arguments.append(argument)
        requests.append(arguments)
        line, taken = line + 1, position
        if ends is not None:
            ends.append(taken)
    return taken


def _size_of(header: bytes) -> int:
    """Return the size in a header such as ``$5``; -1 if the header is not canonical."""
    size = int(header[1:]) if len(header) < 8 and header[1:].isdigit() else -1
    return size if size <= _LENGTH_MAX and header == b"$%d" % size else -1


def share_names(names: list[bytes]) -> None:
    """Intern these command names, so that parsed requests reuse objects whose hashes are already computed.

    Only the compiled build does this, and not for all names.
    """


def use_classes(*classes: type) -> None:
    """Register the classes that the C code instantiates. The Python implementations import them instead."""


def bulk(value: bytes | bytearray) -> bytes:
    """Encode a bulk string."""
    size = len(value)
    if size < len(_BULK_HEADS):
        return _BULK_HEADS[size] + value + b"\r\n"
    return b"$%d\r\n%b\r\n" % (size, value)  # type: ignore[str-format]  # Any buffer is accepted.


def bulk_array(values: Iterable[bytes]) -> bytes:
    """Encode an array of bulk strings. A command request has the same form."""
    elements = list(map(bulk, values))
    return b"*%d\r\n%b" % (len(elements), b"".join(elements))


def bulk_strings(elements: bytes | list[bytes], first: int, stop: int, total: int) -> bytes:
    """Encode ``elements[first:stop]`` as the first ones of an array with ``total`` elements.

    The array's header is left out if ``total`` is 0. Bytes stand for a list that marshal has packed in version 2.
    """
    unpacked: list[bytes] = marshal.loads(elements) if isinstance(elements, bytes) else elements
    header = b"*%d\r\n" % total if total else b""
    return header + b"".join(map(bulk, unpacked[first:stop]))


def encode_writes(writes: list[tuple[int, list[bytes]]], is_unit: bool) -> bytes | None:
    """Encode (database, command) pairs without SELECT. Several that are one unit stand between MULTI and EXEC.

    Return None unless they are plain: of one database, without a large word, and of no class of
    store/keyspace/effects.py.
    """
    parts: list[bytes] = []
    for database, argv in writes:
        if database != writes[0][0] or type(argv) is not list or max(map(len, argv)) > _WORD_MAX:
            return None
        parts.append(hiredis.pack_command(tuple(argv)))  # type: ignore[arg-type]
    if is_unit and len(parts) > 1:
        parts = [b"*1\r\n$5\r\nMULTI\r\n", *parts, b"*1\r\n$4\r\nEXEC\r\n"]
    return b"".join(parts) or None


def integer(number: int) -> bytes:
    """Encode an integer of 64 bits."""
    return b":%d\r\n" % number


def range_edges(bitmap: bytes | bytearray) -> list[int]:
    """Return the first slot of each range in a bitmap of at most 2048 bytes, and the slot after its last."""
    bits = int.from_bytes(bitmap, "little")
    marks = (bits ^ bits << 1).to_bytes(len(bitmap) + 1, "little").rstrip(b"\0")  # Most bytes have no edge.
    return [8 * found.start(1) + bit for found in _NEXT_MARK.finditer(marks) for bit in _BITS[found[1][0]]]


def ranges_text(bitmap: bytes | bytearray) -> str:
    """Format the ranges in such a bitmap as in ``0-5460 5462``."""
    edges = range_edges(bitmap)
    ranges = zip(edges[::2], edges[1::2], strict=True)
    return " ".join([f"{first}-{end - 1}" if end - first > 1 else str(first) for first, end in ranges])


def id_text(entry_id: int) -> bytes:
    """Format the id of a stream's entry for clients: ``ms-seq``."""
    return b"%d-%d" % (entry_id >> 64, entry_id & (1 << 64) - 1)


def simple_id(text: bytes) -> int | None:
    """Parse the id ``ms-seq`` with up to 19 digits in each part. Return None for other texts."""
    found = _SIMPLE_ID.fullmatch(text)
    return None if found is None else int(found[1]) << 64 | int(found[2])


def format_double(value: float) -> bytes:
    """Format a double as Redis 7.0 does: ``%.17g``, ``inf``, ``-inf``, ``nan``."""
    if -1e16 < value < 1e16:
        whole = int(value)
        if whole == value and whole:  # Exclude -0, which is formatted as "-0".
            return b"%d" % whole
    return b"%.17g" % value


def simple_double(text: bytes) -> float | None:
    """Parse a short decimal number without exponent, or ``inf``, with an optional sign. Return None for other texts."""
    return float(text) if len(text) <= _SIMPLE_DOUBLE_MAX and _SIMPLE_DOUBLE.fullmatch(text) else None


def parse_int64(text: bytes | bytearray) -> int | None:
    """Return the integer that ``text`` spells exactly as Redis prints it (``string2ll``), or None.

    Not accepted are ``+``, spaces, leading zeros, ``-0`` and numbers beyond 64 bits.
    """
    length = len(text)
    if not 0 < length <= 20:
        return None
    digits = text[1:] if text[0] == 0x2D else text
    if not digits.isdigit():
        return None
    if digits[0] == 0x30 and length > 1:
        return None
    number = int(text)
    return number if -(2**63) <= number < 2**63 else None


def add_decimals(left: bytes, right: bytes) -> bytes | None:
    """Return the same as ``add`` in store/keyspace/long_double.py, or None to leave the sum to that function.

    Only the compiled build adds, only usual numbers, and only where C's ``long double`` has a mantissa of 64 bits.
    """
    return None


def key_slot(key: bytes) -> int:
    """Return the hash slot of ``key``; see cluster.slots.hashing."""
    if b"{" in key:
        start = key.index(b"{") + 1
        end = key.find(b"}", start)
        if end > start:  # The closing brace exists, and the tag is not empty.
            key = key[start:end]
    return crc_hqx(key, 0) & 0x3FFF


def receive(fd: int, size: int) -> bytes:
    """Read up to ``size`` bytes from a non-blocking socket. Raises BlockingIOError if there are none."""
    return os.read(fd, size)


def send_reply(fd: int, replies: list[bytes]) -> int:
    """Remove the only reply from a list and send it. Return how many of its bytes the non-blocking socket accepts."""
    return os.write(fd, replies.pop())


def ready_sockets(epoll: Epoll, timeout_s: float, limit: int) -> list[tuple[int, int]]:
    """Wait for the sockets of ``epoll``; return the fd and the events of up to ``limit`` ready ones.

    A signal may end the wait early.
    """
    return epoll.poll(timeout_s, limit)
