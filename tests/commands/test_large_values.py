"""The steps in which a large collection moves to another node."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base import clock
from cluster.base.errors import BUSYKEY, SYNTAX
from cluster.base.settings import Settings
from cluster.commands.large_values import IN_ONE_PIECE, OUT_OF_ORDER, is_large, steps
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from tests.support.sessions import ServerHarness

NAMES = [b"f%d" % number for number in range(600)]
LIST = ListValue.of(NAMES)


def sorted_set() -> SortedSetValue:
    value = SortedSetValue()
    for number, name in enumerate(NAMES):
        value.put(name, number / 3, Settings())
    return value


def move(bench: ServerHarness, value: Any, at_ms: int | None = None, *, replace: bool = False) -> bytes | None:
    """Take all steps and return the outcome. Before each step, another client must see what it saw at first."""
    link, other = bench.connect(), bench.connect()
    before = other.ask("DUMP", "key")
    course = steps(b"key", value, at_ms, replace=replace)
    step = next(course)
    while True:
        assert other.ask("DUMP", "key") == before
        assert max(map(len, step)) <= 134
        try:
            step = course.send([link.ask(*request).rstrip() for request in step])
        except StopIteration as end:
            outcome: bytes | None = end.value
            return outcome


@pytest.mark.slow
@pytest.mark.parametrize(
    "value",
    [LIST, SetValue.of(NAMES, 512), HashValue.of(dict.fromkeys(NAMES, b"v"), Settings()), sorted_set()],
    ids=["list", "set", "hash", "sorted set"],
)
def test_a_value_is_visible_only_when_it_is_complete(bench: ServerHarness, value: Any) -> None:
    assert move(bench, value) is None

    copy = bench.server.keyspace.databases[0].unpacked_value(b"key")
    assert copy.mix_into_digest(bytes(20)) == value.mix_into_digest(bytes(20))  # type: ignore[union-attr]
    assert bench.connect().ask("TTL", "key") == b":-1\r\n"


def test_an_existing_key_is_kept_unless_it_is_to_be_replaced(bench: ServerHarness) -> None:
    client = bench.connect()
    client.ask("SET", "key", "old")
    assert move(bench, LIST) == BUSYKEY
    assert client.ask("GET", "key") == b"$3\r\nold\r\n"

    assert move(bench, LIST, clock.unix_ms() + 10**6, replace=True) is None
    assert client.ask("LLEN", "key") == b":600\r\n"
    assert 0 < int(client.ask("TTL", "key")[1:]) <= 1000


def test_a_target_that_refuses_pieces_gets_the_value_in_one_piece() -> None:
    course = steps(b"key", LIST, None, replace=False)
    step = next(course)
    with pytest.raises(StopIteration) as end:
        course.send([b"-" + SYNTAX] * len(step))
    assert end.value.value == IN_ONE_PIECE


@pytest.mark.parametrize(
    ("words", "refusal"),
    [
        ("key 0 3 COMPLETE", OUT_OF_ORDER),
        ("other 0 2 COMPLETE", OUT_OF_ORDER),
        ("key 0 RPUSH PIECE 1 c", OUT_OF_ORDER),
        ("key 0 RPUSH PIECE 0", SYNTAX),
        ("key 0 HMSET PIECE 0 field", SYNTAX),
        ("key 0 XADD PIECE 0 a", SYNTAX),
        ("key 0 ZADD PIECE 0 nan a", b"ERR value is not a valid float"),
    ],
)
def test_a_wrong_piece_drops_the_value(bench: ServerHarness, words: str, refusal: bytes) -> None:
    link = bench.connect()
    assert link.ask("RESTORE-ASKING", "key", "0", "RPUSH", "PIECE", "0", "a", "b") == b"+OK\r\n"

    assert link.ask("RESTORE-ASKING", *words.split()) == b"-%b\r\n" % refusal

    assert link.ask("RESTORE-ASKING", "key", "0", "2", "COMPLETE").startswith(b"-")
    assert link.ask("DBSIZE") == b":0\r\n"


def test_small_values_and_strings_are_not_large() -> None:
    assert is_large(ListValue.of(NAMES * 10))
    assert not is_large(LIST)
    assert not is_large(b"x" * 10_000)
