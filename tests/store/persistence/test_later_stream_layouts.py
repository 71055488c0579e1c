"""The stream layouts of Redis 8.6 and 8.8, and how their additions fit into that of Redis 7.0."""

from __future__ import annotations

import struct

import pytest

from cluster.base.errors import RdbError
from cluster.store.keyspace.consumer_groups import RELEASED
from cluster.store.keyspace.producers import PRODUCERS_GROUP, Producers, short_producer
from cluster.store.keyspace.stream_ids import make_id
from cluster.store.keyspace.streams import StreamValue
from cluster.store.persistence import stream_layout
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import RdbType
from tests.store.persistence.rdb_samples import read_decoded

NO_ENTRIES = bytes(9)
NO_PRODUCERS = b"@d@d\x00\x00\x00"
FIRST, SECOND = struct.pack(">QQ", 1, 1), struct.pack(">QQ", 2, 1)
ONE_GROUP = b"\x01\x01g\x02\x01\x02\x02" + FIRST + bytes(8) + b"\x07" + SECOND + bytes(8) + b"\x01" + b"\x00"
"""A group with two pending entries and no consumer."""


def read(code: int, data: bytes) -> StreamValue:
    """Read a stream, write it, and read it again."""
    cursor = Cursor(data)
    stream = read_decoded(code, cursor)
    assert (cursor.position, cursor.repairs) == (len(data), None)
    written_code, pieces = stream_layout.stream_layout(stream, 0)
    assert written_code == RdbType.STREAM_LISTPACKS_2
    return stream_layout.read_stream(2, Cursor(b"".join(pieces)))


@pytest.mark.parametrize(("code", "released"), [(26, b""), (27, b"\x00")])
def test_an_ordinary_stream_gains_nothing(code: int, released: bytes) -> None:
    stream = read(code, NO_ENTRIES + b"\x01\x01g\x00\x00\x00\x00\x00" + released + NO_PRODUCERS)
    assert {name: group.consumers for name, group in stream.groups.items()} == {b"g": {}}


def test_released_entries_keep_their_order_and_counts() -> None:
    group = read(27, NO_ENTRIES + ONE_GROUP + b"\x02" + SECOND + FIRST + NO_PRODUCERS).groups[b"g"]
    pending = [(each.owner, each.delivered_ms, each.delivery_count) for each in group.pending.ascending()]
    assert pending == [(RELEASED, 1, 7), (RELEASED, 0, 1)]


@pytest.mark.parametrize("code", [26, 27])
def test_producers_keep_their_records_and_limits(code: int) -> None:
    producers = b"\x32\x07\x02" + b"\x02p1\x01\x01i\x05\x00" + b"\x01p\x01\x021i\x06\x01" + b"\x03\x01"
    index = Producers(read(code, NO_ENTRIES + b"\x00" + producers).groups[PRODUCERS_GROUP])
    records = [index.find(b"p1", b"i"), index.find(b"p", b"1i"), index.find(b"p", b"i")]
    assert [record and record.entry_id for record in records] == [make_id(5, 0), make_id(6, 1), None]
    assert index.limits == (50, 7)


def test_an_entry_that_is_released_twice_is_damage() -> None:
    with pytest.raises(RdbError, match="Released stream entry"):
        read(27, NO_ENTRIES + ONE_GROUP + b"\x02" + FIRST + FIRST + NO_PRODUCERS)


def test_records_do_not_repeat_a_long_name_of_their_producer() -> None:
    name = b"p" * 0x3000
    records = b"".join(b"\x01%c\x05%c" % (number, number) for number in range(60))
    producers = b"@d@d\x01\x70\x00" + name + b"\x3c" + records + b"\x00\x00"
    group = read(27, NO_ENTRIES + b"\x00" + producers).groups[PRODUCERS_GROUP]
    assert sum(map(len, group.consumers)) < len(name)
    assert Producers(group).find(short_producer(name), b"\x07") is not None


def test_records_do_not_replace_a_clients_group_with_their_name() -> None:
    group = b"\x01\x12" + PRODUCERS_GROUP + b"\x05\x00\x00\x00\x00\x00"
    stream = read(27, NO_ENTRIES + group + b"@d@d\x01\x01p\x01\x01i\x05\x00\x00\x00")
    assert stream.groups[PRODUCERS_GROUP].last_id == make_id(5, 0)
