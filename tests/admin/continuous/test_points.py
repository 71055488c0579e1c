"""Restore points: their lines, the choice of one, the periods, and the times that users type."""

from __future__ import annotations

import time

import pytest

from cluster.admin.continuous.points import Indexes, Note, Users, choose, decode, encode, periods
from cluster.admin.continuous.times import parse_time, time_text
from cluster.admin.errors import UsageError
from tests.admin.continuous.tables import catalog, point

FILES = catalog("A@0 A:0-30 A@90 A:90-100")
RECORDS = [
    point(1000, "A@10"),
    point(2000, "A@20"),
    point(3000, "A@50"),  # The files do not reach it.
    Note(4000, "down"),
    point(20_000, "A@90"),
    point(25_000, "A@100"),
]


@pytest.mark.parametrize(
    ("at_ms", "chosen_ms", "gap"),
    [
        pytest.param(999, None, (None, 1000), id="within the window of the first point"),
        pytest.param(1000, 1000, None, id="at the end of a window"),
        pytest.param(1999, 1000, None, id="never a later point"),
        pytest.param(3500, 2000, None, id="not an unusable point"),
        pytest.param(7000, 2000, None, id="five seconds later"),
        pytest.param(7001, None, (2000, 20_000), id="more than five seconds later"),
        pytest.param(30_001, None, (25_000, None), id="after the end"),
    ],
)
def test_at_takes_the_last_usable_point_or_names_the_gap(at_ms: int, chosen_ms: int | None, gap: tuple | None) -> None:
    choice = choose(reversed(RECORDS), RECORDS, FILES, at_ms)

    assert (choice.point and choice.point.ended_ms) == chosen_ms
    if gap:
        assert tuple(one and one.ended_ms for one in (choice.before, choice.after)) == gap
        assert choice.notes == [Note(4000, "down")] * (None not in gap)


def test_periods_end_at_a_gap_of_more_than_five_seconds_and_name_its_cause() -> None:
    found = periods([Note(1, "start"), *RECORDS[:1], Note(1500, "brief"), *RECORDS[1:]], FILES)

    assert [(one.first_ms, one.last_ms, [note.text for note in one.causes]) for one in found] == [
        (1000, 2000, ["down"]),
        (20_000, 25_000, []),
    ]


def test_lines_repeat_shards_users_and_indexes_only_when_they_change() -> None:
    users = Users({"caf\udce9": "on ~*"}, {"other": "a reason"})
    records = [point(1, "A@1"), point(2, "A@2"), point(3, "B@2"), point(4, "B@2")._replace(users=users)]
    records += [records[-1]._replace(indexes=one) for one in (Indexes((("FT.CREATE", "i"),)), Indexes(), None)]
    lines = [encode(record, previous) for previous, record in zip([None, *records], records, strict=False)]

    assert [text.count(b"\n") for text in lines] == [3, 1, 2, 2, 2, 2, 2]
    assert list(decode(b"".join([*lines, encode(Note(5, "x\ny"), None)]))) == [*records, Note(5, "x\ny")]


@pytest.mark.parametrize("text", [b"[1,2,3]", b"[1,", b'{"shards": 1}', encode(point(1, "A@1"), None) + b"[1,2]"])
def test_malformed_line_of_points_is_a_value_error(text: bytes) -> None:
    with pytest.raises(ValueError):
        list(decode(text))


@pytest.fixture
def in_berlin(monkeypatch: pytest.MonkeyPatch):
    with monkeypatch.context() as patch:
        patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
        time.tzset()
        yield
    time.tzset()


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    ("typed", "shown"),
    [
        ("2027-01-31T14:04:59Z", "2027-01-31T15:04:59+01:00"),
        ("2027-01-31t14:04:59z", "2027-01-31T15:04:59+01:00"),
        ("2027-01-31 14:04:59 UTC", "2027-01-31T15:04:59+01:00"),
        ("2027-01-31 14:04:59", "2027-01-31T14:04:59+01:00"),
        ("2027-07-31T14:04", "2027-07-31T14:04:00+02:00"),
        ("2027-01-31T14:04:59.007-05:00", "2027-01-31T20:04:59.007+01:00"),
    ],
)
def test_time_without_a_zone_is_local_and_is_printed_with_its_zone(typed: str, shown: str) -> None:
    assert time_text(parse_time(typed)) == shown
    assert parse_time(shown) == parse_time(typed)


@pytest.mark.usefixtures("in_berlin")
@pytest.mark.parametrize(
    ("typed", "error"),
    [
        ("2027-10-31 02:30", "ambiguous"),
        ("2027-03-28 02:30", "ambiguous"),
        ("14:05", "Not a time"),
        ("2027-01-31", "Not a time"),
        ("1801404299", "Not a time"),
        ("", "Not a time"),
        ("0001-01-01T00:00+14:00", "Not a time"),
    ],
)
def test_time_that_names_no_single_second_is_refused(typed: str, error: str) -> None:
    with pytest.raises(UsageError, match=error):
        parse_time(typed)
