"""Rolling back a command whose result could not be saved."""

from __future__ import annotations

from collections.abc import Callable
from unittest.mock import Mock

import attrs
import pytest

from cluster.base.errors import CommandError
from cluster.commands.management import cluster as handlers
from cluster.commands.management.cluster_setslot import cluster_setslot
from cluster.failover.operations import ClusterOperations, FailoverMode
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.nodes_conf.checkpoint import Scope
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.simulation.checkers.records import inconsistency
from tests.support.costs import allocated_bytes
from tests.support.engines import EngineHarness, node_id

ORDERS: dict[str, Callable[[ClusterOperations, int], object]] = {
    "addslots": lambda operations, now_ms: operations.add_slots([(5, 9)], now_ms),
    "delslots": lambda operations, now_ms: operations.delete_slots([(0, 3)], now_ms),
    "flushslots": lambda operations, now_ms: operations.flush_slots(now_ms),
    "migrating": lambda operations, now_ms: operations.set_slot_migrating(1, node_id("a"), now_ms),
    "importing": lambda operations, now_ms: operations.set_slot_importing(100, node_id("a"), now_ms),
    "node": lambda operations, now_ms: operations.set_slot_node(1, node_id("a"), now_ms),
    "stable": lambda operations, now_ms: operations.set_slot_stable(101, now_ms),
    "forget": lambda operations, now_ms: operations.forget(node_id("b"), now_ms),
    "bumpepoch": lambda operations, now_ms: operations.bump_epoch(now_ms),
    "reset": lambda operations, now_ms: operations.reset(True, now_ms),
}
ORDERS_TO_REPLICAS: dict[str, Callable[[ClusterOperations, int], object]] = {
    "replicate": lambda operations, now_ms: operations.replicate(node_id("c"), now_ms),
    "takeover": lambda operations, now_ms: operations.failover(FailoverMode.TAKEOVER, now_ms),
    "reset": lambda operations, now_ms: operations.reset(False, now_ms),
}


@pytest.mark.parametrize("name", [*ORDERS, *(f"{name} (replica)" for name in ORDERS_TO_REPLICAS)])
def test_rollback_of_a_cluster_command_restores_the_whole_cluster_state(name: str) -> None:
    is_replica = name.endswith("(replica)")
    bench = EngineHarness(slots=[] if is_replica else range(5), epoch=1)
    peer = bench.peer("a", slots=range(100, 200), epoch=2)
    bench.peer("b", of=peer)
    bench.peer("c", slots=[300], epoch=3)
    if is_replica:
        bench.replicate(peer)
    else:
        bench.do(bench.engine.operations.set_slot_importing(101, peer.node_id, bench.now_ms))
    state = bench.state
    before = (format_nodes_conf(state), repr(state), [repr(node) for node in state.nodes.values()])
    containers = (state.owners, state.nodes, state.importing, peer.replicas, state.myself.slots)
    links = [node.link for node in state.nodes.values()]
    checkpoint = bench.engine.checkpoint()

    order = ORDERS_TO_REPLICAS[name.split(maxsplit=1)[0]] if is_replica else ORDERS[name]
    order(bench.engine.operations, bench.now_ms)
    assert (format_nodes_conf(state), repr(state)) != before[:2]
    checkpoint.restore()

    assert (format_nodes_conf(state), repr(state), [repr(node) for node in state.nodes.values()]) == before
    assert [node.link for node in state.nodes.values()] == links
    assert all(link is None or link.is_open for link in links)
    now = (state.owners, state.nodes, state.importing, peer.replicas, state.myself.slots)
    assert all(one is other for one, other in zip(containers, now, strict=True))
    assert inconsistency(state) is None
    assert bench.engine.before_sleep(bench.now_ms) == []


def test_rollback_checkpoint_of_setslot_stays_small_after_thousands_of_slot_migrations() -> None:
    bench = EngineHarness(slots=range(1, 5000), epoch=1)
    state, peer = bench.state, bench.peer("a", slots=[0, 5000], epoch=2)
    state.recent_migrations.imported.update(dict.fromkeys(range(1, 5000), (peer, bench.now_ms)))
    bench.do(bench.engine.operations.set_slot_importing(0, peer.node_id, bench.now_ms))
    before = (format_nodes_conf(state), list(state.recent_migrations.imported.items()))
    scope = Scope([state.myself, peer], [0])

    assert allocated_bytes([lambda: bench.engine.checkpoint(scope)]) < 30_000
    checkpoint = bench.engine.checkpoint(scope)
    bench.engine.operations.set_slot_node(0, state.myself.node_id, bench.now_ms)
    checkpoint.restore()

    assert (format_nodes_conf(state), list(state.recent_migrations.imported.items())) == before


