"""Tests of rdb_cutting.c and of its reference: with either, EntryParser yields the keys that it reads one by one."""

from __future__ import annotations

import contextlib
import io
import struct
from typing import Any

import pytest
from hypothesis import given

from cluster.admin.loading.payloads import count_keys, single_keys
from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.base.native.snapshots import cut_entries_in_python
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.store.persistence import rdb_entries, rdb_reader
from cluster.store.persistence.chunks import CHUNK_BYTES_MAX, SMALL_KEY_BYTES
from cluster.store.persistence.rdb_entries import Entry, EntryParser
from tests.store.persistence.compact_samples import stream
from tests.store.persistence.kernel import compiled_kernel
from tests.store.persistence.rdb_samples import mutations, rdb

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


def portions(
    data: bytes, *, in_c: bool | None, chunk_bytes: int = 1 << 20, **chunking: Any
) -> list[list[Entry]] | None:
    """Return the keys of a file; None if it is refused. With ``in_c`` None, no key is cut."""
    with pytest.MonkeyPatch.context() as patch, contextlib.suppress(RdbError):
        patch.setattr(rdb_reader, "READ_CHUNK_BYTES", chunk_bytes)
        cut = compiled_kernel().cut_entries if in_c else cut_entries_in_python
        patch.setattr(rdb_entries, "cut_entries", (lambda _data, at, *_: ([], at, 0)) if in_c is None else cut)
        return list(EntryParser(len(data), **chunking).portions(io.BytesIO(data)))
    return None


@pytest.mark.parametrize("chunk_bytes", [1, 7, 100, len(FILE)])
@pytest.mark.parametrize("in_c", [False, True])
def test_the_keys_are_those_of_python_in_any_chunks(chunk_bytes: int, in_c: bool) -> None:
    expected = portions(FILE, in_c=None)
    assert expected is not None and [{entry.database for entry in portion} for portion in expected] == [{0}, {3}]
    found = portions(FILE, in_c=in_c, chunk_bytes=chunk_bytes)
    assert [entry for portion in found or () for entry in portion] == [*expected[0], *expected[1]]


@given(mutations(FILE))
def test_a_damaged_file_has_the_same_outcome(data: bytes) -> None:
    assert portions(data, in_c=True) == portions(data, in_c=False) == portions(data, in_c=None)


def test_the_kernel_takes_all_usual_keys_and_names_the_missing_bytes() -> None:
    data, cut_entries = b"".join(USUAL), compiled_kernel().cut_entries
    rows, position, _ = cut_entries(data, 0, -1, 0, 10)
    assert (len(rows), position) == (len(USUAL), len(data))
    assert cut_entries(USUAL[6][:-5], 0, 1, 0, 10) == ([], 0, 5)


ROUTES = bytes(slot % 3 for slot in range(SLOT_COUNT))
STREAMS = [b"\x13\2x%d%b" % (number, stream([], 0, 6, 0, 0, 0, 0, 0, 2)) for number in range(6)]


def joined(data: bytes, **options: Any) -> list[Entry]:
    return [entry for portion in portions(data, in_c=True, routes=ROUTES, **options) or () for entry in portion]


def facts(entries: Any) -> list[tuple[int, bytes, bytes, int]]:
    return sorted((entry.database, entry.key, entry.body, entry.expire_ms or 0) for entry in entries)


@pytest.mark.parametrize("chunk_bytes", [1, 7, 100, 1 << 20])
def test_chunks_have_each_key_once_however_the_file_is_read(chunk_bytes: int) -> None:
    data = rdb(*STREAMS, *USUAL, *RARE, *USUAL, *STREAMS)
    expected = [entry for portion in portions(data, in_c=False) or () for entry in portion]
    found = joined(data, chunk_bytes=chunk_bytes)
    assert any(entry.is_chunk for entry in found) and count_keys(found) == len(expected)
    assert facts(single_keys(found)) == facts(expected)


def test_chunk_has_only_small_unexpired_keys_of_one_route() -> None:
    large = encode_string(bytes(SMALL_KEY_BYTES), compress=True)
    values = [(b"", STRINGS[6]), (b"", STRINGS[7]), (EXPIRY, b"\1v"), (b"", large)]
    keys = [b"%b\0\4%04d%b" % (head, number, value) for number, (head, value) in enumerate(values * 800)]
    found = joined(rdb(*keys), now_ms=1 << 42)
    chunks = [entry for entry in found if entry.is_chunk]
    assert count_keys(found) == len(keys) and len(chunks) > 2
    for chunk in chunks:
        inside = list(single_keys([chunk]))
        assert len(chunk.body) <= chunk.size < CHUNK_BYTES_MAX and ROUTES[key_slot(chunk.key)]
        assert {ROUTES[key_slot(entry.key)] for entry in inside} == {ROUTES[key_slot(chunk.key)]}
        assert all(entry.expire_ms is None and entry.size < SMALL_KEY_BYTES for entry in inside)
