"""Tests of damaged files and payloads of all types. They load or raise RdbError, with limited memory and time.

Other modules test the layouts alone. Here, whole files are loaded into the keyspace, and tracemalloc measures the
allocated bytes. The limit is ten times the size of the input and a constant, even if the input claims a huge length,
count or uncompressed size. It is also valid for undamaged collections of all types, layouts and sizes.

There are two exceptions, with limits in bytes: keys that need less than fifteen bytes together with their value, and
tiny members of big sets, hashes and sorted sets. For compressed data, the uncompressed size
counts, which LZF itself limits. To limit the time, a test ends after too many function calls.
"""

from __future__ import annotations

import random
import struct
import tracemalloc
from collections.abc import Callable

import hypothesis
import pytest
from hypothesis import settings
from hypothesis import strategies as st

from cluster.base.errors import RdbError
from cluster.base.native import lzf
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.base.settings import Settings
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.persistence import damaged_values, intset, listpack
from cluster.store.persistence.dump_payload import restore
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.persistence.rdb_reader import LoadPolicy, Progress, RdbParser
from cluster.store.persistence.snapshot import KeyspaceSink
from tests.store.persistence import compact_samples
from tests.store.persistence.compact_samples import (
    intset_of,
    stored,
    stream,
    stream_node,
    ziplist_entries,
    zipmap_entries,
)
from tests.store.persistence.kernel import given
from tests.store.persistence.rdb_samples import mutations, rdb
from tests.support.costs import counted_calls
from tests.support.examples import examples, scaled

pytestmark = [pytest.mark.isolated, pytest.mark.usefixtures("each_build")]

SETTINGS = Settings()
CONSTANT_BYTES = 64 << 10
FACTOR = 10
UNPACKED_FACTOR = {"Python": 10, "C": 1}  # The Python build has objects for the elements of small collections.
KEY_BYTES = 150  # The memory of a small key: an object, a place in a dict that has just grown, and a packed value.
READ_BEFOREHAND = damaged_values  # Import this module now, because its code must not count as memory of the input.
MEMBER_BYTES = (
    230  # The memory of a tiny member in the reference: two objects, and a place in a dict that has just grown.
)
CONSTANT_CALLS = 2000
CALLS_PER_BYTE = 10

NODE = stream_node((5, 1), [b"f"], [((5, 1), [(b"f", b"1")], False), ((6, 0), [(b"other", b"3" * 50)], False)])
TEXT = b"text of some length, " * 30
BODIES = {
    RdbType.STRING: stored(TEXT),
    RdbType.LIST: b"\x03" + stored(b"a") + stored(TEXT) + stored(b"b"),
    RdbType.LIST_QUICKLIST: b"\x02" + stored(compact_samples.ziplist([TEXT, 5])) * 2,
    RdbType.LIST_QUICKLIST_2: b"\x02\x02" + stored(encode_listpack([TEXT, b"5"])) + b"\x01" + stored(TEXT),
    RdbType.SET: b"\x02" + stored(b"a") + stored(TEXT),
    RdbType.SET_INTSET: stored(intset_of(range(-70_000, 70_000, 999))),
    RdbType.SET_LISTPACK: stored(encode_listpack([TEXT, b"5"])),
    RdbType.HASH: b"\x01" + stored(b"a") + stored(TEXT),
    RdbType.HASH_ZIPMAP: stored(compact_samples.zipmap([(b"a", TEXT), (b"b", b"c")], 2)),
    RdbType.HASH_LISTPACK: stored(encode_listpack([b"a", TEXT, b"b", b"5"])),
    RdbType.ZSET_2: b"\x01" + stored(TEXT) + bytes(8),
    RdbType.ZSET_LISTPACK: stored(encode_listpack([TEXT, b"1.5", b"b", b"7"])),
    RdbType.STREAM_LISTPACKS_2: stream([NODE], 2, 6, 0, 5, 1, 0, 0, 2),
}
WHOLE_FILE = rdb(
    b"\xfa\x09redis-ver\x067.0.15\xf5" + stored(b"#!lua name=l\n" + TEXT) + b"\xfe\x01\xfb\x40\x10\x02",
    *(b"\xfc" + bytes(7) + b"\x7f" + bytes((code, 2, 65, code)) + body for code, body in BODIES.items()),
)