@pytest.mark.parametrize(("slot", "new_owner"), [(0, "myself"), (1, "a"), (4999, "a"), (5000, "c"), (9000, "c")])
def test_rollback_of_setslot_node_restores_the_slot_without_copying_the_slot_table(slot: int, new_owner: str) -> None:
    """As Valkey, a master with replicas tries out every CLUSTER SETSLOT, and takes it back."""
    bench = EngineHarness(slots=range(1, 5000), epoch=1)
    state, peer = bench.state, bench.peer("a", slots=[0, 5000], epoch=2)
    bench.peer("c", slots=[5001], epoch=3)
    state.recent_migrations.imported.update({1: (peer, bench.now_ms - 1), 2: (peer, bench.now_ms)})
    bench.do(bench.engine.operations.set_slot_importing(0, peer.node_id, bench.now_ms))
    target = state.myself if new_owner == "myself" else state.nodes[node_id(new_owner)]
    before = (format_nodes_conf(state), list(state.recent_migrations.imported.items()), state.owners.copy())
    checkpoint = bench.engine.checkpoint(Scope({state.myself, target, state.owners[slot] or target}, [slot]))

    bench.engine.operations.set_slot_node(slot, target.node_id, bench.now_ms)
    assert state.owners[slot] is target is not before[2][slot]
    assert allocated_bytes([checkpoint.restore]) < 30_000

    assert (format_nodes_conf(state), list(state.recent_migrations.imported.items()), state.owners) == before
    assert inconsistency(state) is None


def content_of(value: object, *, is_root: bool = False) -> object:
    """Return a deep copy for comparisons, in which other nodes and links stay references."""
    if attrs.has(kind := type(value)) and (is_root or kind not in (Node, Link)):
        return [content_of(getattr(value, field.name)) for field in attrs.fields(kind)]
    return value.copy() if isinstance(value, list | dict | set | bytearray) else value


@pytest.mark.parametrize(
    "request_text",
    [
        *("addslots 7", "addslots 7 100", "addslotsrange 7 9", "addslotsrange 7 9 x y", "flushslots", "bumpepoch"),
        *("delslots 1 100", "delslotsrange 0 1 100 101", "meet 127.0.0.1 1", "forget A", "forget B", "forget unknown"),
        *("setslot 1 node A", "setslot 101 node M", "setslot 1 migrating A", "setslot 1,100 migrating A"),
    ],
)
def test_cluster_command_whose_save_fails_is_rolled_back_without_copying_uninvolved_nodes(request_text: str) -> None:
    bench = EngineHarness(slots=range(5), epoch=1)
    state, peer, bystander = bench.state, bench.peer("a", slots=[100, 101], epoch=2), bench.peer("z", slots=[300])
    bench.peer("b", of=peer)
    bench.report(peer, bench.peer("c"), NodeFlags.PFAIL)
    state.set_importing(101, peer)
    records = [state, *(each for node in state.nodes.values() for each in (node, node.link, node.inbound_link))]
    before = [content_of(record, is_root=True) for record in records]

    def fail_to_save(operation: Callable[[], object], scope: Scope) -> None:
        assert bystander not in scope.nodes
        checkpoint = bench.engine.checkpoint(scope)
        try:
            operation()
        finally:
            checkpoint.restore()
        raise OSError("the disk is full")

    server = Mock(cluster=state, engine=bench.engine, settings=bench.settings, migrations=None)
    server.bus.apply_and_save.side_effect = fail_to_save
    words = [node_id(word.lower()) if word.isupper() else word for word in request_text.split()]
    handler = cluster_setslot if words[0] == "setslot" else getattr(handlers, f"cluster_{words[0]}")
    with pytest.raises(CommandError):
        handler(Mock(server=server, is_plain=False, is_master_link=False), [b"cluster", *map(str.encode, words)])

    assert server.bus.apply_and_save.called
    assert [content_of(record, is_root=True) for record in records] == before
    assert bench.engine.before_sleep(bench.now_ms) == []
