"""The operator of the scenario ``durable-dense``: commands, settings and new machines as faults, and the repairs.

Invariants  The operator never destroys the last copy of a shard's data. The repairs only undo the operator's own
            changes. They send TAKEOVER to a shard that has lost the data of a majority, or whose nodes
            ask for it after another takeover, and to no other.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.clients.kinds import keys_of
from cluster.simulation.durable.dense_world import DenseWorld, Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.steps import command, for_each
from cluster.simulation.durable.world import REPAIR_MS, DurableWorld
from cluster.simulation.machines.server import DIR, SimulatedServer, address_of
from cluster.simulation.system.host import Host
from cluster.slots.ranges import compress

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

Order: TypeAlias = Callable[[DenseWorld, DurableNode, int], object]

PATIENCE_MS: Final = 3000
"""The time for which a shard that has lost a majority may try to return by itself."""
TAKEOVER_MS: Final = 8000
"""The time after which the operator repeats a TAKEOVER."""
ANSWER_MS: Final = 1000
"""The time for which the operator waits for a reply on which the next steps depend."""


def _ask(node: DurableNode, *words: Word) -> bool:
    """Send a command, and wait for the reply. Return whether the node has accepted the command."""
    if not node.is_awake or node.is_loading:
        return False
    replies: list[Reply] = []
    node.process.calls_until_crash = None
    node.request([list(words)], replies.extend)
    node.process.run_now()
    for _ in range(ANSWER_MS):
        if not replies:
            node.world.run(1)
    return not (replies and isinstance(replies[0], Exception))


def _for_each(order: Order) -> Perform:
    def step(world: DurableWorld, node: DurableNode, value: int) -> None:
        assert isinstance(world, DenseWorld)
        order(world, node, value)
        world.judge(world.team_of(node))

    return for_each(step)


def _focus(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Let the first nodes of the following faults be those of shard ``value``, and node 0 its master."""
    assert isinstance(world, DenseWorld)
    team = world.teams[value]
    master = team.master()
    world.hosts().sort(key=lambda node: (node not in team.nodes, node is not master))


# -- commands -------------------------------------------------------------------------------------------


def _switch(name: str) -> Perform:
    """Return the fault that sets a directive to ``yes`` (1) or ``no`` (0), until the next start."""
    return _for_each(lambda _world, node, value: node.order("CONFIG", "SET", name, "yes" if value else "no"))


def _set_durable_writes(world: DenseWorld, node: DurableNode, value: int) -> None:
    """Send the order. From a master's OK to ``yes`` on, the promise holds without further conditions."""

    def answered(replies: list[Reply]) -> None:
        team = world.team_of(node)
        if replies == [b"OK"] and value and node.leads and node is team.leader() and _has_members(team, node):
            world.begin_promise(team)

    if node.is_awake and not node.is_starting:
        node.request([["CONFIG", "SET", "durable-writes", "yes" if value else "no"]], answered)
        node.process.run_now()


def _has_members(team: Team, master: DurableNode) -> bool:
    """Return whether all nodes that the operator counts to the shard are members, and keep their data."""
    return master.settings.durable_writes == "yes" and team.keepers(master.shard.charter) == team.nodes


def _take_over(world: DenseWorld, node: DurableNode, _value: int) -> None:
    team = world.team_of(node)
    before_ms, team.takeover_ms = team.takeover_ms, world.now_ms
    if node.order("CLUSTER", "FAILOVER", "TAKEOVER"):
        world.checker.had_takeover = True
    else:
        team.takeover_ms = before_ms


def _may_lose(world: DenseWorld, node: DurableNode, *, is_reckless: bool) -> bool:
    """Return whether a majority keeps its data without this node. A reckless operator is content with one member."""
    team = world.team_of(node)
    charter = team.charter()
    if charter is None or not team.is_promised:
        return False
    others = [other for other in team.keepers(charter) if other is not node]
    return len(others) >= (1 if is_reckless else charter.quorum)


