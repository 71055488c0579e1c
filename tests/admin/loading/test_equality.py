"""Whether two values are equal for clients. The values are what servers with different settings reply to DUMP."""

from __future__ import annotations

import pytest

from cluster.admin.loading.equality import Mismatch, is_same_payload, value_mismatch
from cluster.admin.loading.payloads import Entry, entry_of, sealed
from cluster.base.clock import unix_ms
from cluster.base.resp.replies import ReplyReader

FAR = 4_000_000_000_000
STREAM = "XADD {} 1-1 f 1; XADD {} 2-1 f 2; XGROUP CREATE {} g 0; XREADGROUP GROUP g c STREAMS {} >"
LARGE = "CONFIG SET hash-max-listpack-entries 0 zset-max-listpack-entries 0 set-max-intset-entries 0 rdbcompression no"


def value(client, key: str, commands: str) -> Entry:
    for command in commands.replace("{}", key).split("; "):
        assert not client.ask(*command.split()).startswith(b"-"), command
    reader = ReplyReader()
    reader.feed(client.ask("DUMP", key))
    return entry_of(0, key.encode(), reader.gets(), None)


@pytest.mark.parametrize(
    ("first", "second"),
    [
        ("SET {} " + "ab" * 50, f"{LARGE}; SET {{}} " + "ab" * 50),
        ("HSET {} a 1 b 2", f"{LARGE}; HSET {{}} b 2 a 1"),
        ("SADD {} 1 2 3", f"{LARGE}; SADD {{}} 3 2 1"),
        ("ZADD {} 0.1 a 2 b", f"{LARGE}; ZADD {{}} 2 b 0.1 a"),
        ("RPUSH {} 1 2 3", "CONFIG SET list-max-listpack-size 1; RPUSH {} 1 2 3"),
        ("PFADD {} a b c", "CONFIG SET hll-sparse-max-bytes 0; PFADD {} a b c"),
        ("PFADD {} a b c", "PFADD {} a b c; PFCOUNT {}"),
        (STREAM, f"{STREAM}; XCLAIM {{}} g c 0 1-1 TIME 5 RETRYCOUNT 9; XGROUP SETID {{}} g 2-1 ENTRIESREAD 1"),
        (f"HSET {{}} a 1; HPEXPIREAT {{}} {FAR} FIELDS 1 a", f"HSET {{}} a 1; HPEXPIREAT {{}} {FAR + 2000} FIELDS 1 a"),
        ("HSET {} a 1", "HSET {} a 1 b 2; HPEXPIRE {} 1500 FIELDS 1 b"),
    ],
)
def test_values_in_other_encodings_are_equal(client, first: str, second: str) -> None:
    one, other = value(client, "one", first), value(client, "other", second)

    assert one.body != other.body
    assert value_mismatch(one, other, unix_ms()) is value_mismatch(other, one, unix_ms()) is None


@pytest.mark.parametrize(
    ("first", "second", "expected"),
    [
        ("SET {} 1", "SET {} 01", Mismatch.VALUE),
        ("SET {} HYLL", "SET {} HYLLx", Mismatch.VALUE),
        ("SADD {} 1", "RPUSH {} 1", Mismatch.TYPE),
        ("RPUSH {} 1 2", "RPUSH {} 2 1", Mismatch.VALUE),
        ("SADD {} a b", "SADD {} a c", Mismatch.VALUE),
        ("ZADD {} 1 a", "ZADD {} 1.0000000000000002 a", Mismatch.VALUE),
        ("HSET {} a 1", "HSET {} a 2", Mismatch.VALUE),
        ("HSET {} a 1", "HSET {} a 1 b 2; HPEXPIRE {} 9000 FIELDS 1 b", Mismatch.VALUE),
        ("HSET {} a 1", f"HSET {{}} a 1; HPEXPIREAT {{}} {FAR} FIELDS 1 a", Mismatch.FIELD_TTL),
        ("PFADD {} a b c", "PFADD {} a b d", Mismatch.VALUE),
        (STREAM, f"{STREAM}; XDEL {{}} 1-1", Mismatch.VALUE),
        (STREAM, f"{STREAM}; XSETID {{}} 3-0", Mismatch.VALUE),
        (STREAM, f"{STREAM}; XACK {{}} g 1-1", Mismatch.GROUPS),
        (STREAM, f"{STREAM}; XCLAIM {{}} g d 0 1-1", Mismatch.GROUPS),
        (STREAM, f"{STREAM}; XGROUP SETID {{}} g 1-1", Mismatch.GROUPS),
        (STREAM, f"{STREAM}; XGROUP CREATE {{}} h 0", Mismatch.GROUPS),
    ],
)
def test_mismatch_says_how_values_differ(client, first: str, second: str, expected: Mismatch) -> None:
    one, other = value(client, "one", first), value(client, "other", second)

    assert value_mismatch(one, other, unix_ms()) is expected
    assert value_mismatch(other, one, unix_ms(), is_replicated=True) is expected
    assert not is_same_payload(sealed(one.body), sealed(other.body))


LONG = "ab" * 30


@pytest.mark.parametrize(
    ("first", "same", "different"),
    [
        (f"SET {{}} {LONG}", f"SET {{}} {LONG}", f"SET {{}} {LONG}c"),
        (f"RPUSH {{}} {LONG} 2", f"RPUSH {{}} {LONG} 2", f"RPUSH {{}} 2 {LONG}"),
        ("HSET {} a 1 b 2", "HSET {} b 2 a 1", "HSET {} a 2 b 1"),
        ("HSET {} a b", "HSET {} a b", "HSET {} b a"),
        ("ZADD {} 0.1 a inf b", "ZADD {} inf b 0.1 a", "ZADD {} 0.10000000000000002 a inf b"),
        ("SADD {} a b 7", "SADD {} 7 b a", "SADD {} a b 07"),
    ],
)
def test_usual_values_are_compared_without_building_them(client, first: str, same: str, different: str) -> None:
    one = sealed(value(client, "one", first).body)
    other = sealed(value(client, "other", f"{LARGE}; {same}").body)

    assert one != other and is_same_payload(one, other) and is_same_payload(other, one)
    assert not is_same_payload(one, sealed(value(client, "third", different).body))


def test_consumer_without_pending_entries_counts_except_on_a_replica(client) -> None:
    one, other = value(client, "one", STREAM), value(client, "other", f"{STREAM}; XGROUP CREATECONSUMER {{}} g idle")

    assert value_mismatch(one, other, 0) is Mismatch.GROUPS
    assert value_mismatch(one, other, 0, is_replicated=True) is None


def test_unknown_type_is_equal_only_with_equal_bytes() -> None:
    one, other = (Entry(0, b"k", b"\x1c" + text, 14, None, 2) for text in (b"a", b"b"))

    assert value_mismatch(one, one, 0) is None
    assert value_mismatch(one, other, 0) is Mismatch.OPAQUE