def attempt(read: Callable[[], object], size: int) -> bool:
    """Return whether `read` succeeds. Only RdbError is allowed. `size` determines the limits of memory and time."""
    tracemalloc.start()
    try:
        with counted_calls(CONSTANT_CALLS + CALLS_PER_BYTE * size):
            read()
        accepted = True
    except RdbError:
        accepted = False
    finally:
        peak = tracemalloc.get_traced_memory()[1]
        tracemalloc.stop()
    assert peak <= CONSTANT_BYTES + FACTOR * size, f"{peak} bytes for {size}"
    return accepted


def load(data: bytes, keyspace: Keyspace) -> Keyspace:
    """Load a file as a node does, without checking the checksum."""
    parser = RdbParser(KeyspaceSink(keyspace, lambda *_: None, settings=SETTINGS), LoadPolicy(verify_checksum=False))
    parser.feed(data)
    parser.feed_end()
    assert parser.parse() is Progress.DONE
    return keyspace


def payload(body: bytes) -> bytes:
    return body + (10).to_bytes(2, "little") + bytes(8)


def test_the_samples_are_sound() -> None:
    assert len(load(WHOLE_FILE, Keyspace(16)).databases[1]) == len(BODIES)
    for code, body in BODIES.items():
        assert attempt(lambda code=code, body=body: restore(payload(bytes((code,)) + body), check_crc=False), 1000)


@given(data=mutations(WHOLE_FILE))
def test_a_mutated_file(data: bytes) -> None:
    keyspace = Keyspace(16)
    attempt(lambda: load(data, keyspace), len(data))


@given(data=st.data(), code=st.sampled_from(sorted(BODIES)), trusted=st.booleans())
def test_a_mutated_payload(data: st.DataObject, code: RdbType, trusted: bool) -> None:
    body = data.draw(mutations(BODIES[code]))
    attempt(lambda: restore(payload(bytes((code,)) + body), check_crc=False, accepts_damage=trusted), len(body))


claims = st.one_of(
    st.sampled_from([2**14, 2**31, 2**32 - 1, 2**40, 2**63, 2**64 - 1]).map(encode_length),
    st.integers(0, 2**64 - 1).map(encode_length),
    st.sampled_from([b"\xc0", b"\xc1", b"\xc2", b"\xc4", b"\xff\xff\xff\xff", b"\xff\xff"]),
    st.sampled_from([2**20, 2**40]).map(lambda length: b"\xc3\x02" + encode_length(length)),
)


@given(code=st.sampled_from(sorted(BODIES)), claim=claims, choice=st.randoms(use_true_random=False))
def test_a_length_that_claims_too_much(code: RdbType, claim: bytes, choice: random.Random) -> None:
    body = BODIES[code]
    position = choice.randrange(min(40, len(body)))
    data = bytes((code,)) + body[:position] + claim + body[position + choice.choice((0, 1, len(claim))) :]
    attempt(lambda: restore(payload(data), check_crc=False), len(data))


@given(code=st.sampled_from(list(RdbType)), data=st.binary(max_size=300))
def test_random_payloads_of_a_known_type(code: RdbType, data: bytes) -> None:
    attempt(lambda: restore(payload(bytes((code,)) + data), check_crc=False, accepts_damage=True), len(data))


@given(data=st.binary(max_size=400), length=st.integers(0, 2**64))
def test_lzf_unpacks_to_no_more_than_its_bytes_can_say(data: bytes, length: int) -> None:
    attempt(lambda: lzf.decompress(data, length), min(length, lzf.MAX_EXPANSION * len(data)))


