"""Writes whose effects once failed on a replica or gave it another state. The replay invariant checks each server."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import pytest

from cluster.store.persistence.aof_base_writer import write_commands
from cluster.store.persistence.snapshot import SnapshotOptions
from tests.support.fake_clock import FakeClock
from tests.support.replay import LaggingReplica, Recording, complete_state
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import encode
from tests.write_failures.nodes import requests_of, state_after_restart

_MAX: Final = 2**63 - 1
_STREAM: Final = "XADD s 1-1 f 1; XADD s 2-1 f 2; XADD s 3-1 f 3; XGROUP CREATE s g 0"
_READ: Final = "XREADGROUP GROUP g c COUNT 1 STREAMS s >"
_CASES: Final = {
    "entries-read overflows": f"XGROUP SETID s g 1-1 ENTRIESREAD {_MAX}; {_READ}",
    "entries-added overflows": f"XSETID s 3-1 ENTRIESADDED {_MAX}; XADD s 4-1 f 4; XREADGROUP GROUP g c STREAMS s >",
    "a delivery count overflows": f"{_READ}; XCLAIM s g c 0 1-1 RETRYCOUNT {_MAX}; XCLAIM s g d 0 1-1",
    "a failed BITFIELD extends its string": "SET k x; BITFIELD k OVERFLOW FAIL INCRBY u8 80 -1",
    "a history read": f"{_READ}; XREADGROUP GROUP g c STREAMS s 0",
}


def stream_of(script: str) -> bytes:
    return b"".join(encode(*request) for request in requests_of(script))


@pytest.mark.parametrize("name", _CASES)
def test_a_replica_and_a_rewritten_aof_have_the_same_state(bench: ServerHarness, tmp_path: Path, name: str) -> None:
    recording = Recording(bench)
    assert b"\n-" not in bench.connect().send(stream_of(f"{_STREAM}; {_CASES[name]}"))

    recording.check()
    rewritten = bytearray()
    write_commands(bench.server.keyspace, rewritten.extend, SnapshotOptions())
    assert state_after_restart(tmp_path, rewritten) == complete_state(bench.server)


def test_an_aof_with_the_overflowed_counters_of_0_5_loads(tmp_path: Path) -> None:
    script = (
        f"{_STREAM}; XSETID s 3-1 ENTRIESADDED {_MAX + 1}; XGROUP SETID s g 2-1 ENTRIESREAD {-_MAX - 1}; "
        f"XCLAIM s g c 0 1-1 TIME 5 RETRYCOUNT {_MAX + 1} FORCE JUSTID"
    )
    state = state_after_restart(tmp_path, stream_of(script))

    assert state[0, b"s", "entries_added"] == _MAX
    assert state[0, b"s", "group", b"g"] == (2 << 64 | 1, -1)
    assert state[0, b"s", "pending", b"g", 1 << 64 | 1] == (b"c", 5, _MAX)


def test_equal_weights_store_the_same_list_whatever_the_order_of_the_set(client: HarnessClient) -> None:
    names = [f"m{number}" for number in range(20)]
    for key, members in (("forward", names), ("backward", names[::-1])):
        client.pipeline(("SADD", key, *members), ("SORT", key, "BY", "none*", "ALPHA", "STORE", "list"))

        assert client.ask("LRANGE", "list", 0, -1) == encode(*sorted(names))


@pytest.mark.parametrize("bench_settings", [{"zset_max_listpack_entries": 0}])
@pytest.mark.parametrize("write", ["ZREMRANGEBYLEX z - [b", "ZRANGESTORE stored z - [b BYLEX"])
def test_bylex_with_different_scores_has_one_result_in_both_encodings(client: HarnessClient, write: str) -> None:
    """The replica of the invariant has a listpack."""
    assert b"-" not in client.send(stream_of(f"ZADD z 1 b 2 a 3 y 4 x; {write}"))


def test_pfadd_changes_nothing_if_a_later_element_finds_the_value_corrupt(client: HarnessClient) -> None:
    half = b"HYLL\1" + bytes(11) + b"\x5f\xff"  # One run of 8,192 empty registers, where 16,384 are due.
    replies = set()
    for first in range(8):
        client.ask("SET", "k", half)
        if (reply := client.ask("PFADD", "k", *range(first, 20))).startswith(b"-"):
            assert client.ask("GET", "k") == encode(half)[4:]
        replies.add(reply[:11])

    assert replies == {b"-INVALIDOBJ"}


def test_a_client_cannot_set_an_overflowed_counter(client: HarnessClient) -> None:
    client.send(stream_of(_STREAM))

    assert client.ask("XGROUP", "SETID", "s", "g", 0, "ENTRIESREAD", -2).startswith(b"-ERR value for ENTRIESREAD")
    assert client.ask("XSETID", "s", "3-1", "ENTRIESADDED", _MAX + 1).startswith(b"-ERR value is not an integer")


def test_a_replica_with_a_slow_clock_keeps_the_delivery_time(still_time: FakeClock) -> None:
    future_ms = still_time.unix_ms + 10**9
    with LaggingReplica() as replica:
        replica.apply(stream_of(f"{_STREAM}; XCLAIM s g c 0 1-1 TIME {future_ms} FORCE JUSTID"))

        assert complete_state(replica.server)[0, b"s", "pending", b"g", 1 << 64 | 1] == (b"c", future_ms, 1)


@pytest.mark.parametrize(
    "effect", ["XGROUP SETID s g x", "XGROUP SETID s g 1-1", "XGROUP CREATECONSUMER s g c", "PEXPIRE s 100"]
)
@pytest.mark.usefixtures("without_replay")
def test_the_invariant_notices_a_wrong_effect(bench: ServerHarness, effect: str) -> None:
    recording = Recording(bench)
    bench.connect().send(stream_of(f"{_STREAM}; PEXPIRE s 100"))
    bench.server.event_loop.replicate([(0, effect.encode().split())])

    with pytest.raises(AssertionError, match="A replica of this server would differ"):
        recording.check()
