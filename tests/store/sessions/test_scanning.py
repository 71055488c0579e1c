"""Tests of HSCAN, SSCAN and ZSCAN: COUNT, and the guarantee while values grow, shrink and change their encoding."""

from __future__ import annotations

from collections.abc import Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.base.native.scan_order import position_of
from tests.support.examples import examples
from tests.support.sessions import HarnessClient, ServerHarness

_ADDING = {"HSCAN": "HSET", "SSCAN": "SADD", "ZSCAN": "ZADD"}
_REMOVING = {"HSCAN": "HDEL", "SSCAN": "SREM", "ZSCAN": "ZREM"}
_ENTRY_WORDS = {"HSCAN": 2, "SSCAN": 1, "ZSCAN": 2}


@pytest.fixture(scope="module")
def client() -> Iterator[HarnessClient]:
    with ServerHarness() as bench:
        yield bench.connect()


def _add(client: HarnessClient, scan: str, members: list[str]) -> None:
    entries = {
        "HSCAN": lambda member: (member, "1"),
        "SSCAN": lambda member: (member,),
        "ZSCAN": lambda member: ("1", member),
    }
    if members:
        client.ask(_ADDING[scan], "k", *[word for member in members for word in entries[scan](member)])


def _step(client: HarnessClient, scan: str, cursor: str, *options: str) -> tuple[str, list[str]]:
    """Return the next cursor and the members of a reply."""
    lines = client.ask(scan, "k", cursor, *options).decode().split("\r\n")
    return lines[2], lines[5:-1:2][:: _ENTRY_WORDS[scan]]


def _is_page(found: list[str], count: int) -> bool:
    """Return whether a reply has `count` members. Further ones must share their position with the last of these."""
    return len({position_of(member.encode()) for member in found[count - 1 :]}) == 1


@pytest.mark.slow
@pytest.mark.parametrize("scan", _ADDING)
@pytest.mark.parametrize("members", [72, 3000])
@pytest.mark.parametrize(
    "name", ["{}", "member:{}", "a name too long for a compact encoding, which takes 64 bytes: {}"]
)
def test_count_tells_how_many_are_returned(client: HarnessClient, scan: str, members: int, name: str) -> None:
    client.ask("DEL", "k")
    names = [name.format(number) for number in range(members)]
    _add(client, scan, names)
    cursor, found = _step(client, scan, "0", "COUNT", "50")
    assert _is_page(found, 50) and cursor != "0"
    while cursor != "0":
        cursor, more = _step(client, scan, cursor, "COUNT", "50")
        assert _is_page(more, 50) or cursor == "0"
        found += more
    assert sorted(found) == sorted(names)


@pytest.mark.parametrize("scan", _ADDING)
def test_without_count_a_compact_value_is_returned_at_once(client: HarnessClient, scan: str) -> None:
    """redis-server returns all elements of a listpack or intset in one reply."""
    client.ask("DEL", "k")
    names = [str(number) for number in range(100, 172)]
    _add(client, scan, names)
    assert _step(client, scan, "0") == ("0", names)


def test_a_compact_value_of_thousands_is_returned_at_once() -> None:
    with ServerHarness(set_max_intset_entries=10_000) as bench:
        client = bench.connect()
        names = [str(number) for number in range(5000)]
        _add(client, "SSCAN", names)
        assert _step(client, "SSCAN", "0", "COUNT", "10") == ("0", names)


@pytest.mark.slow
@pytest.mark.parametrize("scan", _ADDING)
@pytest.mark.parametrize("members", [50, 600])
def test_a_scan_ends_from_any_cursor(client: HarnessClient, scan: str, members: int) -> None:
    client.ask("DEL", "k")
    _add(client, scan, [str(number) for number in range(members)])
    for start in (2**bits + offset for bits in (1, 30, 31, 52, 53, 63) for offset in (-1, 0, 1)):
        cursor, seen = str(start), list[str]()
        while cursor != "0":
            cursor, found = _step(client, scan, cursor, "COUNT", "200")
            seen += found
            assert len(seen) == len(set(seen)) and int(cursor) < 2**53


@pytest.mark.slow
@pytest.mark.parametrize("scan", _ADDING)
@settings(max_examples=examples(40))
@given(
    kept=st.integers(1, 200),
    count=st.integers(1, 60),
    changes=st.lists(st.tuples(st.booleans(), st.integers(0, 600), st.integers(1, 400), st.booleans()), max_size=8),
)
def test_what_is_there_throughout_is_returned(
    client: HarnessClient, scan: str, kept: int, count: int, changes: list[tuple[bool, int, int, bool]]
) -> None:
    """This holds for all changes between two steps, and for all encodings."""
    client.ask("DEL", "k")
    throughout = [str(number) for number in range(10_000, 10_000 + kept)]
    _add(client, scan, throughout)
    seen: set[str] = set()
    cursor = "0"
    while True:
        cursor, found = _step(client, scan, cursor, "COUNT", str(count))
        seen.update(found)
        if cursor == "0":
            break
        if changes:
            adding, first, size, as_integers = changes.pop()
            others = [f"{'' if as_integers else 'm'}{number}" for number in range(first, first + size)]
            if adding:
                _add(client, scan, others)
            else:
                client.ask(_REMOVING[scan], "k", *others)
    assert seen.issuperset(throughout)


@pytest.mark.parametrize(("options", "hits"), [((), 3), (("MATCH", "?1"), 2)])
def test_scan_with_a_type_reads_each_matching_key(options, hits):
    with ServerHarness() as bench:
        client, keyspace = bench.connect(), bench.server.keyspace
        client.pipeline(("MSET", "s1", 1, "s2", 2, "e1", 3), ("HSET", "h1", "f", "v"))
        client.session.db.set_expiry(b"e1", 1)
        assert client.ask("SCAN", 0, "TYPE", "HASH", *options) == b"*2\r\n$1\r\n0\r\n*1\r\n$2\r\nh1\r\n"
        assert (keyspace.hits, keyspace.misses, keyspace.expired_keys) == (hits, 1, 1)
