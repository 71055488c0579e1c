"""Tests of the parser of other servers' replies."""

from __future__ import annotations

import tracemalloc
from typing import Any

import hiredis
import pytest

from cluster.base.resp.replies import ELEMENTS_MAX, INCOMPLETE, LINE_BYTES_MAX, NESTING_MAX, InvalidReply, ReplyReader

STRING = b"$80\r\n" + b"a" * 80 + b"\r\n"


def replies_to(*chunks: bytes, **options: Any) -> list[Any]:
    """Return all replies in the chunks. Errors become their text, so that they can be compared."""
    reader = ReplyReader(error_type=hiredis.ReplyError, **options)
    replies = []
    for chunk in chunks:
        reader.feed(chunk)
        while (reply := reader.gets()) is not INCOMPLETE:
            replies.append(repr(reply))
    return replies


DATA = (
    b"+OK\r\n-ERR no\r\n:-7\r\n$-1\r\n*-1\r\n*0\r\n$0\r\n\r\n$13\r\n\r\n*99999999\r\n\r\n"
    b"*3\r\n*2\r\n:1\r\n*0\r\n$2\r\n\r\n\r\n-ERR inner\r\n%2\r\n+a\r\n*1\r\n:1\r\n$1\r\nb\r\n%0\r\n:12345678901\r\n"
)


@pytest.mark.parametrize("size", [1, 2, 3, 7, len(DATA)])
def test_replies_in_any_pieces_are_those_of_hiredis(size: int) -> None:
    reader = hiredis.Reader(notEnoughData=INCOMPLETE)
    reader.feed(DATA)
    expected = []
    while (reply := reader.gets()) is not INCOMPLETE:
        expected.append(repr(reply))
    assert len(expected) == 11

    assert replies_to(*(DATA[start : start + size] for start in range(0, len(DATA), size))) == expected


@pytest.mark.parametrize("size", [1, 2, 3, 7, len(DATA)])
def test_the_quick_way_gives_the_same_replies(size: int) -> None:
    reader, replies = ReplyReader(error_type=hiredis.ReplyError), []
    for start in range(0, len(DATA), size):
        reader.feed(DATA[start : start + size])
        replies += reader.gets_usual(2)
        while (reply := reader.gets()) is not INCOMPLETE:
            replies += [reply, *reader.gets_usual(2)]

    assert list(map(repr, replies)) == replies_to(DATA)


def test_a_series_of_ok_ends_at_the_limit_or_at_another_reply() -> None:
    reader = ReplyReader()
    reader.feed(b"+OK\r\n" * 5 + b"-ERR no\r\n+OK\r\n")

    assert (reader.gets_usual(3), reader.gets_usual(3)) == ([b"OK"] * 3, [b"OK"] * 2)
    assert str(reader.gets()) == "ERR no"


@pytest.mark.parametrize(
    "data",
    [
        b"\0",
        b"H",
        b":\r\n",
        b":1_0\r\n",
        b":9223372036854775808\r\n",
        b"$-2\r\n",
        b"*x\r\n",
        b"$1\r\nabc",
        b"+a\rb\r\n",
        b"%1\r\n*0\r\n:1\r\n",
        b",1.5\r\n",
    ],
)
def test_bytes_that_are_no_reply(data: bytes) -> None:
    with pytest.raises(InvalidReply, match="not the Redis protocol"):
        replies_to(data)


@pytest.mark.parametrize(
    ("within", "beyond", "reason"),
    [
        (b"*%d\r\n" % ELEMENTS_MAX, b"*%d\r\n" % (ELEMENTS_MAX + 1), "too many elements"),
        (b"*2\r\n*9999998\r\n", b"*2\r\n*9999999\r\n", "too many elements"),
        (b"*1\r\n" * NESTING_MAX + b":1\r\n", b"*1\r\n" * (NESTING_MAX + 1), "nested too deeply"),
        (b"+" + b"a" * (LINE_BYTES_MAX - 1), b"+" + b"a" * (LINE_BYTES_MAX + 1), "line of its reply is too long"),
        (b"$92\r\n", b"$93\r\n", "reply is too long"),
        (
            b"*2\r\n$80\r\n" + b"a" * 80 + b"\r\n$2\r\n",
            b"*2\r\n$80\r\n" + b"a" * 80 + b"\r\n$3\r\n",
            "reply is too long",
        ),
    ],
)
def test_a_reply_beyond_a_limit_is_refused_by_its_header(within: bytes, beyond: bytes, reason: str) -> None:
    options = {"reply_bytes_max": 99} if reason == "reply is too long" else {}
    replies_to(within, **options)
    with pytest.raises(InvalidReply, match=reason):
        replies_to(beyond, **options)


def test_the_limits_are_for_one_reply() -> None:
    assert len(replies_to((b"$50\r\n" + b"a" * 50 + b"\r\n") * 3, reply_bytes_max=60)) == 3


def test_a_long_string_is_neither_copied_nor_searched_while_it_arrives(monkeypatch: pytest.MonkeyPatch) -> None:
    chunk, count = bytes(1 << 16), 100
    reader = ReplyReader()
    reader.feed(b"$%d\r\n" % (count * len(chunk)))
    assert reader.gets() is INCOMPLETE
    monkeypatch.setattr(reader, "_read_line", lambda: pytest.fail("it searches the string for a line"))
    tracemalloc.start()
    try:
        for _ in range(count):
            reader.feed(chunk)
            assert reader.gets() is INCOMPLETE
        _size, peak_bytes = tracemalloc.get_traced_memory()
    finally:
        tracemalloc.stop()
    assert peak_bytes < 1.5 * count * len(chunk)  # A copy of the buffer would double it.
    reader.feed(b"\r\n")
    assert len(reader.gets()) == count * len(chunk)


@pytest.mark.parametrize("most", range(6))
def test_a_run_of_integers_leaves_the_other_replies(most: int) -> None:
    reader = ReplyReader()
    reader.feed(b":1\r\n:-2\r\n:0\r\n+OK\r\n:4")
    replies = reader.gets_usual(most)
    assert len(replies) == min(most, 4)
    reader.feed(b"5\r\n")
    assert [*replies, *iter(reader.gets, INCOMPLETE)] == [1, -2, 0, b"OK", 45]


@pytest.mark.parametrize(
    "odd", [b"", b"\r\n", b"a\r", b"\r\n$1\r\nx", b"$1", bytes(70_000), None, 7], ids=lambda odd: repr(odd)[:20]
)
@pytest.mark.parametrize("size", [5, 333, 1 << 20])
def test_a_run_of_strings_is_not_split_at_line_ends_inside_of_one(odd: bytes | int | None, size: int) -> None:
    values = [b"key"] * 50 + [odd] + [b"key"] * 50
    data = b"".join(
        b"$-1\r\n" if each is None else b":7\r\n" if each == 7 else b"$%d\r\n%b\r\n" % (len(each), each)
        for each in values
    )
    data = b"*101\r\n" + data + data
    reader, replies = ReplyReader(), []
    for start in range(0, len(data), size):
        reader.feed(data[start : start + size])
        while (reply := reader.gets()) is not INCOMPLETE:
            replies += [reply, *reader.gets_usual(70)]

    assert replies == [values, *values]
