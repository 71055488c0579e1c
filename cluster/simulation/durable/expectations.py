"""The checks that the stories of durable shards make at certain moments (see faults.KINDS)."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.steps import for_all, for_each
from cluster.simulation.durable.world import DurableWorld

if TYPE_CHECKING:
    from cluster.simulation.faults import Perform

ANSWER_MS: Final = 600
"""A working master gets acknowledgements at least this often."""
RECENT_MS: Final = 1500
"""An election that has begun within this time may still be going on."""
POLL_MS: Final = 500
"""An election begins within this time after the master has been silent for the node timeout."""


def _each(holds: Callable[[DurableNode], bool], complaint: str) -> Perform:
    return for_each(lambda world, node, _value: holds(node) or world.checker.fail(f"{node} {complaint}"))


def _together(holds: Callable[[list[DurableNode]], bool], complaint: str) -> Perform:
    """Return the check of the fault's nodes, or of all nodes if it names none."""

    def check(world: DurableWorld, nodes: list[DurableNode], _value: int) -> None:
        if not holds(nodes or world.durable_nodes):
            world.checker.fail(complaint)

    return for_all(check)


def _serving(nodes: list[DurableNode]) -> list[DurableNode]:
    return [node for node in nodes if node.leads and node.admits_clients()]


def _commit(nodes: list[DurableNode]) -> bool:
    return any(node.now_ms - node.durability.commits.answered_ms <= ANSWER_MS for node in _serving(nodes))


def _elect(nodes: list[DurableNode]) -> bool:
    """Return False if two of three members have complete data, and an election is overdue."""
    are_complete = all(
        node.is_awake and node.has_complete_data and len(node.shard.charter.members) == 3 for node in nodes
    )
    return not are_complete or any(
        node.leads
        or node.now_ms - node.shard.term_began_ms < RECENT_MS
        or node.now_ms - node.shard.heard_ms < node.settings.cluster_node_timeout + POLL_MS
        for node in nodes
    )


def _has_own_shard(master: DurableNode) -> bool:
    """Return whether this node is the only master with the id of its shard."""
    assert isinstance(master.world, DurableWorld)
    return [node for node in master.world.nodes_of_shard(master.shard.charter.shard_id) if node.leads] == [master]


def _has_continued(node: DurableNode) -> bool:
    """Return whether this process has begun no full synchronisation."""
    return not any("Full resync from master" in line and int(line.split()[0]) >= node.started_ms for line in node.log)


EXPECTATIONS: Final[dict[str, Perform]] = {
    "expect-master": _together(lambda nodes: bool(_serving(nodes)), "a healthy majority has elected no master"),
    "expect-majority": _together(
        lambda nodes: bool(_serving(nodes)), "changes of members have cost the healthy nodes their majority"
    ),
    "expect-no-master": _together(
        lambda nodes: not _serving(nodes), "a master serves although a replica does not know that the shard is durable"
    ),
    "expect-one-master": _together(
        lambda nodes: sum(node.leads for node in nodes) <= 1, "two masters reach each other, and both stay"
    ),
    "expect-commits": _together(_commit, "no master commits writes, although a majority is there"),
    "expect-election": _together(_elect, "two of three members have complete data, and elect no master"),
    "expect-durable": _each(lambda node: node.shard.is_active, "has ended durable writes without a majority"),
    "expect-no-end": _each(lambda node: node.settings.durable_writes != "no", "takes the order although it is cut off"),
    "expect-no-copy": _each(_has_continued, "needs a full copy after its restart"),
    "expect-replica": _each(lambda node: node.state.myself.is_replica, "is a master without an election"),
    "expect-resigned": _each(lambda node: node.shard.has_resigned, "does not step down without a majority"),
    "expect-cut-off": _each(
        lambda node: not node.is_running or not node.admits_clients(), "admits clients, although it is cut off"
    ),
    "expect-first-term": _each(lambda node: node.shard.term == 1, "has seen an election without a reason"),
    "expect-own-shard": _each(_has_own_shard, "has no shard with an id of its own"),
    "expect-ordinary": _each(lambda node: not node.shard.is_active, "begins durable writes without a replica"),
    "expect-not-elected": _each(lambda node: not node.shard.leads, "is elected without complete data"),
    "expect-no-takeover": _each(
        lambda node: not any("taking over without" in line for line in node.log), "has taken over alone"
    ),
}
"""The rows of ``faults.KINDS`` for these checks."""
