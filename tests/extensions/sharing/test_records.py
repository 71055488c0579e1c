"""Tests of the versions of shared records, and of their encodings."""

from __future__ import annotations

import contextlib
from itertools import permutations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.extensions.sharing.messages import SharingMessage, decode_file, decode_message, encode_file, encode_message
from cluster.extensions.sharing.records import Records, SharedRecord


def changed(records: Records, origin: str, *values: bytes | None) -> Records:
    """Return a copy of the records after changes of the name ``u``."""
    copy = merged(records)
    for value in values:
        copy.put(copy.changed({b"u": value}, origin))
    return copy


def merged(*others: Records) -> Records:
    records = Records()
    for other in others:
        records.put(other.newer_than(records.versions()))
    return records


FIRST = changed(Records(), "a", b"first")


def test_a_deletion_wins_against_any_number_of_changes_that_have_missed_it() -> None:
    assert merged(changed(FIRST, "a", None), changed(FIRST, "z", b"1", b"2", b"3")).values() == {}


def test_a_deletion_wins_against_a_creation_on_a_node_that_never_had_the_name() -> None:
    assert merged(changed(FIRST, "a", None), changed(Records(), "z", b"new")).values() == {}


def test_a_creation_after_the_deletion_holds() -> None:
    deleted = changed(FIRST, "z", None)

    assert merged(deleted, changed(deleted, "a", b"again")).values() == {b"u": b"again"}


def test_a_proposal_loses_against_an_adopted_one_which_loses_against_a_change() -> None:
    joining, founder = Records(), Records()
    joining.put(joining.proposed({b"u": b"joining"}, "z"))
    founder.put(founder.proposed({b"u": b"founder"}, "y"))
    founder.put(founder.adopted("y"))

    assert merged(joining, founder).values() == {b"u": b"founder"}
    assert merged(founder, changed(joining, "a", b"changed")).values() == {b"u": b"changed"}


@given(st.lists(st.lists(st.none() | st.binary(max_size=2), max_size=4), min_size=3, max_size=3))
def test_concurrent_changes_end_the_same_in_any_order_even_with_one_origin(changes: list[list[bytes | None]]) -> None:
    nodes = [changed(FIRST, "a", *values) for values in changes]

    ends = [merged(*order) for order in permutations(nodes)]

    assert all((end.by_name, end.digest) == (ends[0].by_name, ends[0].digest) for end in ends)


@given(st.dictionaries(st.binary(), st.none() | st.binary()))
def test_messages_and_files_keep_all_bytes(changes: dict[bytes, bytes | None]) -> None:
    records: dict[bytes, SharedRecord] = Records().changed(changes, "a")
    versions = {name: record.version for name, record in records.items()}
    note = SharingMessage(True, 1, 2, "digest", "key", True, records, tuple(changes), versions)

    assert decode_message(encode_message(note)) == note
    assert decode_file(encode_file(records)) == records


@pytest.mark.parametrize(
    "content",
    [b"", b"{}", b"[1]", b'[["u",1,1,"a",null]]', b'[["u",-1,1,"a",""]]', b'[["\\u20ac",1,1,"a",""]]', b"[" * 100_000],
    ids=range(7),
)
def test_damaged_bytes_raise_one_kind_of_error(content: bytes) -> None:
    for decode in (decode_file, decode_message):
        with contextlib.suppress(ValueError):
            decode(content)
            pytest.fail(f"{decode.__name__} accepts it")
