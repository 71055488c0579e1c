"""Tests of the kit's own protocol code, with hiredis as the reference."""

from __future__ import annotations

import hiredis
import pytest

from hashslot import ReplyError, resp

REPLIES = [
    *(b"+OK\r\n", b":-17\r\n", b"$-1\r\n", b"*-1\r\n", b"*0\r\n", b"$0\r\n\r\n", b"$4\r\n\r\n\xff\n\r\n"),
    b"*3\r\n*2\r\n:1\r\n*0\r\n$-1\r\n*1\r\n*1\r\n$1\r\na\r\n",
    *(b"_\r\n", b"#t\r\n", b"#f\r\n", b",1.5\r\n", b",-inf\r\n", b"=6\r\ntxt:hi\r\n", b"(12345678901234567890123\r\n"),
    *(b"%0\r\n", b"%2\r\n+a\r\n*1\r\n:1\r\n+b\r\n%1\r\n+c\r\n_\r\n", b">2\r\n+message\r\n:1\r\n"),
]


@pytest.mark.parametrize("piece_bytes", [1, 2, 7, 1000])
def test_replies_are_those_of_hiredis_however_they_arrive(piece_bytes: int) -> None:
    stream = b"".join(REPLIES)
    reference = hiredis.Reader()
    reference.feed(stream)
    reader = resp.Reader()
    for start in range(0, len(stream), piece_bytes):
        reader.feed(stream[start : start + piece_bytes])
    assert list(reader.replies) == [reference.gets() for _ in REPLIES]


def test_an_error_is_a_value_also_inside_an_array() -> None:
    reader = resp.Reader()
    reader.feed(b"*2\r\n-ERR \xff\r\n:1\r\n")
    ((error, number),) = reader.replies
    assert isinstance(error, ReplyError)
    assert (error.text, number) == ("ERR \ufffd", 1)


@pytest.mark.parametrize("received", [b"HTTP/1.1 400\r\n", b":x\r\n", b"$\r\n", b"\r\n"])
def test_other_bytes_are_a_broken_connection(received: bytes) -> None:
    with pytest.raises(ConnectionError, match="not RESP"):
        resp.Reader().feed(received)


def test_a_command_is_packed_as_by_hiredis() -> None:
    words = (b"SET", b"", b"\r\n\xff")
    assert resp.pack(words) == hiredis.pack_command(words)
