"""LCS: the longest common subsequence of two strings (lcsCommand in t_string.c).

Several subsequences may have the greatest length. To return the same one as Redis, the search starts at the ends of
both strings. If both ways are equally long, it shortens the second string first.

Each row of the table is one integer with a bit per column. A few operations on whole rows compute the next row
(Crochemore et al., "A fast and practical bit-vector algorithm for the longest common subsequence problem"). Computed
cell by cell, the table would block the server for seconds.

Units: bytes; ranges are inclusive, from 0.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, bulk, integer
from cluster.store.keyspace.strings import is_string, to_bytes
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_CELL_BYTES: Final = 4
"""Cell size of Redis's table. Requests whose table would be too large are refused."""
_UINT32_MAX: Final = 2**32 - 1
_SHORT_BYTES: Final = 256
"""The masks of a string up to this length are built bit by bit. That takes quadratic time."""

Match = tuple[int, int, int]
"""A range of equal bytes: its start in the first string, its start in the second, and its length."""


class _Options:
    index: bool = False
    only_length: bool = False
    with_length: bool = False
    least_length: int = 0


@command("lcs")
def lcs(client: Session, argv: list[bytes]) -> bytes:
    """Handle LCS key1 key2 [LEN] [IDX] [MINMATCHLEN length] [WITHMATCHLEN]."""
    first, second = _string(client, argv[1]), _string(client, argv[2])
    if first is None or second is None:
        raise CommandError(b"ERR The specified keys must contain string values")
    options = _parse_options(argv[3:])
    if max(len(first), len(second)) >= _UINT32_MAX - 1:
        raise CommandError(b"ERR String too long for LCS")
    if (len(first) + 1) * (len(second) + 1) * _CELL_BYTES > client.server.settings.proto_max_bulk_len:
        raise CommandError(b"ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len")
    rows = _rows(first, second)
    if options.only_length:
        return integer(rows[-1].bit_count())
    matches = _walk_back(first, second, rows)
    if not options.index:
        return bulk(b"".join([first[start : start + length] for start, _, length in reversed(matches)]))
    shown = [_encode_match(match, options) for match in matches if match[2] >= options.least_length]
    return client.encoder.map([bulk(b"matches"), array(shown), bulk(b"len"), integer(rows[-1].bit_count())])


def _string(client: Session, key: bytes) -> bytes | None:
    """Return the content of a string key, empty if the key is missing; None for another type."""
    value = client.db.read(key)
    if value is None:
        return b""
    return to_bytes(value) if is_string(value) else None


def _parse_options(words: list[bytes]) -> _Options:
    """Parse the options of LCS. Raises CommandError."""
    options = _Options()
    rest = iter(words)
    for word in rest:
        option = word.upper()
        if option == b"IDX":
            options.index = True
        elif option == b"LEN":
            options.only_length = True
        elif option == b"WITHMATCHLEN":
            options.with_length = True
        elif option == b"MINMATCHLEN" and (argument := next(rest, None)) is not None:
            options.least_length = max(parse_integer(argument), 0)
        else:
            raise CommandError(errors.SYNTAX)
    if options.only_length and options.index:
        raise CommandError(b"ERR If you want both the length and indexes, please just use IDX.")
    return options


def _rows(first: bytes, second: bytes) -> list[int]:
    """Compute a row of the table for each prefix of ``first``, beginning with the empty one.

    Bit j of a row is set if the longest common subsequence with the first j + 1 bytes of ``second`` is longer than with
    the first j bytes. The number of set bits is therefore the length of the whole subsequence.
    """
    every = (1 << len(second)) - 1
    places: dict[int, int] = {}
    if len(second) > _SHORT_BYTES:
        places = {byte: _places(byte, second) for byte in set(first) & set(second)}
    else:
        for column in range(len(second)):
            places[second[column]] = places.get(second[column], 0) | 1 << column
    flat = every  # Columns in which the length does not grow.
    rows = [0]
    for byte in first:
        here = flat & places.get(byte, 0)
        flat = ((flat + here) | (flat - here)) & every
        rows.append(every ^ flat)
    return rows


def _places(byte: int, text: bytes) -> int:
    """Return a bit mask of the positions of ``byte`` in ``text``."""
    marks = bytearray(b"0" * 256)
    marks[byte] = 0x31
    return int(text[::-1].translate(marks), 2)


def _walk_back(first: bytes, second: bytes, rows: list[int]) -> list[Match]:
    """Find the matching ranges, the last one first."""
    i, j = len(first), len(second)
    length = 0
    matches = []
    while i > 0 and j > 0:
        if first[i - 1] == second[j - 1]:
            i -= 1
            j -= 1
            length += 1
            continue
        if length:
            matches.append((i, j, length))
            length = 0
        # If the length grows in this column, only the row above has the same length here.
        if rows[i] >> (j - 1) & 1:
            i -= 1
        else:
            j -= 1
    if length:
        matches.append((i, j, length))
    return matches


def _encode_match(match: Match, options: _Options) -> bytes:
    first_start, second_start, length = match
    parts = [array([integer(start), integer(start + length - 1)]) for start in (first_start, second_start)]
    if options.with_length:
        parts.append(integer(length))
    return array(parts)