def _reset(world: DenseWorld, node: DurableNode, value: int, *, mode: str) -> None:
    """Send CLUSTER RESET. ``value`` is 1 for a reckless operator."""
    if _may_lose(world, node, is_reckless=bool(value)):
        _ask(node, "CLUSTER", "RESET", mode)


def _replace(world: DenseWorld, node: DurableNode, value: int, *, keeps_address: bool) -> None:
    """Destroy a machine, and start a fresh node instead. ``value`` is 1 for a reckless operator."""
    if not _may_lose(world, node, is_reckless=bool(value)):
        return
    node.cut_power()
    node.disk.replace_files(DIR, {})
    node.disk.is_failing, node.disk.free_bytes = False, None
    world.history.forget_files(node)
    if not keeps_address:
        Host(world.network, "wreck", node.ip).is_powered = False
        node.ip = address_of(len(world.network.hosts))
        world.network.hosts[node.ip] = node
    node.start()


def _change_shard(world: DenseWorld, node: DurableNode, value: int) -> None:
    """Send CLUSTER REPLICATE to a replica, with the master of shard ``value``. Two nodes stay in every shard."""
    old, new = world.team_of(node), world.teams[value]
    master = new.master()
    may_leave = len(old.nodes) > 2 and node.state.myself.is_replica and _may_lose(world, node, is_reckless=False)
    if master is not None and (old is new or may_leave) and _ask(node, "CLUSTER", "REPLICATE", master.node_id):
        old.nodes.remove(node)
        new.nodes.append(node)
        world.own_settings[node.index]["durable_writes"] = new.mode
        if old is not new:
            node.order("CONFIG", "SET", "durable-writes", new.mode)


