"""Atomic slot migrations between real processes: the replies to clients at the switch, a crash, and old files."""

from __future__ import annotations

import itertools
import re
import select
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import Any

import pytest

from tests.support.clusters import NOT_YET, ClusterFixture, key_slot, nodes_seen_by
from tests.support.relay import Relay
from tests.support.servers import Server
from tests.support.waiting import eventually
from tests.support.wire import RawConnection, ReplyError

pytestmark = pytest.mark.slow

KEYS = 200
PING_INTERVAL_MS = 250
"""Only pings spread an announced port, and a long node timeout makes them rare by default."""
_TAGS = (tag for number in itertools.count() if key_slot(tag := b"{%d}" % number) < 5000)


class Move:
    """The move of one slot with keys from the first shard to the second."""

    def __init__(self, cluster: ClusterFixture) -> None:
        self.cluster = cluster
        cluster.wait_ok()
        self.source, self.target = cluster.master_of(5000), cluster.master_of(10_000)
        self.tag = next(tag for tag in _TAGS if cluster.master_of(key_slot(tag)) is self.source)
        self.slot = key_slot(self.tag)
        self.keys = [self.tag + b"%d" % number for number in range(KEYS)]
        self.source.call("MSET", *(word for key in self.keys for word in (key, key)))
        cluster.wait_in_sync()

    def begin(self) -> None:
        target_id = self.cluster.node_id(self.target)
        assert self.source.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", self.slot, self.slot, "NODE", target_id)

    @contextmanager
    def relayed(self) -> Iterator[Relay]:
        """Let all nodes reach the target through a relay. The source's replica needs that after a failover."""
        cluster = self.cluster
        with Relay(self.target.port) as relay:
            self.target.call("CONFIG", "SET", "cluster-announce-port", relay.port)
            eventually(lambda: all(cluster.view_of(self.target, on=node).port == relay.port for node in cluster.nodes))
            yield relay
            if self.target.running:
                self.target.call("CONFIG", "SET", "cluster-announce-port", 0)

    def begin_until(self, relay: Relay, message: bytes) -> None:
        relay.hold_at(message)
        self.begin()
        eventually(lambda: relay.is_holding)

    def report(self, node: Server) -> dict[bytes, Any]:
        """Return the latest entry of CLUSTER GETSLOTMIGRATIONS for the slot."""
        reports = [dict(zip(one[::2], one[1::2], strict=True)) for one in node.call("CLUSTER", "GETSLOTMIGRATIONS")]
        return next((one for one in reports if one[b"slot_ranges"] == b"%d-%d" % (self.slot, self.slot)), {})

    def wait_for(self, state: bytes, node: Server) -> None:
        eventually(lambda: self.report(node).get(b"state") == state, ignore=NOT_YET, message=self._logs)

    def _logs(self) -> str:
        return "\n".join(f"{node}\n{node.log_text()[-1500:]}" for node in self.cluster.nodes)

    def settle(self) -> None:
        """Wait until no node names a relay's port, and all replicas are in sync."""
        cluster = self.cluster
        ports = {node.port for node in cluster.nodes}
        eventually(lambda: all({view.port for view in nodes_seen_by(one).values()} == ports for one in cluster.nodes))
        cluster.wait_ok()
        cluster.wait_in_sync()

    def _wait_for_keys(self, node: Server, count: int) -> None:
        eventually(lambda: len(node.call("KEYS", self.tag + b"[0-9]*")) == count, ignore=NOT_YET)

    def assert_moved(self) -> None:
        """Check that only the second shard has the keys, and that all nodes agree."""
        cluster = self.cluster
        self.settle()
        owner = cluster.master_of(10_000)
        assert cluster.master_of(self.slot) is owner
        assert owner.call("MGET", *self.keys) == self.keys
        for node in cluster.nodes:
            expected = KEYS if node in (owner, *cluster.replicas_of(owner)) else 0
            self._wait_for_keys(node, expected)
            assert "Traceback" not in node.log_text()


@pytest.fixture(scope="module")
def cluster() -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=3, replicas=1, cluster_ping_interval=PING_INTERVAL_MS) as fixture:
        yield fixture.prevent_failovers()


def assert_silent(node: Server, *connections: RawConnection) -> None:
    node.call("PING")  # The pass that could have sent something is over then.
    assert not select.select([connection.sock for connection in connections], [], [], 0)[0]


