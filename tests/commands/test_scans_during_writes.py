"""The promise of all scans: a key or member that stays is returned once, whatever is written between the steps.

The tests use nodes, so that they run with both builds.
"""

from __future__ import annotations

import itertools
import random
from collections import Counter
from collections.abc import Callable, Iterable, Iterator

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.support.examples import examples
from tests.support.replication import fill, follow
from tests.support.servers import OurNode
from tests.support.waiting import eventually
from tests.support.wire import Argument, RawConnection, ReplyError, encode

pytestmark = pytest.mark.slow

Request = tuple[Argument, ...]


@pytest.fixture(scope="module")
def node() -> Iterator[OurNode]:
    with OurNode(repl_diskless_sync_delay=0) as started:
        yield started


@pytest.fixture(scope="module")
def connection(node: OurNode) -> Iterator[RawConnection]:
    with node.raw() as opened:
        yield opened


def run(connection: RawConnection, requests: Iterable[Request]) -> None:
    """Run the requests as one transaction."""
    transaction = [("MULTI",), *requests, ("EXEC",)]
    connection.sendall(b"".join(encode(*request) for request in transaction))
    *_queued, replies = (connection.reply() for _ in transaction)
    assert isinstance(replies, list) and not any(isinstance(reply, ReplyError) for reply in replies), replies


def scan(connection: RawConnection, command: Request, count: int, between: Callable[[], object]) -> Counter[bytes]:
    """Run a whole scan, and call `between` between its steps. Return how often each name came."""
    seen, cursor = Counter[bytes](), b"0"
    for _ in range(5000):
        cursor, found = connection.call(*command, cursor, "COUNT", count)
        seen.update(found[::2] if command[0] in ("HSCAN", "ZSCAN") else found)
        if cursor == b"0":
            return seen
        assert int(cursor.rpartition(b"-")[2]) < 2**53  # CLUSTERSCAN has a prefix.
        between()
    raise AssertionError("the scan does not end")


def assert_once(seen: Counter[bytes], staying: Iterable[bytes]) -> None:
    assert [name for name in staying if name not in seen] == []
    assert [name for name, times in seen.items() if times > 1] == []


def shuffled(names: list[bytes]) -> list[bytes]:
    """Return the names in another order, which depends only on the names."""
    return random.Random(len(names)).sample(names, len(names))


def mset(keys: list[bytes]) -> Request:
    return ("MSET", *(word for key in keys for word in (key, "v")))


# Keys -------------------------------------------------------------------------------------------------------------

_OTHER_KEYS = [b"other%d" % number for number in range(400)]
_WRITES_TO_A_KEY: dict[str, Callable[[bytes, bytes], list[Request]]] = {
    "SET": lambda key, _dump: [("SET", key, "x" * 2000)],
    "RENAME": lambda key, _dump: [("SET", "draft", "v"), ("RENAME", "draft", key)],
    "RENAME and back": lambda key, _dump: [("RENAME", key, "draft"), ("RENAME", "draft", key)],
    "COPY": lambda key, _dump: [("COPY", "set", key, "REPLACE")],
    "RESTORE": lambda key, dump: [("RESTORE", key, 0, dump, "REPLACE")],
    "DEL and HSET": lambda key, _dump: [("DEL", key), ("HSET", key, "f", "v")],
    "MOVE and back": lambda key, _dump: [("MOVE", key, 2), ("SELECT", 2), ("MOVE", key, 0), ("SELECT", 0)],
    "SUNIONSTORE": lambda key, _dump: [("SUNIONSTORE", key, "set")],
    "ZUNIONSTORE": lambda key, _dump: [("ZUNIONSTORE", key, 1, "set")],
    "SORT STORE": lambda key, _dump: [("SORT", "set", "STORE", key)],
    "script": lambda key, _dump: [("EVAL", "redis.call('DEL', KEYS[1]) redis.call('LPUSH', KEYS[1], 1)", 1, key)],
}
_REFILL: Request = ("SADD", "set", 1)
_WRITES_TO_A_DATABASE: dict[str, Callable[[list[bytes]], list[Request]]] = {
    "growth": lambda _keys: [mset(_OTHER_KEYS)],
    "shrinking": lambda _keys: [("DEL", *_OTHER_KEYS)],
    "expiry": lambda _keys: [("PEXPIRE", key, 1) for key in _OTHER_KEYS[::3]],
    "FLUSHALL": lambda keys: [("FLUSHALL",), mset(shuffled(keys)), _REFILL],
    "FLUSHDB ASYNC": lambda keys: [("FLUSHDB", "ASYNC"), mset(keys[::-1]), _REFILL],
    "SWAPDB": lambda keys: [("SELECT", 1), mset(shuffled(keys)), _REFILL, ("SELECT", 0), ("SWAPDB", 0, 1)],
    "DEBUG RELOAD": lambda _keys: [("DEBUG", "RELOAD")],
}


