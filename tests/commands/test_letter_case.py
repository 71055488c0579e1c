"""Names and data are case-sensitive and ordered by their bytes. Commands and their options are case-insensitive."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from tests.support.sessions import HarnessClient
from tests.support.wire import decode

WORDS = [b"b", b"A", b"ab", b"_", b"B", b"\xe4", b"aB", b"a", b"\xc4", b"Ab"]
pytestmark = pytest.mark.parametrize("spell", [bytes.upper, bytes.lower])


@pytest.fixture
def bench_settings() -> dict[str, Any]:
    return {"locale_collate": "C"}


def strings_in(reply: Any) -> Iterator[bytes]:
    if isinstance(reply, list):
        for element in reply:
            yield from strings_in(element)
    elif isinstance(reply, bytes):
        yield reply


def words_after(client: HarnessClient, write: str, read: str, spell: Any) -> list[bytes]:
    """Send ``write`` with each word in place of ``%``, then ``read``. Return the words in the last reply."""
    for requests, word in [*((write, word) for word in WORDS), (read, b"")]:
        for request in requests.encode().split(b";"):
            reply = client.ask(
                *(spell(part) if part.isupper() else part.replace(b"%", word) for part in request.split())
            )
            assert not reply.startswith(b"-"), request
    return [word for word in strings_in(decode(reply)) if word in WORDS]


@pytest.mark.parametrize(
    ("write", "read"),
    [
        ("RPUSH k %", "SORT k ALPHA"),
        ("SADD k %", "SORT_RO k ALPHA LIMIT 0 10"),
        ("RPUSH k %; SET w% %", "SORT k BY w* ALPHA"),
        ("RPUSH k %", "SORT k BY missing*"),
        ("SADD k %", "SORT k BY nosort STORE to; LRANGE to 0 -1"),
        ("ZADD k NX 0 %", "ZRANGE k [\x00 + BYLEX"),
        ("CONFIG SET zset-max-listpack-entries 0; ZADD k 0 %", "ZRANGE k 0 -1"),
        ("SADD k %", "ZUNION 1 k AGGREGATE MAX"),
        ("XGROUP CREATE k % 0 MKSTREAM", "XINFO GROUPS k"),
    ],
)
def test_words_are_ordered_by_their_bytes(client: HarnessClient, write: str, read: str, spell: Any) -> None:
    assert words_after(client, write, read, spell) == sorted(WORDS)


@pytest.mark.parametrize(
    ("write", "read"),
    [
        ("SET % 1", "KEYS a*"),
        ("SET % 1", "SCAN 0 MATCH [a]* COUNT 100 TYPE STRING"),
        ("HSET k % 1", "HSCAN k 0 MATCH a*"),
        ("SADD k %", "SSCAN k 0 MATCH a* COUNT 100"),
        ("ZADD k 0 %", "ZSCAN k 0 MATCH a*"),
        ("ZADD k 0 %", "ZRANGEBYLEX k [a (b"),
        ("SADD k %", "SADD other a aB ab; SINTER k other"),
    ],
)
def test_a_match_tells_the_cases_apart(client: HarnessClient, write: str, read: str, spell: Any) -> None:
    assert sorted(words_after(client, write, read, spell)) == [b"a", b"aB", b"ab"]