@pytest.mark.parametrize("decode", [listpack.decode, ziplist_entries, intset.decode, zipmap_entries])
@settings(max_examples=examples(50))
@hypothesis.given(head=st.binary(max_size=12), filler=st.binary(min_size=1, max_size=3), size=st.integers(0, 30_000))
def test_long_nonsense_for_the_compact_layouts(
    decode: Callable[[bytes], object], head: bytes, filler: bytes, size: int
) -> None:
    data = head + filler * (size // len(filler)) + b"\xff"
    attempt(lambda: decode(data), len(data))


COUNT = scaled(20_000)
NUMBERS = [encode_string(b"%d" % number, compress=False) for number in range(COUNT)]
SMALL = [b"%d" % (1000 + number % 3000) for number in range(COUNT)]
LETTERS = [bytes((97 + number % 26, 97 + number // 26 % 26)) for number in range(20_000)]
WORDS = [bytes((97 + number // 676 % 26, 97 + number // 26 % 26, 97 + number % 26)) for number in range(17_576)]
MEMBERS = WORDS[: scaled(len(WORDS))]
COUPLES = [text for word in MEMBERS for text in (word, b"1")]
BIG = {
    "intset": (RdbType.SET_INTSET, stored(intset_of(range(-COUNT // 2, COUNT // 2)))),
    "list": (RdbType.LIST, encode_length(COUNT) + b"".join(NUMBERS)),
    "list ziplist": (RdbType.LIST_ZIPLIST, stored(compact_samples.ziplist([int(text) for text in SMALL]))),
    **{
        f"list listpack {name}": (RdbType.LIST_QUICKLIST_2, b"\x01\x02" + stored(encode_listpack(texts)))
        for name, texts in (
            ("digits", [b"%d" % (number % 100) for number in range(COUNT)]),
            ("13 bits", SMALL),
            ("16 bits", [b"%d" % (10_000 + number) for number in range(COUNT)]),
            ("letters", LETTERS[:COUNT]),
        )
    },
}


@pytest.mark.parametrize("name", BIG)
@pytest.mark.slow
@pytest.mark.scaled
def test_a_big_list_of_tiny_elements_is_packed_as_it_comes(name: str) -> None:
    code, body = BIG[name]
    data = payload(bytes((code,)) + body)
    restore(data, check_crc=False)  # This creates the shared texts of small integers.
    assert attempt(lambda: restore(data, check_crc=False), len(data))


BIG_TABLES = {
    "set": (RdbType.SET, encode_length(COUNT) + b"".join(NUMBERS)),
    "set words": (RdbType.SET, encode_length(len(MEMBERS)) + b"".join(map(stored, MEMBERS))),
    "set listpack": (RdbType.SET_LISTPACK, stored(encode_listpack(MEMBERS))),
    "hash": (RdbType.HASH, encode_length(COUNT // 2) + b"".join(NUMBERS)),
    "hash of nothing": (RdbType.HASH, encode_length(COUNT) + b"".join(number + b"\0" for number in NUMBERS)),
    "hash listpack": (RdbType.HASH_LISTPACK, stored(encode_listpack(COUPLES))),
    "hash ziplist": (RdbType.HASH_ZIPLIST, stored(compact_samples.ziplist(COUPLES))),
    "hash zipmap": (RdbType.HASH_ZIPMAP, stored(compact_samples.zipmap([(word, b"1") for word in MEMBERS]))),
    "zset": (
        RdbType.ZSET_2,
        encode_length(COUNT) + b"".join(number + struct.pack("<d", place) for place, number in enumerate(NUMBERS)),
    ),
    "zset one score": (
        RdbType.ZSET_2,
        encode_length(len(MEMBERS)) + b"".join(stored(word) + bytes(8) for word in MEMBERS),
    ),
    "zset texts": (RdbType.ZSET, encode_length(len(MEMBERS)) + b"".join(stored(word) + b"\x011" for word in MEMBERS)),
    "zset listpack": (RdbType.ZSET_LISTPACK, stored(encode_listpack(COUPLES))),
}


@pytest.mark.parametrize("name", BIG_TABLES)
@pytest.mark.slow
@pytest.mark.scaled
def test_a_tiny_member_costs_its_place_in_a_table_and_no_more(name: str) -> None:
    code, body = BIG_TABLES[name]
    data = payload(bytes((code,)) + body)
    count = len(restore(data, check_crc=False))
    assert attempt(lambda: restore(data, check_crc=False), max(count * MEMBER_BYTES // FACTOR, len(data)))


def _small(code: int, body: Callable[[int], bytes], count: int = 5000) -> bytes:
    return rdb(*(bytes((code,)) + stored(WORDS[number]) + body(number) for number in range(scaled(count))))


def _packed(*texts: bytes) -> bytes:
    return stored(encode_listpack(texts))


SMALL_COLLECTIONS = {
    "list of one": (RdbType.LIST_QUICKLIST_2, lambda n: b"\x01\x02" + _packed(b"1")),
    "list": (RdbType.LIST_QUICKLIST_2, lambda n: b"\x01\x02" + _packed(*LETTERS[n : n + 5])),
    "old list": (RdbType.LIST_ZIPLIST, lambda n: stored(compact_samples.ziplist([1, n]))),
    "hash of one": (RdbType.HASH_LISTPACK, lambda n: _packed(b"f", b"1")),
    "hashes of the same fields": (RdbType.HASH_LISTPACK, lambda n: _packed(b"f", LETTERS[n], b"g", b"1")),
    "hashes of different fields": (RdbType.HASH_LISTPACK, lambda n: _packed(WORDS[n], b"1", LETTERS[n], b"2")),
    "hash of many": (RdbType.HASH_LISTPACK, lambda n: _packed(*COUPLES[2 * n : 2 * n + 800]), 100),
    "hash one by one": (RdbType.HASH, lambda n: b"\x05" + b"".join(map(stored, WORDS[n : n + 10]))),
    "zset of one": (RdbType.ZSET_LISTPACK, lambda n: _packed(b"m", b"1")),
    "zset": (RdbType.ZSET_LISTPACK, lambda n: _packed(WORDS[n], b"1", LETTERS[n], b"2")),
    "set of three": (RdbType.SET, lambda n: b"\x03" + b"".join(map(stored, LETTERS[n : n + 3]))),
    "set": (RdbType.SET, lambda n: b"\x14" + b"".join(map(stored, WORDS[n : n + 20]))),
    "intset": (RdbType.SET_INTSET, lambda n: stored(intset_of([1, n + 2]))),
    "strings of twelve": (RdbType.STRING, lambda n: stored(b"%012d" % n)),
}


@pytest.mark.parametrize("name", SMALL_COLLECTIONS)
@pytest.mark.slow
@pytest.mark.scaled
def test_small_collections_are_packed(name: str, each_build: str) -> None:
    data = _small(*SMALL_COLLECTIONS[name])
    load(data, Keyspace(1))
    keyspace = Keyspace(1)
    assert attempt(lambda: load(data, keyspace), len(data) * UNPACKED_FACTOR[each_build])


TINY = {
    "empty string": (RdbType.STRING, b"\0"),
    "string of one": (RdbType.STRING, stored(b"x")),
    "string of two": (RdbType.STRING, stored(b"xy")),
    "set of one": (RdbType.SET, b"\x01" + stored(b"x")),
    "set of two": (RdbType.SET, b"\x02" + stored(b"xy") + stored(b"z")),
}


@pytest.mark.parametrize("name", TINY)
@pytest.mark.slow
@pytest.mark.scaled
def test_a_key_costs_two_objects_and_a_place_and_no_more(name: str, each_build: str) -> None:
    """A valid key with a tiny value may be too small for the normal limit."""
    code, body = TINY[name]
    count = 6000
    data = _small(code, lambda _number: body, count)
    keyspace = Keyspace(1)
    allowed = KEY_BYTES * UNPACKED_FACTOR["C" if code == RdbType.STRING else each_build]
    assert attempt(lambda: load(data, keyspace), scaled(count) * allowed // FACTOR)