@settings(max_examples=examples(100))
@given(
    size=st.integers(1, 300),
    count=st.integers(1, 40),
    writes=st.permutations([*_WRITES_TO_A_KEY, *_WRITES_TO_A_DATABASE]),
)
def test_a_key_that_stays_is_returned_once(connection: RawConnection, size: int, count: int, writes: list[str]) -> None:
    keys = [b"key%d" % number for number in range(size)]
    run(connection, [("FLUSHALL",), mset(_OTHER_KEYS[:50]), mset(keys), _REFILL])
    dump = connection.call("DUMP", "set")

    def write() -> None:
        name = writes.pop() if writes else None
        if name in _WRITES_TO_A_KEY:
            run(connection, [request for key in shuffled(keys)[:20] for request in _WRITES_TO_A_KEY[name](key, dump)])
        elif name:
            run(connection, _WRITES_TO_A_DATABASE[name](keys))

    assert_once(scan(connection, ("SCAN",), count, write), keys)


# Members ----------------------------------------------------------------------------------------------------------

_ADDING = {"HSCAN": "HSET", "SSCAN": "SADD", "ZSCAN": "ZADD"}
_REMOVING = {"HSCAN": "HDEL", "SSCAN": "SREM", "ZSCAN": "ZREM"}
_STORING: dict[str, Request] = {
    "HSCAN": ("COPY", "draft", "k", "REPLACE"),
    "SSCAN": ("SINTERSTORE", "k", "draft", "draft"),
    "ZSCAN": ("ZRANGESTORE", "k", "draft", 0, -1),
}
_OTHER_MEMBERS = [[], [b"text"], [b"x" * 100], [b"%d" % number for number in range(600)]]
"""The members that come and go. Each list leads to another encoding."""


def add(command: str, key: str, members: list[bytes]) -> Request:
    entries = {"HSCAN": lambda name: (name, 1), "SSCAN": lambda name: (name,), "ZSCAN": lambda name: (1, name)}
    return (_ADDING[command], key, *(word for member in members for word in entries[command](member)))


_WRITES_TO_A_COLLECTION: dict[str, Callable[[str, list[bytes], list[bytes]], list[Request]]] = {
    "growth": lambda command, members, others: [add(command, "k", members[:1] + others)],
    "shrinking": lambda command, _members, _others: [(_REMOVING[command], "k", *itertools.chain(*_OTHER_MEMBERS))],
    "removing and adding": lambda command, members, _others: [
        (_REMOVING[command], "k", *members[::2]),
        add(command, "k", members[::2]),
    ],
    "DEL": lambda command, members, others: [("DEL", "k"), add(command, "k", shuffled(members + others))],
    "FLUSHALL": lambda command, members, others: [("FLUSHALL",), add(command, "k", others + members[::-1])],
    "RENAME": lambda command, members, others: [
        add(command, "new", shuffled(members + others)),
        ("RENAME", "new", "k"),
    ],
    "COPY": lambda _command, _members, _others: [("COPY", "k", "new"), ("COPY", "new", "k", "REPLACE"), ("DEL", "new")],
    "STORE": lambda command, members, others: [
        add(command, "draft", shuffled(members + others)),
        _STORING[command],
        ("DEL", "draft"),
    ],
    "SWAPDB": lambda command, members, others: [
        ("SELECT", 1),
        add(command, "k", shuffled(members + others)),
        ("SELECT", 0),
        ("SWAPDB", 0, 1),
    ],
    "DEBUG RELOAD": lambda _command, _members, _others: [("DEBUG", "RELOAD")],
}