def wait_for_blocked(node: Server, count: int) -> None:
    eventually(lambda: len(re.findall(rb" flags=x?b ", node.call("CLIENT", "LIST"))) == count)


def _assert_only_writes_to_the_slot_pause(client: RawConnection, paused: bytes, other: bytes) -> None:
    run, scratch = "return redis.call(unpack(ARGV))", other + b"scratch"
    assert client.call("PFCOUNT", paused + b"hll") == 0
    assert client.call("EVAL_RO", run, 1, paused, "GET", paused) == paused
    assert client.call("EVAL", run, 1, scratch, "GET", paused) == paused
    assert client.call("EVAL", run, 1, scratch, "INCR", scratch) == 1
    assert client.call("EVAL", run, 0, "INCR", scratch) == 2
    client.call("MULTI")
    client.call("EVAL", run, 1, scratch, "DEL", scratch)
    assert client.call("EXEC") == [1]
    for words in (("DEL", paused), ("RENAME", paused, paused + b"new"), ("FLUSHALL",)):
        assert "non local key" in str(client.ask("EVAL", run, 1, scratch, *words))
    second_write = "redis.call('DEL', KEYS[1]) return redis.call('DEL', ARGV[1])"
    assert "non local key" in str(client.ask("EVAL", second_write, 1, scratch, paused))


def test_clients_wait_at_the_switch_and_get_one_redirection(cluster: ClusterFixture) -> None:
    move = Move(cluster)
    source, key, other = move.source, move.keys[0], next(_TAGS)
    (source_replica,) = cluster.replicas_of(source)
    with move.relayed() as relay, ExitStack() as stack:
        writer, script, transaction, keyless, reader, blocked, subscriber = (
            stack.enter_context(source.raw()) for _ in range(7)
        )
        cacher = stack.enter_context(source.raw())
        cacher.call("HELLO", 3)
        cacher.call("CLIENT", "TRACKING", "ON")
        cacher.call("GET", other + b"stays")
        subscriber.call("SSUBSCRIBE", move.tag)
        blocked.send("BLPOP", move.tag + b"list", 0)
        transaction.call("MULTI")
        transaction.call("DEL", key)

        move.begin_until(relay, b"REQUEST-FAILOVER")
        writer.send("SET", key, "late")
        script.send("EVAL", "return redis.call('DEL', KEYS[1])", 1, key)
        transaction.send("EXEC")
        keyless.send("FUNCTION", "FLUSH")
        wait_for_blocked(source, 5)
        assert reader.call("GET", key) == key
        assert reader.call("SET", other, 1) == b"OK"
        _assert_only_writes_to_the_slot_pause(reader, key, other)
        cacher.call("MGET", key, move.tag + b"missing")
        assert move.target.call("KEYS", move.tag + b"*") == []
        report = move.report(source)
        assert (report[b"state"], report[b"keys_total"], report[b"keys_done"]) == (b"failover-paused", KEYS, KEYS)
        assert move.report(source_replica)[b"state"] == b"occurring-on-primary"

        relay.release_until(b"FAILOVER-GRANTED")
        eventually(lambda: relay.is_holding)
        assert keyless.reply() == b"OK"
        assert {cacher.reply()[1][0] for _ in range(2)} == {key, move.tag + b"missing"}
        reader.send("GET", key)
        wait_for_blocked(source, 5)
        assert source.call("INCR", other) == 2
        with source_replica.raw() as replica_reader:
            replica_reader.call("READONLY")
            assert str(replica_reader.ask("GET", key)).startswith("MOVED")
        redirected = (writer, script, transaction, reader, blocked)
        assert_silent(source, cacher, subscriber, *redirected)

        relay.release()
        assert {str(one.reply()) for one in redirected} == {f"MOVED {move.slot} 127.0.0.1:{relay.port}"}
        assert subscriber.reply()[:2] == [b"sunsubscribe", move.tag]
        move.wait_for(b"success", source)
    move.assert_moved()


