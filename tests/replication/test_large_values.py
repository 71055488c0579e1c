"""A large value is copied as seldom as possible on its way to the replicas, because each copy stalls the node."""

from __future__ import annotations

import tracemalloc

from cluster.replication.stream import StreamParser
from cluster.replication.unit_encoding import LARGE_BYTES, encode_select, encode_unit, joined_unless_large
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
    assert (parser.take(), parser.release(), parser.missing_bytes()) == ([b"SET", b"key", VALUE], data, 0)