@pytest.mark.parametrize("command", _ADDING)
@settings(max_examples=examples(60))
@given(
    size=st.sampled_from([20, 100, 300, 600]),
    steps=st.integers(2, 25),
    writes=st.permutations([*_WRITES_TO_A_COLLECTION, "RESTORE", "HPEXPIRE"]),
    others=st.lists(st.sampled_from(_OTHER_MEMBERS), min_size=1, max_size=5),
)
def test_a_member_that_stays_is_returned_once(
    connection: RawConnection, command: str, size: int, steps: int, writes: list[str], others: list[list[bytes]]
) -> None:
    members = [b"%d" % number for number in range(10_000, 10_000 + size)]
    next_others = itertools.cycle(others).__next__
    run(connection, [("FLUSHALL",), add(command, "k", members + next_others())])

    def write() -> None:
        name = writes.pop() if writes else None
        if name == "RESTORE":
            connection.call("RESTORE", "k", 0, connection.call("DUMP", "k"), "REPLACE")
        elif name == "HPEXPIRE" and command == "HSCAN":
            run(connection, [("HSET", "k", "short-lived", 1), ("HPEXPIRE", "k", 1, "FIELDS", 1, "short-lived")])
        elif name in _WRITES_TO_A_COLLECTION:
            run(connection, _WRITES_TO_A_COLLECTION[name](command, members, next_others()))

    assert_once(scan(connection, (command, "k"), max(size // steps, 5), write), members)


# Replicas and slots -----------------------------------------------------------------------------------------------


def test_scans_of_a_replica_go_on_after_a_full_synchronisation(node: OurNode, connection: RawConnection) -> None:
    names = [b"key:%d" % number for number in range(300)]
    run(connection, [("FLUSHALL",), mset(shuffled(names)), ("SADD", "k", *shuffled(names))])
    with OurNode() as replica, replica.raw() as reading:
        fill(replica, len(names))
        replica.call("SADD", "k", *names)
        steps = {command: reading.call(*command, 0, "COUNT", 150) for command in [("SCAN",), ("SSCAN", "k")]}
        follow(replica, node)
        for command, (cursor, found) in steps.items():
            cursor, rest = reading.call(*command, cursor, "COUNT", 1000)
            assert cursor == b"0"
            assert_once(Counter(found + rest), names)


def test_the_pages_of_a_small_collection_can_come_from_different_nodes(connection: RawConnection) -> None:
    """Redis returns a small collection at once, so its scan is complete with any choice of nodes."""
    members = [b"%d" % number for number in range(100)]
    with OurNode() as other:
        run(connection, [("FLUSHALL",), ("SADD", "k", *members)])
        other.call("SADD", "k", *members)
        cursor, found = connection.call("SSCAN", "k", 0, "COUNT", 50)
        assert 0 < int(cursor) < 2**31
        assert_once(Counter(found + other.call("SSCAN", "k", cursor, "COUNT", 50)[1]), members)


def test_a_scan_of_a_slot_that_becomes_small_returns_each_key_once() -> None:
    keys, others = ([b"{b}%b%d" % (name, number) for number in range(600)] for name in (b"key", b"other"))
    with OurNode(cluster=True, compatible_with="valkey-9.1") as node, node.raw() as connection:
        node.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: node.cluster_info()["cluster_state"] == "ok")
        connection.call(*mset(keys + others))
        writes = iter([[], [("DEL", *keys), mset(shuffled(keys))], [], [("DEL", *others)]])
        assert_once(scan(connection, ("CLUSTERSCAN",), 100, lambda: run(connection, next(writes, []))), keys)