def test_an_open_migration_refuses_harmful_commands_and_can_be_cancelled(cluster: ClusterFixture) -> None:
    move = Move(cluster)
    slot = move.slot
    with move.relayed() as relay:
        move.begin_until(relay, b"REQUEST-PAUSE")
        for node, word in ((move.source, "export"), (move.target, "import")):
            for words in (
                ("SETSLOT", slot, "STABLE"),
                ("ADDSLOTS", slot),
                ("DELSLOTSRANGE", 0, slot),
                ("FLUSHSLOTS",),
                ("REPLICATE", cluster.node_id(cluster.nodes[2])),
                ("RESET",),
            ):
                with pytest.raises(ReplyError, match=f"Slot {word} in progress"):
                    node.call("CLUSTER", *words)
        assert move.source.call("CLUSTER", "SETSLOT", 5000, "STABLE") == b"OK"
        assert move.source.call("CLUSTER", "CANCELSLOTMIGRATIONS") == b"OK"
        move.wait_for(b"cancelled", move.source)
        move.wait_for(b"failed", move.target)
    move.settle()
    assert move.source.call("MGET", *move.keys) == move.keys
    with pytest.raises(ReplyError, match="No migrations ongoing"):
        move.source.call("CLUSTER", "CANCELSLOTMIGRATIONS")


def test_a_flush_ends_the_move(cluster: ClusterFixture) -> None:
    move = Move(cluster)
    with move.relayed() as relay:
        move.begin_until(relay, b"REQUEST-PAUSE")
        move.target.call("FLUSHALL")
        relay.release()
        move.wait_for(b"failed", move.source)
    move.settle()
    assert move.report(move.source)[b"message"] == b"Data was flushed"
    assert move.source.call("MGET", *move.keys) == move.keys


def test_the_move_finishes_after_the_target_was_killed(cluster: ClusterFixture) -> None:
    """The simulator tries each change of master in each phase (simulation/test_interrupted_migrations.py)."""
    move = Move(cluster)
    (successor,) = cluster.replicas_of(move.target)
    with move.relayed() as relay:
        move.begin_until(relay, b"DONE")
        move.target.kill9()
        with cluster.detecting_failures():
            eventually(lambda: cluster.is_master(successor))
        relay.repair()
        relay.release()
        move.wait_for(b"success", move.source)
    move.target.start()
    move.assert_moved()


@pytest.mark.slow
def test_no_key_returns_from_the_old_snapshots_of_the_source_and_its_replica() -> None:
    with ClusterFixture(masters=2, replicas=1, save="3600 1") as cluster:
        move = Move(cluster.prevent_failovers())
        (replica,) = cluster.replicas_of(move.source)
        for node in (move.source, replica):
            node.call("SAVE")
        move.begin()
        for node in (move.source, replica):
            move.wait_for(b"success", node)
        for node in (replica, move.source):
            node.kill9()
        for _ in range(2):
            _assert_starts_without_keys(move, move.source)
        _assert_starts_without_keys(move, replica, "CLUSTER", "FAILOVER", "TAKEOVER")


@pytest.mark.ci
def test_a_backup_from_before_a_migration_keeps_its_keys_and_shows_their_slot_as_open() -> None:
    with ClusterFixture(masters=2, save="3600 1") as cluster:
        move = Move(cluster.prevent_failovers())
        source = move.source
        source.call("SAVE")
        dump = Path(source.call("CONFIG", "GET", "dir")[1].decode(), "dump.rdb")
        # A backup of 2001. The reader does not check a sum of zero.
        backup = re.sub(rb"(?s)(?<=ctime\xc2).{4}", b"AAA;", dump.read_bytes()[:-8], count=1) + bytes(8)
        move.begin()
        move.wait_for(b"success", source)
        source.kill9()
        dump.write_bytes(backup)
        for _ in range(2):  # At the second start, the file is older than nodes.conf.
            source.start()
            assert eventually(lambda: [source.call("DBSIZE")], ignore=NOT_YET) == [KEYS]
            assert b"-<-" in source.call("CLUSTER", "NODES")  # As in Redis, so check reports it, and fix moves them.
            source.kill9()


def _assert_starts_without_keys(move: Move, node: Server, *order: str) -> None:
    node.start()
    assert eventually(lambda: [node.call("DBSIZE")], ignore=NOT_YET) == [0]
    if order:
        node.call(*order)
    move.wait_for(b"success", node)
    assert b"-<-" not in node.call("CLUSTER", "NODES")
    assert f"Deleting {KEYS} keys of slots that have moved away" in node.log_text()
    node.kill9()