def _forget_dead(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER FORGET with the ids that no node has any more."""
    alive = [other.node_id for other in world.nodes]
    for peer in list(node.state.nodes.values()):
        if peer.node_id not in alive and not peer.in_handshake:
            node.order("CLUSTER", "FORGET", peer.node_id)


def _delete_slot(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER DELSLOTS with the last slot of the node's shard, which has no keys."""
    slot = world.team_of(node).slots[-1]
    # In an ordinary shard, as in Redis, a replaced master would keep the slot and stay a master.
    if node.shard.is_active:
        node.order("CLUSTER", "DELSLOTS", slot)


def _add_slots(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER ADDSLOTSRANGE to a master, with the slots of its shard that it knows no owner of."""
    team, owners = world.team_of(node), node.state.owners
    if world.has_moved_slots:
        return
    if node is team.master() and node.state.myself.slot_count < len(team.slots):
        if ranges := compress([slot for slot in team.slots if owners[slot] is None]):
            team.has_added_slots |= node.order("CLUSTER", "ADDSLOTSRANGE", *[end for ends in ranges for end in ends])


def _flush_slots(world: DenseWorld, node: DurableNode, _value: int) -> None:
    team = world.team_of(node)
    if team.is_promised:  # An ordinary shard without slots has no master to which the repairs could go.
        was_flushed, team.was_flushed = team.was_flushed, True
        team.was_flushed = node.order("CLUSTER", "FLUSHSLOTS") or was_flushed


def _join(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Introduce a node to those that it does not know. If it is in no shard with slots, let it join its own."""
    world.introduce(node)
    master, myself = world.team_of(node).master(), node.state.myself
    if master is not None:
        world.reinstate(node, master)
    if master is None or master is node or myself.slot_count or world.has_moved_slots:
        return
    charter = node.shard.charter
    if not node.shard.is_active or (charter.shard_id != master.shard.charter.shard_id and not charter.slots.owned):
        if master.node_id in node.state.nodes and myself.master is not node.state.nodes[master.node_id]:
            if myself.is_master and node.writes():
                node.order("FLUSHALL")  # An outdated file has brought back keys after a reset.
            node.order("CLUSTER", "REPLICATE", master.node_id)


# -- keys -----------------------------------------------------------------------------------------------


def _delete_keys(world: DenseWorld, node: DurableNode, value: int) -> None:
    """Delete the keys of ``value`` percent of a master's slots."""
    for slot in world.team_of(node).busy_slots:
        if node.serves(slot) and world.rng.randrange(100) < value:
            world.history.delete(node, [slot], "DEL", *keys_of(slot))


def _flush_all(world: DenseWorld, node: DurableNode, _value: int) -> None:
    team = world.team_of(node)
    if node is team.master() and node.is_awake and not node.is_starting:
        world.history.delete(node, team.busy_slots, "FLUSHALL")


# -- after the faults -----------------------------------------------------------------------------------


def _delete_stray_slot(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER DELSLOTS to a replaced master that has kept the slot of :func:`_delete_slot`.

    In an ordinary shard, as in Redis, that happens if the successor has not heard that the slot was added again.
    """
    team, myself = world.team_of(node), node.state.myself
    slot = team.slots[-1]
    if team.has_added_slots and not team.is_promised and myself.slot_count == 1 and myself.owns(slot):
        node.order("CLUSTER", "DELSLOTS", slot)


def repair(world: DenseWorld, began_ms: int) -> None:
    """Undo the operator's changes, and repeat that until the run ends, because nodes refuse commands at first."""
    for team in world.teams:
        for node in team.nodes:
            if node.settings.cluster_replica_no_failover:
                node.order("CONFIG", "SET", "cluster-replica-no-failover", "no")
            if node.settings.durable_writes != team.mode:
                node.order("CONFIG", "SET", "durable-writes", team.mode)
            for order in (_forget_dead, _delete_stray_slot, _join, _add_slots):
                order(world, node, 0)
        is_due = world.now_ms >= max(began_ms + PATIENCE_MS, team.takeover_ms + TAKEOVER_MS)
        members = [node for node in team.nodes if node.shard.is_active]
        ahead = [node for node in members if node.durability.lineage.status(world.now_ms) == "ahead"]
        if is_due and members and (team.has_lost_majority or ahead or team.charter() is None):
            members = ahead or [node for node in members if not node.shard.exile] or members
            best = max(members, key=lambda node: (node.shard.has_data, node.shard.position))
            world.trace("world", f"FAULT take-over {best.name}")
            _take_over(world, best, 0)
    world.scheduler.after(REPAIR_MS, partial(repair, world, began_ms))


DENSE_ORDERS: Final[dict[str, Perform]] = {
    "focus": _focus,
    "delete-keys": _for_each(_delete_keys),
    "flush-shard": _for_each(_flush_all),
    "clock-rate": _for_each(lambda _world, node, value: node.set_clock_gain(value)),
    "set-durable-writes": _for_each(_set_durable_writes),
    "set-node-timeout": command("CONFIG", "SET", "cluster-node-timeout", "#"),
    "set-crash-timeout": command("CONFIG", "SET", "cluster-crash-timeout", "#"),
    "set-no-failover": _switch("cluster-replica-no-failover"),
    "take-over": _for_each(_take_over),
    "reset-soft": _for_each(partial(_reset, mode="SOFT")),
    "reset-hard": _for_each(partial(_reset, mode="HARD")),
    "replace-disk": _for_each(partial(_replace, keeps_address=True)),
    "replace-machine": _for_each(partial(_replace, keeps_address=False)),
    "change-shard": _for_each(_change_shard),
    "meet": _for_each(lambda world, node, value: world.meet(node, world.nodes[value % len(world.nodes)])),
    "join": _for_each(_join),
    "forget-dead": _for_each(_forget_dead),
    "delete-slot": _for_each(_delete_slot),
    "add-slots": _for_each(_add_slots),
    "flush-slots": _for_each(_flush_slots),
    "set-config-epoch": command("CLUSTER", "SET-CONFIG-EPOCH", "#"),
    "save-config": command("CLUSTER", "SAVECONFIG"),
}
"""The rows of ``faults.KINDS`` that need a :class:`DenseWorld`."""
