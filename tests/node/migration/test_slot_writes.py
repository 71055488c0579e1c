"""The choice of the writes that a link of an atomic slot migration gets."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from cluster.base.unexpected_exceptions import reraise
from cluster.node.migration.slot_writes import LATE_WRITE, MIXED_WRITE, SlotWrites
from cluster.slots.hashing import key_slot
from cluster.slots.migration_effects import Link
from cluster.store.keyspace.effects import Housekeeping
from cluster.store.persistence.function_payload import dump_libraries
from tests.support.sessions import ServerHarness
from tests.support.wire import encode

LIBRARY = "#!lua name=one\nredis.register_function('f', function() return 1 end)"


class Watched:
    """A server whose slots of the tags {a} and {b} move on two links."""

    def __init__(self, bench: ServerHarness) -> None:
        self.server, self.client = bench.server, bench.connect()
        self.writes = SlotWrites(bench.server.commands, reraise)
        self.link, other = (Link("", 1 << key_slot(tag), "", True, takes_data=True) for tag in (b"a", b"b"))
        self.sent: list[bytes] = []
        self.sent_to_other: list[bytes] = []
        self.writes.add(self.link, self.sent.append)
        self.writes.add(other, self.sent_to_other.append)
        bench.server.event_loop.export_writes = self.writes.feed
        bench.server.conditions.refresh()

    def run(self, requests: str) -> None:
        assert b"-ERR" not in self.client.pipeline(*(tuple(request.split()) for request in requests.split(";")))


def encoded(requests: str) -> list[bytes]:
    return [encode(*request.split()) for request in requests.split(";") if request]


@pytest.fixture
def watched() -> Iterator[Watched]:
    with ServerHarness(compatible_with="redis-8.0") as bench:
        yield Watched(bench)


@pytest.mark.parametrize(
    ("requests", "sent"),
    [
        ("SET a 1; SET b 1; SET c 1; GET a; incr a", "SET a 1; incr a"),
        ("MULTI; SET a 1; SET c 1; InCr a; EXEC", "SET a 1; InCr a"),
        ("SELECT 2; SET c 1; SET a 1; MOVE a 0; SELECT 0; DEL a", "SELECT 2; SET a 1; MOVE a 0; SELECT 0; DEL a"),
        ("MSET {a}1 1 {a}2 2; COPY {a}1 {a}3 DB 1", "MSET {a}1 1 {a}2 2; COPY {a}1 {a}3 DB 1"),
        ("SADD a 1; SORT a STORE {a}1; ZUNIONSTORE {a}2 1 a", "SADD a 1; SORT a STORE {a}1; ZUNIONSTORE {a}2 1 a"),
        ("XGROUP CREATE a g 0 MKSTREAM; XGROUP CREATE c a 0 MKSTREAM", "XGROUP CREATE a g 0 MKSTREAM"),
        ("SET a 1; SET b 1; SET c 1; DEL c a b", "SET a 1; DEL a"),
        ("EVAL redis.call('SET','c',1)redis.call('SET','a',2) 0", "SET a 2"),
        ("EVAL redis.set_repl(redis.REPL_AOF)redis.call('SET','a',1) 0", ""),
        ("EVAL redis.set_repl(redis.REPL_REPLICA)redis.call('SET','a',1) 0", "SET a 1"),
    ],
)
def test_a_link_gets_the_effects_on_its_slots(watched: Watched, requests: str, sent: str) -> None:
    watched.run(requests)
    assert watched.sent == encoded(sent)
    assert not watched.link.lost


def test_the_database_can_be_named_again(watched: Watched) -> None:
    for requests in ("SET a 1", "INCR a; SELECT 2; SET a 2", "INCR a", "SELECT 0; INCR a"):
        watched.run(requests)
        watched.writes.select_again(watched.link)
    assert watched.sent == encoded("SET a 1; INCR a; SELECT 2; SET a 2; SELECT 2; INCR a; SELECT 0; INCR a")


def test_messages_of_shard_channels_stay(watched: Watched) -> None:
    watched.writes.feed([(0, [b"SPUBLISH", b"a", b"text"]), (0, [b"PUBLISH", b"a", b"text"])])
    assert not watched.sent


def test_an_expiry_is_sent_even_if_clients_have_no_del(watched: Watched) -> None:
    watched.server.commands.rename(b"del", b"")
    watched.server.keyspace.databases[0].load(b"a", b"1", 1)
    watched.run("GET a")
    assert watched.sent == encoded("DEL a")


def test_only_a_write_of_a_client_ends_a_link_that_takes_no_data(watched: Watched) -> None:
    watched.link.takes_data = False
    watched.writes.feed([(0, Housekeeping((b"DEL", b"a"))), (0, [b"PFCOUNT", b"a"])])
    watched.run("SET b 1")
    assert not watched.link.lost
    watched.run("SET a 1")
    assert (watched.link.lost, watched.sent) == (LATE_WRITE, [])


def test_a_write_that_cannot_be_divided_ends_the_link(watched: Watched) -> None:
    watched.run("SET c 1; RENAME c a")
    assert (watched.link.lost, watched.sent) == (MIXED_WRITE, [])


def test_a_flush_ends_the_move(watched: Watched) -> None:
    watched.run("FLUSHDB")
    assert (watched.link.failure, watched.sent) == ("Data was flushed", [])


def test_all_links_are_offered_new_libraries_and_get_no_deletion(watched: Watched) -> None:
    changed = LIBRARY + " -- changed"
    watched.client.pipeline(
        ("FUNCTION", "LOAD", LIBRARY),
        ("FUNCTION", "RESTORE", dump_libraries([changed.encode()]), "FLUSH"),
        ("FUNCTION", "DELETE", "one"),
    )
    expected = [encode("CLUSTER", "SYNCSLOTS", "LIBRARY", source) for source in (LIBRARY, changed)]
    assert watched.sent == watched.sent_to_other == expected


def test_a_new_vector_set_ends_a_move_to_valkey(watched: Watched) -> None:
    watched.run("VADD a VALUES 1 1 first")
    assert len(watched.sent) == 1
    watched.link.is_hashslot = False
    watched.run("VADD a VALUES 1 1 second")
    assert (watched.link.failure, len(watched.sent)) == ("Key 'a' is a vector set, which Valkey cannot hold", 1)


def test_a_removed_link_gets_nothing(watched: Watched) -> None:
    watched.writes.remove(watched.link)
    watched.run("SET a 1; SET b 1")
    assert (watched.sent, watched.sent_to_other) == ([], encoded("SET b 1"))


def test_valkey_gets_no_read_and_no_offer(watched: Watched) -> None:
    watched.link.is_hashslot = False
    watched.run("PFADD a 1; PFCOUNT a")
    watched.client.ask("FUNCTION", "LOAD", LIBRARY)
    assert watched.sent == encoded("PFADD a 1")
