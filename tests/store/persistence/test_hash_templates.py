"""The compact hashes of Redis 8.10. No such server is packaged, so the tests write the bytes themselves."""

from __future__ import annotations

import io

import pytest

from cluster.admin.loading.payloads import sealed
from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import encode_length, encode_string
from cluster.store.persistence.dump_payload import restore
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.persistence.rdb_reader import Progress, RdbParser
from tests.store.persistence.compact_samples import encode_listpack
from tests.store.persistence.rdb_samples import Collector, parse, parse_error, rdb

FIELDS = {b"7": b"-12", b"name": b"alice" * 40}


def strings(*texts: bytes) -> bytes:
    return b"".join(encode_string(text, compress=True) for text in texts)


def packed(*texts: bytes) -> bytes:
    return strings(encode_listpack(list(texts)))


TEMPLATE = b"\xf2" + encode_length(300) + b"\x02" + strings(*FIELDS)
REFERRING = {
    "listpack": b"\x1e" + packed(b"300", *FIELDS.values()),
    "strings": b"\x20" + encode_length(300) + strings(*FIELDS.values()),
}
SELF_CONTAINED = {
    "listpack, listpack": b"\x1d\x00" + packed(*FIELDS) + packed(b"5", *FIELDS.values()),
    "strings, listpack": b"\x1d\x01\x02" + strings(*FIELDS) + packed(b"5", *FIELDS.values()),
    "listpack, strings": b"\x1f\x00" + packed(*FIELDS) + strings(*FIELDS.values()),
    "strings, strings": b"\x1f\x01\x02" + strings(*FIELDS, *FIELDS.values()),
}
LAYOUTS = REFERRING | SELF_CONTAINED


def file_with(body: bytes, template: bytes = TEMPLATE, version: int = 15) -> bytes:
    return rdb(template, b"\xfe\x00", body[:1], strings(b"user"), body[1:], version=version)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_a_file_loads_whole_and_byte_by_byte(layout: str) -> None:
    data, sink = file_with(LAYOUTS[layout]), Collector()
    parser = RdbParser(sink)
    for position in range(len(data)):
        parser.feed(data[position : position + 1])
        parser.parse()
    parser.feed_end()
    assert parser.parse() is Progress.DONE
    for entries in (sink.entries, parse(data)[0].entries):
        assert [(key, value.fields) for _, key, value, *_ in entries] == [(b"user", FIELDS)]


@pytest.mark.parametrize("layout", LAYOUTS)
def test_the_cli_gets_a_hash_that_every_server_reads(layout: str) -> None:
    data = file_with(LAYOUTS[layout])
    [[entry]] = EntryParser(len(data)).portions(io.BytesIO(data))
    assert restore(sealed(entry.body, 10)).fields == FIELDS


@pytest.mark.parametrize("layout", SELF_CONTAINED)
def test_a_payload_brings_its_template(layout: str) -> None:
    assert restore(sealed(SELF_CONTAINED[layout], 15)).fields == FIELDS


@pytest.mark.parametrize("body", REFERRING.values(), ids=list(REFERRING))
def test_a_payload_cannot_refer_to_a_template(body: bytes) -> None:
    with pytest.raises(RdbError, match="Bad data format"):
        restore(sealed(body, 15))


@pytest.mark.parametrize(
    ("data", "reason"),
    [
        (file_with(REFERRING["strings"], b""), "unknown template"),
        (file_with(b"\x1e" + packed()), "unknown template"),
        (file_with(b"\x1e" + packed(b"300", b"one")), "1 values for the 2 fields"),
        (file_with(b"\x1e" + strings(b"no listpack")), "integrity check failed"),
        (file_with(b"\x1f\x02"), "Unknown format 2"),
        (file_with(REFERRING["strings"], TEMPLATE * 2), "Duplicate hash template id 300"),
        (file_with(REFERRING["strings"], b"\xf2\x00\x00"), "no field"),
        (file_with(REFERRING["strings"], b"\xf2\x00\x02" + strings(b"a", b"a")), "a field twice"),
        (file_with(REFERRING["strings"], b"\xf2\x00" + encode_length(1 << 60)), "Internal error in RDB reading"),
        (file_with(REFERRING["strings"], version=14), "Unknown RDB encoding type 242"),
        (file_with(b"\x21\x00"), "a rate limiter (GCRA) of Redis 8 in the key 'user'"),
    ],
    ids=lambda value: value if isinstance(value, str) else "",
)
def test_damage_and_unknown_types_are_refused_by_name(data: bytes, reason: str) -> None:
    assert reason in parse_error(data)
