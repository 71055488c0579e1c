"""Tests that the tables which clients fill grow in blocks, and behave the same after that."""

import pytest

from cluster.base import clock
from cluster.slots.hashing import key_slot
from cluster.store.keyspace import block_dict
from cluster.store.keyspace.block_dict import BlockDict
from cluster.store.keyspace.reclaim import RECLAIMER
from cluster.store.sessions.channels import ChannelKind
from tests.support.sessions import ServerHarness

NAMES = [b"{a}%d" % number for number in range(40)]


@pytest.fixture
def bench(monkeypatch):
    monkeypatch.setattr(block_dict, "BLOCK_ENTRIES", 4)
    monkeypatch.setattr("cluster.store.sessions.tracking._FIRST_SPLIT", 12)
    with ServerHarness() as harness:
        yield harness


def has_blocks(*tables):
    return all(isinstance(table, BlockDict) and len(table.blocks) > 1 for table in tables)


@pytest.mark.parametrize(
    ("channel_kind", "subscribe", "publish"),
    [
        (ChannelKind.CHANNEL, "SUBSCRIBE", "PUBLISH"),
        (ChannelKind.PATTERN, "PSUBSCRIBE", "PUBLISH"),
        (ChannelKind.SHARD, "SSUBSCRIBE", "SPUBLISH"),
    ],
)
def test_subscriptions(bench, channel_kind, subscribe, publish):
    listener, other, channels = bench.connect(), bench.connect(), bench.server.channels
    listener.ask(subscribe, *NAMES)
    held = listener.session.subscriptions.names[channel_kind]
    assert has_blocks(channels.subscribers[channel_kind])
    assert list(held) == NAMES if channel_kind is ChannelKind.PATTERN else has_blocks(held)
    assert channel_kind is not ChannelKind.SHARD or has_blocks(channels._slots[key_slot(b"a")])
    assert channel_kind is not ChannelKind.PATTERN or has_blocks(channels._texts)
    assert {other.ask(publish, name, "x") for name in NAMES} == {b":1\r\n"}
    listener.ask("RESET")
    assert {other.ask(publish, name, "x") for name in NAMES} == {b":0\r\n"}
    assert not channels.subscribers[channel_kind] and not channels._slots and not channels.has_subscribers()


@pytest.mark.parametrize("change", [("SET", NAMES[-1], "y"), ("FLUSHALL",)])
def test_watched_keys(bench, change):
    client, other = bench.connect(), bench.connect()
    other.ask("SET", NAMES[-1], "x")
    client.ask("WATCH", *NAMES)
    assert has_blocks(bench.server.watches._watches[0])
    other.ask(*change)
    assert client.pipeline(("MULTI",), ("EXEC",)) == b"+OK\r\n*-1\r\n"
    assert bench.server.watches.key_count == 0


def test_tracked_keys(bench):
    reader, tracking = bench.connect(), bench.server.tracking
    reader.ask("HELLO", 3)
    reader.ask("CLIENT", "TRACKING", "ON")
    reader.ask("MGET", *NAMES[:12])
    assert not has_blocks(tracking.keys)
    reader.ask("MGET", *NAMES)
    assert has_blocks(tracking.keys)
    bench.connect().ask("SET", NAMES[0], "x")
    assert NAMES[0] in reader.read()
    bench.server.settings.tracking_table_max_keys = 1
    assert reader.ask("PING").count(b"invalidate") == len(NAMES) - 2
    assert len(tracking.keys) == tracking.item_count == 1


def test_broadcast_prefixes(bench):
    listener, other, tracking = bench.connect(), bench.connect(), bench.server.tracking
    listener.ask("HELLO", 3)
    listener.ask("CLIENT", "TRACKING", "ON", "BCAST", *[word for name in NAMES for word in ("PREFIX", name + b":")])
    assert has_blocks(tracking.prefixes)
    other.ask("SET", NAMES[-1] + b":k", "x")
    assert NAMES[-1] + b":k" in listener.read()
    listener.ask("CLIENT", "TRACKING", "OFF")
    assert not tracking.prefixes


def test_awaited_keys(bench):
    reader, other, blocking = bench.connect(), bench.connect(), bench.server.blocking
    other.pipeline(*[("XGROUP", "CREATE", name, "g", 0, "MKSTREAM") for name in NAMES])
    assert reader.ask("XREADGROUP", "GROUP", "g", "c", "BLOCK", 0, "STREAMS", *NAMES, *[">"] * len(NAMES)) == b""
    assert has_blocks(blocking.waiters, blocking._attached, blocking._streams)
    other.ask("XADD", NAMES[-1], "1-1", "f", "v")
    assert NAMES[-1] in reader.read()
    assert not (blocking or blocking.waiters or blocking._attached or blocking._streams)


def test_groups_and_consumers(bench):
    client = bench.connect()
    client.pipeline(*[("XGROUP", "CREATE", "s", name, 0, "MKSTREAM") for name in NAMES])
    client.pipeline(*[("XGROUP", "CREATECONSUMER", "s", NAMES[0], name) for name in NAMES])
    client.ask("COPY", "s", "copy")
    dump = client.ask("DUMP", "s")
    client.ask("RESTORE", "restored", 0, dump.split(b"\r\n", 1)[1][:-2])
    for key in (b"s", b"copy", b"restored"):
        groups = client.session.db.peek(key).groups
        assert has_blocks(groups, groups[NAMES[0]].consumers)
        assert client.ask("DUMP", key) == dump
        assert client.ask("XGROUP", "DESTROY", key, NAMES[0]) == b":1\r\n"


def test_the_memory_of_many_groups_is_counted_one_block_at_a_time(bench):
    client = bench.connect()
    client.pipeline(*[("XGROUP", "CREATE", "s", name, 0, "MKSTREAM") for name in NAMES])
    stream = client.session.db.peek(b"s")
    before = stream.memory_bytes(0)
    stream.groups[NAMES[0]].add_consumer(b"c", 0)
    sizes = [stream.memory_bytes(len(NAMES)) for _ in stream.groups.blocks]
    assert set(sizes[:-1]) == {before}
    assert before < sizes[-1] == stream.memory_bytes(0)


def test_cached_scripts(bench):
    client, scripting = bench.connect(), bench.server.scripting
    for number in range(len(NAMES)):
        client.ask("EVAL", f"return {number}", 0)
    assert has_blocks(scripting.cache, scripting._scripts, scripting._evictable._links)
    assert client.ask("EVAL", "return 0", 0) == b":0\r\n"
    scripting.evict_script()
    assert (b"return 0" in scripting._scripts, b"return 1" in scripting._scripts) == (True, False)
    blocks = scripting.cache.blocks + scripting._scripts.blocks
    client.ask("SCRIPT", "FLUSH")
    assert not any(blocks) and not scripting.cache


def test_an_asynchronous_flush_frees_many_scripts_in_steps(bench):
    client, scripting = bench.connect(), bench.server.scripting
    client.pipeline(*[("SCRIPT", "LOAD", b"return '%b'" % (name * 5000)) for name in NAMES])
    scripts_bytes = 5000 * len(b"".join(NAMES))
    assert client.ask("SCRIPT", "FLUSH", "ASYNC") == b"+OK\r\n"
    assert not scripting.cache and scripting.eval_bytes() > scripts_bytes
    assert client.ask("EVAL", "return 1", 0) == b":1\r\n"
    RECLAIMER.drain(10**9)
    for _ in range(100):
        bench.server.timers.run_due(clock.monotonic_ms() + 1)
    assert not scripting._cycles_left and scripting.eval_bytes() < scripts_bytes / 4
