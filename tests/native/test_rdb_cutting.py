"""Tests of rdb_cutting.c: with it, EntryParser yields the keys that it yields in Python."""

from __future__ import annotations

import contextlib
import io
import struct

import pytest
from hypothesis import given

from cluster.errors import RdbError
from cluster.native.rdb_strings import encode_length, encode_string
from cluster.persistence import rdb_entries, rdb_reader
from cluster.persistence.rdb_entries import Entry, EntryParser
from tests.persistence.kernel import compiled_kernel
from tests.persistence.rdb_samples import mutations, rdb

TEXTS = [b"", b"7", b"-128", b"30000", b"-2147483648", b"text", bytes(range(70)), b"a" * 90]
STRINGS = [encode_string(text, compress=True) for text in TEXTS]
COUNT = encode_length(len(STRINGS))
EXPIRY, IDLE, FREQUENCY = b"\xfc" + struct.pack("<q", 1 << 41), b"\xf8\x41\x02", b"\xf9\x05"
USUAL = [
    *(b"\0" + string + string for string in STRINGS),
    *(prefix + b"\0\1k\1v" for prefix in (EXPIRY, EXPIRY + IDLE, FREQUENCY, b"\xfc" + b"\xff" * 8)),
    *(b"%c\1b%b" % (code, STRINGS[-1]) for code in (11, 16, 17, 20)),
    b"\2\1s" + COUNT + b"".join(STRINGS),
    b"\4\1h" + COUNT + b"".join(string * 2 for string in STRINGS),
    b"\5\1z" + COUNT + b"".join(string + bytes(8) for string in STRINGS),
    b"\x12\1l" + COUNT + b"".join(b"\2" + string for string in STRINGS),
]
RARE = [b"\xfd\1\2\3\4", USUAL[1], EXPIRY + b"\2\5empty\0", USUAL[1], EXPIRY + b"\1\3old\1\1e", b"\xfe\3"]
FILE = rdb(*USUAL, *RARE, *USUAL[:3])[:-8] + bytes(8)  # Without a checksum, which would refuse most damage.


def portions(data: bytes, *, in_c: bool, chunk_bytes: int = 1 << 20) -> list[list[Entry]] | None:
    """Return the keys of a file; None if it is refused."""
    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(RdbError):
        patch.setattr(rdb_reader, "READ_CHUNK_BYTES", chunk_bytes)
        if in_c:
            patch.setattr(rdb_entries, "cut_entries", compiled_kernel().cut_entries)
        return list(EntryParser(len(data)).portions(io.BytesIO(data)))
    return None


@pytest.mark.parametrize("chunk_bytes", [1, 7, 100, len(FILE)])
def test_the_keys_are_those_of_python_in_any_chunks(chunk_bytes: int) -> None:
    expected = portions(FILE, in_c=False)
    assert expected is not None and [{entry.database for entry in portion} for portion in expected] == [{0}, {3}]
    found = portions(FILE, in_c=True, chunk_bytes=chunk_bytes)
    assert [entry for portion in found or () for entry in portion] == [*expected[0], *expected[1]]


@given(mutations(FILE))
def test_a_damaged_file_has_the_same_outcome(data: bytes) -> None:
    assert portions(data, in_c=True) == portions(data, in_c=False)


def test_the_kernel_takes_all_usual_keys_and_names_the_missing_bytes() -> None:
    data, cut_entries = b"".join(USUAL), compiled_kernel().cut_entries
    rows, position, _ = cut_entries(data, 0, -1, 0, 10)
    assert (len(rows), position) == (len(USUAL), len(data))
    assert cut_entries(USUAL[6][:-5], 0, 1, 0, 10) == ([], 0, 5)
