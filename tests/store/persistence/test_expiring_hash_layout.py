"""Tests of reading hashes with expiring fields. tests/interop/test_newer_data.py has those of the real servers."""

from __future__ import annotations

import io
import struct

import pytest

from cluster.base.compat.families import Family
from cluster.base.errors import RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.rdb_strings import encode_string
from cluster.base.settings import Settings
from cluster.store.keyspace.expiring_hashes import LATEST_MS, ExpiringHash
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.members import SMALL_MEMBERS
from cluster.store.persistence.dump_payload import dump, restore
from cluster.store.persistence.expiring_hash_layout import have_all_fields_expired
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.persistence.rdb_reader import Progress

time = struct.Struct("<q").pack


def compact(*entries: bytes) -> bytes:
    return b"\x19" + time(5) + encode_string(encode_listpack(entries), compress=False)


def payload(body: bytes, version: int) -> bytes:
    return body + bytes((version, 0)) + bytes(8)


SOUND = [
    (b"\x16\2\1a\1x" + time(5) + b"\1b\1y" + time(-1), 80),
    (b"\x18" + time(5) + b"\2\1\1a\1x\0\1b\1y", 12),
    (compact(b"a", b"x", b"5", b"b", b"y", b"0"), 12),
]


@pytest.mark.slow
@pytest.mark.parametrize(("body", "version"), SOUND)
def test_a_changed_byte_gives_an_error_or_a_value_that_can_be_saved(body: bytes, version: int) -> None:
    value = restore(payload(body, version), check_crc=False)
    assert (value.fields, value.times) == ({b"a": b"x", b"b": b"y"}, {b"a": 5})
    for place in range(1, len(body)):
        for byte in (0, 1, 3, 0x3F, 0x61, 0x7F, 0x80, 0x81, 0xC0, 0xC3, 0xF4, 0xFF):
            damaged = payload(body[:place] + bytes((byte,)) + body[place + 1 :], version)
            try:
                value = restore(damaged, check_crc=False, accepts_damage=True)
            except RdbError:
                continue
            for family in Family:
                assert restore(dump(value, family=family)).fields == value.fields


@pytest.mark.parametrize(
    ("body", "version"),
    [
        *((body[:-1], version) for body, version in SOUND),
        *((body, 12 if version == 80 else 80) for body, version in SOUND),
        (b"\x16\0", 80),
        (b"\x16\x81" + b"\xff" * 8, 80),
        (b"\x16\1\1a\1x" + time(-2), 80),
        (b"\x16\2" + (b"\1a\1x" + time(5)) * 2, 80),
        (b"\x18" + time(2**48) + b"\1\1\1a\1x", 12),
        (compact(), 12),
        (compact(b"a", b"x"), 12),
        (compact(b"a", b"x", b"soon"), 12),
        (compact(b"a", b"x", b"-1"), 12),
    ],
)
def test_refusals(body: bytes, version: int) -> None:
    with pytest.raises(RdbError, match="Bad data format"):
        restore(payload(body, version), check_crc=False, accepts_damage=True)


@pytest.mark.parametrize(("given_ms", "stored_ms"), [(0, 1), (2**63 - 1, LATEST_MS)])
def test_the_times_of_valkey_fit_into_the_format_of_redis(given_ms: int, stored_ms: int) -> None:
    value = restore(payload(b"\x16\1\1a\1x" + time(given_ms), 80), check_crc=False)
    assert restore(dump(value, family=Family.REDIS)).expire_at(b"a") == stored_ms


def file_of(version: int, entries: bytes) -> bytes:
    return (b"VALKEY080" if version == 80 else b"REDIS0012") + b"\xfe\0" + entries + b"\xff" + bytes(8)


def entry(key: bytes, body: bytes) -> bytes:
    return body[:1] + encode_string(key, compress=False) + body[1:]


@pytest.mark.parametrize(("body", "version"), SOUND)
def test_run_of_expiring_hashes_keeps_each_keys_own_expiry_time(body: bytes, version: int) -> None:
    hashes = [entry(b"%c" % name, body) for name in b"abcde"]
    file = file_of(version, b"".join([*hashes[:2], b"\xfc" + time(7), *hashes[2:4], b"\0\1s\1v", hashes[4]]))

    found = [one for portion in EntryParser(len(file)).portions(io.BytesIO(file)) for one in portion]

    assert [(one.key, one.body, one.expire_ms, one.size, one.members) for one in found if one.key != b"s"] == [
        (key, body, 7 if key == b"c" else None, 4, 2) for key in (b"a", b"b", b"c", b"d", b"e")
    ]


def test_run_of_expiring_hashes_is_read_wherever_the_file_is_split() -> None:
    file = file_of(80, entry(b"a", SOUND[0][0]) * 3)
    for place in range(1, len(file)):
        parser = EntryParser(len(file))
        parser.feed(file[:place])
        assert parser.parse(10) is Progress.NEED_DATA
        assert sum(map(len, parser.portions(io.BytesIO(file[place:])))) == 3


def test_damaged_key_in_a_run_of_expiring_hashes_is_named() -> None:
    file = file_of(80, entry(b"a", SOUND[0][0]) * 2 + entry(b"bad", b"\x16\1\1a\1x" + time(-2)))
    with pytest.raises(RdbError, match=r"key 'bad'.*invalid expireAt"):
        list(EntryParser(len(file)).portions(io.BytesIO(file)))


@pytest.mark.parametrize(
    ("times", "has_expired"), [((5, 9), True), ((5, 10), False), ((10, 5), False), ((5, -1), False), ((-1, 5), False)]
)
def test_hash_has_expired_only_if_each_field_has(times: tuple[int, int], has_expired: bool) -> None:
    body = b"\x16\2\1a\1x" + time(times[0]) + b"\1b\1y" + time(times[1])
    assert have_all_fields_expired(body, 10) == has_expired


@pytest.mark.parametrize("count", [3, 4, SMALL_MEMBERS, SMALL_MEMBERS + 1])
@pytest.mark.parametrize(("most_entries", "longest"), [(3, 64), (512, 2), (512, 3)])
def test_loaded_hash_equals_one_that_is_built_field_by_field(count: int, most_entries: int, longest: int) -> None:
    settings = Settings(hash_max_listpack_entries=most_entries, hash_max_listpack_value=longest)
    rows = [(b"%d" % number, b"v", [None, 0, 7, 7][number % 4]) for number in range(count)]
    loaded, built = ExpiringHash(HashValue()), ExpiringHash(HashValue())
    for field, text, at_ms in rows:
        built.put(field, text, settings)
        if at_ms is not None:
            built.set_expiry(field, at_ms)

    assert loaded.load(iter(rows), settings)

    found = [(v.is_compact, type(v.times), dict(v.fields.items()), dict(v.times.items())) for v in (loaded, built)]
    assert found[0] == found[1]
    assert not ExpiringHash(HashValue()).load(iter([*rows, rows[0]]), settings)
