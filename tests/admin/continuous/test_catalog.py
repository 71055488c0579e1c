"""The positions that the files of an archive reach, and the files that retention may delete."""

from __future__ import annotations

import pytest
from hypothesis import given
from hypothesis import strategies as st

from cluster.admin.continuous.catalog import Base, Branch, Catalog, Piece, Position, Segment, parse_name
from cluster.admin.continuous.retention import Summary, expired_files, summarise, unneeded_parts
from tests.admin.continuous.tables import catalog, part, point, position, replid, written


def text_of(pieces: list[Piece]) -> str:
    return " ".join(written(Segment(piece.segment.replid, piece.start, piece.end)) for piece in pieces)


@pytest.mark.parametrize(
    ("files", "wanted", "route"),
    [
        pytest.param("A@10", "A@10", "A@10", id="a base alone"),
        pytest.param("A@10 A:10-20 A:20-30", "A@25", "A@10 A:10-20 A:20-25", id="into a segment"),
        pytest.param("A@10 A:10-20", "A@9", None, id="before the base"),
        pytest.param("A@10 A:10-20", "A@21", None, id="behind the stream"),
        pytest.param("A@10 A:10-20 A:21-30", "A@25", None, id="a hole of one byte"),
        pytest.param("A:10-20", "A@15", None, id="no base"),
        pytest.param("A@10 A:10-30 A@20", "A@25", "A@20 A:20-25", id="the latest base, within a segment"),
        pytest.param("A@10 A:10-30 A@20", "A@19", "A@10 A:10-19", id="just before a later base"),
        pytest.param("A@10 A:10-20 A@40 A:40-50", "A@30", None, id="between two runs"),
        pytest.param("A@10 A:10-25 A:12-14 A:20-30", "A@30", "A@10 A:10-25 A:25-30", id="overlapping segments"),
        pytest.param("A@10 A:10-30 B<A@20 B:20-40", "B@35", "A@10 A:10-20 B:20-35", id="a failover that lost writes"),
        pytest.param("A@10 A:10-30 B<A@20 B:20-40", "A@30", "A@10 A:10-30", id="the abandoned branch"),
        pytest.param("A@10 A:10-30 B<A@20", "B@15", "A@10 A:10-15", id="the shared part under the new id"),
        pytest.param("A@10 A:10-30 B<A@20", "B@21", None, id="lost writes are not the new id's"),
        pytest.param("A@10 A:10-15 B<A@20 B:20-40", "B@30", None, id="a hole before the branch"),
        pytest.param("A@10 A:10-30 A@25 B<A@20 B:20-40", "B@30", "A@10 A:10-20 B:20-30", id="an abandoned base"),
        pytest.param("A@10 A:10-30 B<A@20 C<B@15 C:15-18", "C@18", "A@10 A:10-15 C:15-18", id="a second rewind"),
        pytest.param("B<A@20 B@20 B:20-30", "B@25", "B@20 B:20-25", id="a base at the branch"),
        pytest.param("A<B@10 B<A@10", "A@10", None, id="branches in a circle"),
    ],
)
def test_route_leads_from_the_latest_base_through_segments_and_branches(files: str, wanted: str, route: str) -> None:
    known, found = catalog(files), catalog(files).route(position(wanted))

    assert (found and f"{written(found.base)} {text_of(found.pieces)}".strip()) == route
    assert known.reaches(*position(wanted)) == (route is not None)


@pytest.mark.parametrize(
    ("files", "earlier", "wanted", "pieces"),
    [
        ("A@10 A:10-30", "A@15", "A@25", "A:15-25"),
        ("A@10 A:10-30", "A@25", "A@25", ""),
        ("A@10 A:10-30 B<A@20 B:20-40", "A@15", "B@25", "A:15-20 B:20-25"),
        ("A@10 A:10-30 B<A@20 B:20-40", "A@28", "B@25", "B:20-25"),
        ("A@10 A:10-20 A@40 A:40-50", "A@15", "A@45", "A:40-45"),
        ("A@10 C@5 C:5-9", "A@10", "C@8", "C:5-8"),
    ],
)
def test_search_reads_only_the_bytes_between_two_points(files: str, earlier: str, wanted: str, pieces: str) -> None:
    assert text_of(catalog(files).pieces_since(position(wanted), [position(earlier)])) == pieces


