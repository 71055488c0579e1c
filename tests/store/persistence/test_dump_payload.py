"""Tests of DUMP payloads: the footer, and the texts of errors. There must be no other exceptions."""

from __future__ import annotations

from typing import Any

import pytest
from hypothesis import strategies as st

from cluster.base.errors import RdbError
from cluster.base.native.listpack_entries import encode_listpack
from cluster.base.native.table import PackedValue
from cluster.base.settings import Settings
from cluster.store.persistence.crc64 import crc64
from cluster.store.persistence.dump_payload import COMPRESS_MAX_BYTES, dump, restore
from cluster.store.persistence.rdb_format import RdbType
from tests.store.persistence.kernel import given
from tests.store.persistence.rdb_samples import every_kind_loadable, mutations, string_values

pytestmark = pytest.mark.usefixtures("each_build")

WRONG = "DUMP payload version or checksum are wrong"
BAD = "Bad data format"


def sealed(body: bytes, version: int = 10) -> bytes:
    body += version.to_bytes(2, "little")
    return body + crc64(body).to_bytes(8, "little")


@given(string_values, st.booleans())
def test_round_trip(value: Any, compress: bool) -> None:
    expected = b"%d" % value if isinstance(value, int) else bytes(value)
    assert restore(dump(value, Settings(rdbcompression=compress))) == expected


def test_the_bytes_are_those_of_redis() -> None:
    """The expected bytes are from redis-server 7.0.15: SET k 10, then DUMP k."""
    assert dump(b"10").hex() == "00c00a0a006e9f57450eae63bb"
    assert dump(10) == dump(b"10")


@pytest.mark.parametrize("code", [RdbType.ZSET_LISTPACK, RdbType.ZSET_ZIPLIST])
def test_a_score_of_minus_zero_stays_what_it_is(code: RdbType) -> None:
    """Redis 6 wrote it into small sorted sets. Redis 7 replaces it by 0 when a command adds it, not when it loads."""
    text = b"-0"
    entries = {
        RdbType.ZSET_LISTPACK: encode_listpack([b"a", text]),
        RdbType.ZSET_ZIPLIST: bytes.fromhex("12000000 0d000000 0200 00 01 61 03 02 2d30 ff"),
    }[code]
    value = restore(sealed(bytes((code, len(entries))) + entries))
    assert b"%g" % value.scores[b"a"] == text
    assert dump(value).hex() == "110e0e0000000200816102822d3003ff0a00eaea9665fa3dd099"  # From redis-server 7.0.15.
    value.put(b"b", -0.0, Settings())
    assert b"%g" % value.scores[b"b"] == b"0"


def test_long_strings_are_not_compressed() -> None:
    assert len(dump(b"x" * COMPRESS_MAX_BYTES)) < 100
    longer = b"x" * (COMPRESS_MAX_BYTES + 1)
    assert len(dump(longer)) > len(longer)


@pytest.mark.parametrize("version", [0, 6, 10, 11])
def test_versions_up_to_the_readable_one_are_taken(version: int) -> None:
    assert restore(sealed(b"\x00\x01a", version)) == b"a"


@pytest.mark.parametrize(
    ("payload", "message"),
    [
        (b"", WRONG),
        (b"123456789", WRONG),
        (sealed(b"\x00\x01a", 1000), WRONG),
        (sealed(b"\x00\x01a")[:-1] + b"\x00", WRONG),
        (sealed(b""), BAD),
        (sealed(b"\x00"), BAD),
        (sealed(b"\x00\x05a"), BAD),
        (sealed(b"\x63\x01a"), BAD),
        (sealed(b"\xff"), BAD),
        (sealed(b"\x01\x00"), BAD),  # an empty list
        (sealed(b"\x07\x00"), BAD),  # a module's value
    ],
)
def test_refusals(payload: bytes, message: str) -> None:
    with every_kind_loadable(), pytest.raises(RdbError) as caught:
        restore(payload)
    assert str(caught.value) == message


def test_the_checksum_can_be_left_out() -> None:
    payload = sealed(b"\x00\x01a")[:-8] + bytes(8)
    assert restore(payload, check_crc=False) == b"a"


@given(st.data(), string_values)
def test_mutated_payloads_are_refused_or_mean_something(data: st.DataObject, value: Any) -> None:
    body = data.draw(mutations(dump(value)[:-10]))
    with every_kind_loadable():
        try:
            restore(sealed(body))
        except RdbError as error:
            assert str(error) == BAD


@given(st.binary(max_size=100))
def test_random_bytes_are_refused(data: bytes) -> None:
    with pytest.raises(RdbError, match=WRONG):
        restore(data)


def _outcome(body: bytes, *, may_pack: bool) -> bytes | str:
    try:
        return dump(restore(sealed(body), may_pack=may_pack))
    except RdbError as refusal:
        return str(refusal)


@pytest.mark.parametrize("head", [b"\x10", b"\x11", b"\x12\x01\x02", b"\x14"])
def test_a_small_collection_stays_packed_and_means_the_same(head: bytes, each_build: str) -> None:
    """The heads are those of a hash, a sorted set, a list and a set in a listpack."""
    blob = encode_listpack([b"a", b"1", b"b", b"2"])
    body = head + bytes((len(blob),)) + blob
    assert (type(restore(sealed(body), may_pack=True)) is PackedValue) == (each_build == "C")
    flipped = [body[:place] + bytes((body[place] ^ 3,)) + body[place + 1 :] for place in range(len(body))]
    for variant in (body, body[:-1], body + b"\0", *flipped):
        assert _outcome(variant, may_pack=True) == _outcome(variant, may_pack=False)


@pytest.mark.parametrize(
    ("version", "ending"), [(14, ": Hashslot does not support the module type 'ReJSON-RL' in encoding 9"), (10, "")]
)
def test_the_type_of_a_module_is_named_in_a_payload_of_redis_8(version: int, ending: str) -> None:
    with pytest.raises(RdbError) as refusal:
        restore(sealed(b"\x07\x81" + bytes.fromhex("45e25238df912c09") + b"\x05\x02{}\x00", version))
    assert str(refusal.value) == BAD + ending
