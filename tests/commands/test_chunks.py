"""RESTORE with the option CHUNK: the checks of RESTORE apply to each key, and all keys are loaded or none."""

from __future__ import annotations

import struct

import pytest

from cluster.base.native.rdb_strings import encode_string
from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.store.persistence.chunks import CHUNK_BYTES_MAX, chunk_command
from tests.support.every_type import FAR_MS
from tests.support.sessions import HarnessClient, ServerHarness

OK = b"+OK\r\n"
BAD_FORMAT = b"-ERR Bad data format\r\n"


def entry(key: bytes, value: bytes = b"\1v", code: int = 0, expire_ms: int | None = None) -> bytes:
    head = b"" if expire_ms is None else struct.pack("<Bq", 0xFC, expire_ms)
    return b"%b%c%b%b" % (head, code, encode_string(key, compress=False), value)


def chunk(*entries: bytes) -> tuple[bytes, ...]:
    return chunk_command(b"a", b"".join(entries))


def test_chunk_loads_values_and_expiry_times(client: HarnessClient) -> None:
    assert client.ask(*chunk(entry(b"a"), entry(b"set", b"\2\1x\1y", 2, FAR_MS), entry(b"old", expire_ms=0))) == OK
    assert client.pipeline(("GET", "a"), ("SCARD", "set"), ("DBSIZE",)) == b"$1\r\nv\r\n:2\r\n:2\r\n"
    assert client.pipeline(("PEXPIRETIME", "a"), ("PEXPIRETIME", "set")) == b":-1\r\n:%d\r\n" % FAR_MS


def test_chunk_with_replace_overwrites_keys_and_deletes_those_that_it_has_as_expired(client: HarnessClient) -> None:
    client.pipeline(("SET", "a", "before", "EX", 100), ("SET", "b", "before"))
    assert client.ask(*chunk(entry(b"a"), entry(b"b", expire_ms=5)), "REPLACE") == OK
    assert client.pipeline(("GET", "a"), ("TTL", "a"), ("DBSIZE",)) == b"$1\r\nv\r\n:-1\r\n:1\r\n"


@pytest.mark.parametrize(
    ("last", "error"),
    [
        (entry(b"present"), b"-BUSYKEY"),
        (entry(b"a"), b"-BUSYKEY"),
        (entry(b"cut")[:-1], BAD_FORMAT),
        (entry(b"empty", b"\0", 2), BAD_FORMAT),
        (entry(b"member twice", b"\2\1x\1x", 2), BAD_FORMAT),
        (entry(b"module", b"\x81" + bytes(9), 7), BAD_FORMAT),
        (entry(b"expiring fields", b"\1\1f\1v" + bytes(8), 22), BAD_FORMAT),
        (b"\xfe\1" + entry(b"other database"), BAD_FORMAT),
        (entry(b"large", encode_string(bytes(CHUNK_BYTES_MAX), compress=False)), b"-ERR A chunk has at most 65536"),
    ],
    ids=lambda value: repr(value[:16]),
)
def test_chunk_with_one_bad_key_loads_none(client: HarnessClient, last: bytes, error: bytes) -> None:
    client.ask("SET", "present", "before")
    assert client.ask(*chunk(entry(b"a"), last)).startswith(error)
    assert client.pipeline(("GET", "present"), ("DBSIZE",)) == b"$6\r\nbefore\r\n:1\r\n"


def test_chunk_with_a_wrong_checksum_or_option_is_refused(client: HarnessClient) -> None:
    name, key, ttl, payload, option = chunk(entry(b"a"))
    assert b"checksum are wrong" in client.ask(name, key, ttl, payload.replace(b"v", b"w", 1), option)
    assert client.ask(name, key, 1, payload, option) == b"-ERR syntax error\r\n"
    assert client.ask(name, key, ttl, payload, option, "ABSTTL") == b"-ERR syntax error\r\n"


def test_chunk_needs_the_permission_for_each_key(client: HarnessClient) -> None:
    client.pipeline(("ACL", "SETUSER", "app", "on", "nopass", "~a*", "+restore", "+dbsize"), ("AUTH", "app", ""))
    assert client.ask(*chunk(entry(b"a"), entry(b"b"))).startswith(b"-NOPERM")
    assert client.pipeline(chunk(entry(b"a"), entry(b"a2")), ("DBSIZE",)) == OK + b":2\r\n"


def test_chunk_is_refused_above_maxmemory(client: HarnessClient) -> None:
    client.ask("CONFIG", "SET", "maxmemory", 1)
    assert client.ask(*chunk(entry(b"a"))).startswith(b"-OOM")


def test_chunk_is_refused_if_one_slot_is_not_served(bench: ServerHarness, client: HarnessClient) -> None:
    bench.server.dispatcher.slots.served = bytes(slot != key_slot(b"b") for slot in range(SLOT_COUNT))
    assert client.ask(*chunk(entry(b"a"), entry(b"b"))).startswith(b"-CROSSSLOT")
    assert client.ask("DBSIZE") == b":0\r\n"


def test_chunk_is_refused_in_a_transaction_or_script(client: HarnessClient) -> None:
    request = chunk(entry(b"a"), entry(b"undeclared"))
    assert b"takes no chunk" in client.pipeline(("MULTI",), request, ("EXEC",))
    assert b"takes no chunk" in client.ask("EVAL", "return redis.call(unpack(ARGV))", 0, *request)


def test_chunk_causes_the_events_and_invalidations_of_restore(bench: ServerHarness, client: HarnessClient) -> None:
    client.ask("CONFIG", "SET", "notify-keyspace-events", "EAn")
    subscriber, tracker, watcher, blocked = (bench.connect() for _ in range(4))
    subscriber.ask("PSUBSCRIBE", "__keyevent@0__:*")
    tracker.pipeline(("HELLO", 3), ("CLIENT", "TRACKING", "ON"), ("GET", "b"))
    watcher.ask("WATCH", "b")
    blocked.ask("BLPOP", "list", 0)

    assert client.ask(*chunk(entry(b"a"), entry(b"b"), entry(b"list", b"\2\1x\1y", 1))) == OK

    events = subscriber.read()
    assert (events.count(b":new\r\n"), events.count(b":restore\r\n")) == (3, 3)
    assert b"invalidate" in tracker.read() and blocked.read().endswith(b"x\r\n")
    assert watcher.pipeline(("MULTI",), ("EXEC",)) == OK + b"*-1\r\n"


def test_chunk_is_refused_on_a_node_with_a_search_index(client: HarnessClient) -> None:
    assert client.ask("FT.CREATE", "index", "SCHEMA", "f", "TAG") == OK
    assert b"takes no chunk" in client.ask(*chunk(entry(b"a")))