@pytest.mark.parametrize(
    "one", [Base(replid("A"), 0, 17, 99, 0xBEEF), part("A:1-2"), part("B<A@7"), Segment(replid("A"), 5, 5, True)]
)
def test_file_name_gives_back_its_part(one: Base | Segment | Branch) -> None:
    assert parse_name(one.name) == one
    assert parse_name(one.name + ".partial") is None


def test_closed_segment_replaces_the_open_one() -> None:
    known = Catalog([Segment(replid("A"), 0, 5, True), Segment(replid("A"), 0, 8, True), part("A:0-9")])

    assert list(known) == [part("A:0-9")]


@pytest.mark.parametrize(
    ("files", "oldest", "deleted"),
    [
        pytest.param("A@0 A:0-10 A:10-20 A@15 A:20-30", "A@14", "", id="the old base is needed"),
        pytest.param("A@0 A:0-10 A:10-20 A@15 A:20-30", "A@15", "A@0 A:0-10", id="the segment around a base stays"),
        pytest.param("A@0 A:0-10 C@0 C:0-5", "A@5", "C@0 C:0-5", id="a removed shard"),
        pytest.param("A@0 A:0-30 B<A@20 B:20-40", "B@35", "", id="the parent has the base"),
        pytest.param("A@0 A:0-30 B<A@20 B:20-40 B@30", "B@35", "A@0 A:0-30", id="the new id has its own"),
        pytest.param("A@0 A:0-22 A:22-30 A@25 B<A@20 B:20-40", "A@28 B@21", "", id="a rewind behind a later base"),
        pytest.param("A@0 A:0-10 A@20", "A@15", "", id="a position that the files do not reach yet"),
    ],
)
def test_retention_deletes_only_what_no_retained_position_needs(files: str, oldest: str, deleted: str) -> None:
    assert " ".join(map(written, unneeded_parts(catalog(files), map(position, oldest.split())))) == deleted


_OFFSETS = st.integers(0, 12)
_IDS = st.sampled_from([replid(letter) for letter in "ABC"])


@given(
    bases=st.lists(st.builds(Base, _IDS, _OFFSETS, st.just(0), st.just(0), st.just(0)), max_size=5),
    branch_offsets=st.tuples(_OFFSETS, _OFFSETS),
    missing=st.sets(st.tuples(_IDS, _OFFSETS), max_size=3),
    oldest=st.lists(st.builds(Position, _IDS, _OFFSETS), max_size=2),
)
def test_retention_keeps_a_route_to_each_later_position_of_any_archive(bases, branch_offsets, missing, oldest) -> None:
    starts = dict(zip(map(replid, "ABC"), (0, *branch_offsets), strict=True))
    branches = [Branch(replid(child), starts[replid(child)], replid(parent)) for parent, child in ("AB", "BC")]
    segments = [Segment(one, at, at + 1) for one in starts for at in range(starts[one], 12) if (one, at) not in missing]
    known = Catalog([*(base for base in bases if base.offset >= starts[base.replid]), *branches, *segments])
    later = [Position(one, at) for one, first in oldest for at in range(first, 13)]
    reached = [one for one in later if known.reaches(*one)]
    assert reached == [one for one in later if known.route(one)]

    for unneeded in unneeded_parts(known, oldest):
        known.remove(unneeded)

    assert [one for one in later if known.route(one)] == reached


@pytest.mark.parametrize(
    ("files", "expired"),
    [
        pytest.param({10: True, 20: True, 110: True}, [10], id="the last one before the cutoff stays"),
        pytest.param({10: True, 20: False, 30: False, 110: False}, [20, 30], id="it must have a usable point"),
        pytest.param({10: False, 110: True}, [10], id="none is usable"),
        pytest.param({100: True, 110: True}, [], id="at the cutoff"),
    ],
)
def test_retention_keeps_the_last_usable_file_of_points_before_the_cutoff(files, expired) -> None:
    summaries = [Summary("", last_ms, [], is_usable) for last_ms, is_usable in files.items()]

    assert [file.last_ms for file in expired_files(summaries, 100)] == expired


def test_summary_has_the_lowest_offset_of_each_id() -> None:
    summary = summarise("", 0, [point(1, "A@7 C@3"), point(2, "A@5 C@4"), point(3, "B@9 C@4")], catalog("B@9 C@4"))

    assert summary.oldest == [position("A@5"), position("C@3"), position("B@9")]
    assert summary.has_usable_point
