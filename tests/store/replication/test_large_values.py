"""A large value is copied as seldom as possible on its way to the replicas, because each copy stalls the node."""

from __future__ import annotations

import tracemalloc

import pytest

from cluster.store.replication.stream import StreamParser
from cluster.store.replication.unit_encoding import LARGE_BYTES, encode_select, encode_unit, joined_unless_large
from tests.store.replication.fakes import World, command
from tests.support.wire import encode

VALUE = bytes(4 * LARGE_BYTES)


def test_the_encoding_makes_one_copy() -> None:
    tracemalloc.start()
    try:
        data = encode_unit([(3, [b"SET", b"key", VALUE, b"PXAT", b"5"])], 0)
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert data == encode_select(3) + encode("SET", "key", VALUE, "PXAT", 5)
    assert peak_bytes < 1.5 * len(VALUE)


@pytest.mark.ci
@pytest.mark.parametrize("is_pipeline", [False, True])
def test_a_master_without_replicas_copies_only_what_its_backlog_keeps(is_pipeline: bool) -> None:
    world, value = World(), bytes(range(256)) * (LARGE_BYTES // 16)
    feed = world.replication.feed
    feed.create_backlog()
    tracemalloc.start()
    try:
        writes = [(3, [b"SET", b"key", value]), (3, [b"DEL", b"other"])]
        if is_pipeline:
            feed.feed_requests(writes)
        else:
            for write in writes:
                feed.feed([write])
        feed.settle()
        peak_bytes = tracemalloc.get_traced_memory()[1]
    finally:
        tracemalloc.stop()
    assert feed.backlog is not None and peak_bytes < len(value) / 2
    stream = encode_select(3) + encode("SET", "key", value) + encode("DEL", "other")
    assert (
        feed.backlog.read(feed.backlog.first_byte_offset, len(stream)) == stream[feed.backlog.first_byte_offset - 1 :]
    )


def test_a_part_of_a_value_is_no_ping() -> None:
    replication = World().replication
    replication.state.required_replid = replication.state.replid  # A durable shard counts pings.
    replication.feed.create_backlog()
    replication.feed.proxy(command(b"PING"), is_whole=False)
    state = replication.state
    assert state.resume_points.last_write(state.replid, state.master_repl_offset).offset == state.master_repl_offset


def test_only_small_pieces_are_joined() -> None:
    pieces = joined_unless_large([b"a", b"b", VALUE, b"c", b"d"])
    assert pieces == [b"ab", VALUE, b"cd"]
    assert pieces[1] is VALUE


def test_the_parser_tells_how_much_of_a_value_is_missing() -> None:
    parser, data = StreamParser(), encode("SET", "key", VALUE)
    for end in (100, 200):
        parser.feed(data[end - 100 : end])
        assert parser.take() is None
        assert parser.missing_bytes() == len(data) - end
    parser.feed(data[200:])
    assert (parser.take(), b"".join(parser.release()), parser.missing_bytes()) == ([b"SET", b"key", VALUE], data, 0)


def test_the_end_of_a_received_value_copies_nothing() -> None:
    parser, data = StreamParser(), encode("SET", "key", VALUE, "PXAT", 5)
    for start in range(0, len(data), 100_000):
        assert parser.take() is None
        parser.feed(data[start : start + 100_000])
    argv, pieces = parser.take(), parser.release()
    assert argv is not None and pieces[1] is argv[2]
    assert b"".join(pieces) == data


def test_a_long_transaction_is_not_copied_with_each_read() -> None:
    parser, data = StreamParser(), encode("SET", "key", bytes(10_000))
    for _ in range(100):
        parser.feed(data)
        assert parser.take() is not None
    assert len(parser._buffer) == len(data)
    assert parser.release() == [100 * data]
