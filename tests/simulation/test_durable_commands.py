"""The commands of operators and unusual clients in durable shards: which replies wait for a majority, which fail."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager

import hiredis
import pytest

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.extensions.durability.group_commit import DELAY_MS_MAX
from cluster.node.durable.adapter import DurableMode
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.system.network import LOOPBACK, Endpoint
from cluster.simulation.world import World
from cluster.slots.hashing import key_slot
from tests.support.simulated_clusters import given_cluster
from tests.support.wire import encode

pytestmark = pytest.mark.slow

TIMEOUT_MS = 20_000


class Client:
    """A connection that also shows single replies of a pipeline, and published messages."""

    def __init__(self, node: Node) -> None:
        self._world, self._reader, self.end = node.world, hiredis.Reader(), Endpoint(node)
        node.network.connect(self.end, LOOPBACK, PORT)

    def ask(self, *requests: tuple[Word, ...]) -> list[Reply]:
        """Send a pipeline, and return all that has arrived 100 ms later."""
        if requests:
            self._world.network.send(self.end, b"".join(encode(*request) for request in requests))
        self._world.run(100)
        return self.replies()

    def replies(self) -> list[Reply]:
        self._reader.feed(self.end.read(len(self.end.received)) if self.end.received else b"")
        replies = []
        while (reply := self._reader.gets()) is not False:
            replies.append(reply)
        return replies


def started(masters: int = 1, mode: str = "yes") -> World:
    return given_cluster(masters, 1, durable_writes=mode, cluster_node_timeout=TIMEOUT_MS, appendonly=False, save="")


@contextmanager
def stopped(node: Node) -> Iterator[None]:
    node.stop()
    yield
    node.resume()


def info(node: Node) -> dict[str, str]:
    return dict(line.split(":", 1) for line in node.command("CLUSTER", "INFO").decode().splitlines())


@pytest.mark.parametrize(("mode", "last"), [("OFF", ("CLIENT", "REPLY", "ON")), ("SKIP", ("ECHO", "OK"))])
def test_a_reply_waits_for_earlier_writes_that_have_no_reply(mode: str, last: tuple[str, ...]) -> None:
    master, replica = started().nodes
    writer = Client(master)

    with stopped(replica):
        assert writer.ask(("CLIENT", "REPLY", mode), ("SET", "k", "1")) == []
        assert master.key_count == 1
        assert writer.ask(last) == []

    assert writer.ask() == [b"OK"]


def test_changes_of_slots_and_of_the_mode_wait_for_a_majority() -> None:
    master, replica = started().nodes
    operator = Client(master)
    for request in (
        ("CLUSTER", "DELSLOTS", "1"),
        ("CLUSTER", "ADDSLOTSRANGE", "1", "1"),
        ("CONFIG", "SET", "durable-writes", "on-request"),
        ("CONFIG", "SET", "durable-writes", "yes"),
    ):
        mode = info(master)["durable_writes"]
        with stopped(replica):
            assert operator.ask(request) == []
            assert info(master)["durable_writes"] == mode
        assert operator.ask() == [b"OK"]
    master.world.converge()


def test_changes_of_slots_in_a_script_or_a_transaction_wait_for_a_majority() -> None:
    master, replica = started(mode="on-request").nodes
    operator = Client(master)

    with stopped(replica):
        assert operator.ask(("EVAL", "return redis.call('CLUSTER', 'DELSLOTS', 1)", 0)) == []
        assert info(master)["cluster_slots_assigned"] == "16383"
    assert operator.ask() == [b"OK"]

    assert operator.ask(("MULTI",), ("CLUSTER", "ADDSLOTS", 1)) == [b"OK", b"QUEUED"]
    with stopped(replica):
        assert operator.ask(("EXEC",)) == []
        assert info(master)["cluster_slots_assigned"] == "16384"
    assert operator.ask() == [[b"OK"]]
    master.world.converge()


def test_a_shard_begins_with_all_nodes_and_refuses_changes_without_a_majority() -> None:
    world = started(mode="no")
    master, replica = world.nodes
    switch_on = ("CONFIG", "SET", "durable-writes", "yes")
    with stopped(replica):
        with pytest.raises(CommandError, match=f"Node {replica.node_id} is unreachable or not in sync"):
            master.command(*switch_on, wait_ms=TIMEOUT_MS)
        assert "durable_state" not in info(master)
    world.run(100)
    assert master.command(*switch_on, wait_ms=TIMEOUT_MS) == b"OK"
    assert info(replica)["durable_members"].count(",") == 1

    operator = Client(master)
    replica.stop()
    assert operator.ask(("MULTI",), ("CONFIG", "SET", "durable-writes", "no"), ("EXEC",)) == [b"OK", b"QUEUED"]
    replica.kill()
    world.run_until(lambda: operator.end.received)
    assert "CLUSTERDOWN" in str(operator.ask())

    for request in (("CLUSTER", "FLUSHSLOTS"), ("CLUSTER", "DELSLOTSRANGE", 0, 9)):
        with pytest.raises(CommandError, match="CLUSTERDOWN"):
            master.command(*request, wait_ms=TIMEOUT_MS)
    assert (info(master)["durable_writes"], info(master)["cluster_slots_assigned"]) == ("yes", "16384")


def test_other_nodes_get_a_message_only_after_the_writes_before_it() -> None:
    world = started(2, "on-request")
    master, other, replica, _ = world.nodes
    writer, subscriber = Client(master), Client(other)
    subscriber.ask(("SUBSCRIBE", "news"))
    assert writer.ask(("CLIENT", "DURABLE", "ON")) == [b"OK"]

    def messages() -> list[bytes]:
        return [text for _, _, text in subscriber.ask()]

    with stopped(replica):
        assert master.command("PUBLISH", "news", "at once") == 0
        assert messages() == [b"at once"]
        script = "redis.call('PUBLISH', 'news', 'first') redis.call('SET', KEYS[1], 'x')"
        assert writer.ask(("EVAL", script, 1, "b"), ("PUBLISH", "news", "second")) == []
        assert master.command("PUBLISH", "news", "third") == 0
        assert messages() == []
    assert messages() == [b"first", b"second", b"third"]
    assert writer.ask() == [None, 0]

    with stopped(replica):
        assert writer.ask(("SET", "b", "in doubt"), ("PUBLISH", "news", "in doubt")) == []
        master.command("CONFIG", "SET", "cluster-node-timeout", 200)
        world.run_until(lambda: writer.end.has_input_ended, 1000)
        assert writer.ask() == []
        master.command("CONFIG", "SET", "cluster-node-timeout", TIMEOUT_MS)
    world.converge()
    master.command("PUBLISH", "news", "last")
    assert messages() == [b"last"]


def fail_over_as_durable(world: World, shard: list[Node]) -> Node:
    """Restart the master with durable-writes, and kill it when the shard is complete. Return its successor."""
    first, *replicas = shard
    first.kill()
    first.directives["durable_writes"] = "yes"
    first.start()

    def is_member(node: Node) -> bool:
        fields = {} if node.is_loading else info(node)
        return fields.get("durable_members", "").count(",") == 2 and fields["durable_state"] == "ok"

    world.run_until(lambda: all(map(is_member, shard)))
    first.kill()
    world.run_until(lambda: any(node.is_master and info(node)["durable_state"] == "ok" for node in replicas))
    return next(node for node in replicas if node.is_master)


@pytest.mark.ci
def test_a_slot_that_was_open_before_durable_writes_survives_the_masters_of_both_shards() -> None:
    slot = key_slot(b"b")
    world = given_cluster(
        2, 2, appendfsync="always", cluster_node_timeout=TIMEOUT_MS, cluster_require_full_coverage=False
    )
    source, target = world.nodes[:2]
    source.command("MSET", "{b}moved", "1", "{b}left", "2")
    target.command("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id, wait_ms=1000)
    source.command("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id, wait_ms=1000)
    assert source.command("MIGRATE", target.ip, PORT, "{b}moved", 0, 5000, wait_ms=1000) == b"OK"
    with pytest.raises(CommandError, match=f"Slot {slot} is being migrated key by key"):
        source.command("CONFIG", "SET", "durable-writes", "yes", wait_ms=1000)

    source, target = (fail_over_as_durable(world, shard) for shard in (world.nodes[::2], world.nodes[1::2]))

    client = Client(source)
    world.run_until(lambda: list(map(str, client.ask(("GET", "{b}moved")))) == [f"ASK {slot} {target.ip}:{PORT}"], 1000)
    assert source.command("MIGRATE", target.ip, PORT, "{b}left", 0, 5000, wait_ms=1000) == b"OK"
    assert target.command("CLUSTER", "SETSLOT", slot, "NODE", target.node_id, wait_ms=1000) == b"OK"
    assert target.state.owners[slot] is target.state.nodes[source.node_id]
    assert source.command("CLUSTER", "SETSLOT", slot, "NODE", target.node_id, wait_ms=1000) == b"OK"
    world.run_until(lambda: target.claims(slot))
    assert target.command("MGET", "{b}moved", "{b}left", wait_ms=1000) == [b"1", b"2"]

    with pytest.raises(CommandError, match="cannot be migrated key by key"):
        target.command("CLUSTER", "SETSLOT", slot, "MIGRATING", source.node_id, wait_ms=1000)


@pytest.mark.ci
def test_durable_write_waits_for_one_sync_because_master_and_replica_sync_at_the_same_time() -> None:
    world, sync_ms = started(), 60
    client = Client(world.nodes[0])
    for node in world.nodes:
        node.disk.sync_ms = sync_ms

    assert client.ask(("SET", "key", "value")) == [b"OK"]  # It waits for 100 ms, which is less than two syncs.


@pytest.mark.ci
def test_durable_write_is_not_acknowledged_before_the_sync_of_a_master_that_the_majority_needs() -> None:
    world = started()
    master, replica = world.nodes
    client = Client(master)
    master.disk.sync_ms = 150

    assert client.ask(("SET", "key", "value")) == []
    assert replica.server.keyspace.databases[0].exists(b"key")
    assert client.ask() == [b"OK"]


def latencies_on_slow_disks(sync_ms: int, first_writes_ms: list[int], writes: int) -> list[list[int]]:
    """Return the latencies of clients that each begin at their own time, and send a write after each reply."""
    world = started()
    clients = [Client(world.nodes[0]) for _ in first_writes_ms]
    for node in world.nodes:
        node.disk.sync_ms = sync_ms
    sent_ms, found = [world.now_ms + delay_ms for delay_ms in first_writes_ms], [[] for _ in clients]
    for _ in range(3 * sync_ms * writes + max(first_writes_ms)):
        for number, client in enumerate(clients):
            if client.replies():
                found[number].append(world.now_ms - sent_ms[number])
                sent_ms[number] = world.now_ms
            if sent_ms[number] == world.now_ms and len(found[number]) < writes:
                world.network.send(client.end, encode("SET", "key", "value"))
        world.run(1)
    return found


@pytest.mark.ci
def test_durable_writers_that_begin_during_each_others_syncs_come_to_share_one() -> None:
    for latencies in latencies_on_slow_disks(40, [0, 20, 30], writes=6):
        assert len(latencies) == 6 and max(latencies[2:]) < 1.5 * 40


@pytest.mark.ci
def test_durable_write_waits_at_most_a_quarter_of_a_sync_for_a_client_that_does_not_return() -> None:
    (first,), (second,) = latencies_on_slow_disks(40, [0, 20], writes=1)
    assert first < 1.25 * 40
    assert 20 + second <= first + 1.25 * 40 + 8


def test_delayed_durable_write_goes_on_although_the_delay_ends_within_an_iteration(monkeypatch) -> None:
    second_step = DurableMode.store_and_acknowledge

    def late_second_step(mode: DurableMode) -> bool:
        late_ms = clock.monotonic_ms() + DELAY_MS_MAX
        with monkeypatch.context() as patch:
            if mode.engine.is_batching:
                patch.setattr(clock, "monotonic_ms", lambda: late_ms)
            return second_step(mode)

    monkeypatch.setattr(DurableMode, "store_and_acknowledge", late_second_step)
    (first,), (second,) = latencies_on_slow_disks(40, [0, 20], writes=1)
    assert 20 + second <= first + 1.25 * 40 + 8
