"""The operator of the scenario ``durable-dense``: commands, settings and new machines as faults, and the repairs.

Invariants  The operator never destroys the last copy of a shard's data. The repairs only undo the operator's own
            changes. They send TAKEOVER to a shard that has lost the data of a majority, and to no other.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip.effects import Effect, SaveConfig
from cluster.simulation.durable.dense_world import DenseWorld, Team
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.machines.data_set import Disk
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.server import address_of
from cluster.slots.ranges import compress

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

Order: TypeAlias = Callable[[DenseWorld, DurableNode, int], None]

REPAIR_MS: Final = 500
"""The time between two rounds of repairs after the faults."""
PATIENCE_MS: Final = 3000
"""The time for which a shard that has lost a majority may try to return by itself."""
TAKEOVER_MS: Final = 8000
"""The time after which the operator repeats a TAKEOVER."""


def _send(node: DurableNode, command: Callable[[int], Sequence[Effect]]) -> bool:
    """Send a command to a node. Return whether the node has accepted it."""
    if not node.is_awake or node.is_starting:
        return False
    try:
        node.order(command)
    except CommandError as refusal:
        node.world.trace(node.name, f"refused: {refusal.message.decode()}")
        return False
    return True


def _for_each(order: Order) -> Perform:
    def perform(world: AnySimulation, machines: list[Machine], value: int) -> None:
        assert isinstance(world, DenseWorld)
        for node in machines:
            assert isinstance(node, DurableNode)
            order(world, node, value)
            world.judge(world.team_of(node))

    return perform


def _focus(world: AnySimulation, _machines: list[Machine], value: int) -> None:
    """Let the first nodes of the following faults be those of shard ``value``, and node 0 its master."""
    assert isinstance(world, DenseWorld)
    team = world.teams[value]
    master = team.master()
    world.hosts().sort(key=lambda node: (node not in team.nodes, node is not master))


# -- settings -------------------------------------------------------------------------------------------


def _configure(node: DurableNode, name: str, value: int | str) -> None:
    """Send CONFIG SET."""

    def change(now_ms: int) -> Sequence[Effect]:
        setattr(node.settings, name, value)
        return node.engine.on_settings_changed(now_ms)

    _send(node, change)


def _setting(name: str, convert: Callable[[int], int] = int) -> Perform:
    return _for_each(lambda _world, node, value: _configure(node, name, convert(value)))


def _set_durable_writes(world: DenseWorld, node: DurableNode, value: int) -> None:
    """Set ``durable-writes`` to ``yes`` (1) or ``no`` (0). The next start reads the configuration file again."""
    if value and node.is_awake and node.durability.absent_replica_id():
        return  # A real node refuses the setting.
    if not value and node.is_awake and node.state.myself.is_master:
        world.end_promise(world.team_of(node), "durable-writes no")
    _configure(node, "durable_writes", "yes" if value else "no")


# -- commands -------------------------------------------------------------------------------------------


def _take_over(world: DenseWorld, node: DurableNode, _value: int) -> None:
    if _send(node, partial(_note_takeover, world.team_of(node), node)):
        world.checker.had_takeover = True


def _note_takeover(team: Team, node: DurableNode, now_ms: int) -> Sequence[Effect]:
    """Execute CLUSTER FAILOVER TAKEOVER. A node outside the durable shard takes over as in Redis."""
    effects = node.engine.operations.failover(FailoverMode.TAKEOVER, now_ms)
    team.takeover_ms = node.world.now_ms
    if not node.shard.is_active and node.state.myself.is_master:
        assert isinstance(node.world, DenseWorld)
        node.world.end_promise(team, "a takeover by a node that is no member")
    return effects


def _may_lose(world: DenseWorld, node: DurableNode, *, is_reckless: bool) -> bool:
    """Return whether a majority keeps its data without this node. A reckless operator is content with one member."""
    team = world.team_of(node)
    charter = team.charter()
    if charter is None or not team.is_promised:
        return False
    others = [other for other in team.keepers(charter) if other is not node]
    return len(others) >= (1 if is_reckless else charter.quorum)


def _reset(world: DenseWorld, node: DurableNode, value: int, *, hard: bool) -> None:
    """Send CLUSTER RESET. ``value`` is 1 for a reckless operator."""
    old_id, node.effects_until_crash = node.shard.my_id, None
    if _may_lose(world, node, is_reckless=bool(value)) and _send(node, partial(node.engine.operations.reset, hard)):
        if hard:
            world.dead_ids.append(old_id)


def _replace(world: DenseWorld, node: DurableNode, value: int, *, keeps_address: bool) -> None:
    """Destroy a machine, and start a fresh node instead. ``value`` is 1 for a reckless operator."""
    if not _may_lose(world, node, is_reckless=bool(value)):
        return
    world.dead_ids.append(node.shard.my_id)
    node.cut_power()
    node.disk = Disk()
    if not keeps_address:
        wreck = Machine(world, node.index, node.name, node.ip)
        wreck.is_powered = False
        node.ip = address_of(len(world.nodes) + len(world.dead_ids))
        for port in (node.settings.port, node.bus_port):
            world.network.hosts[wreck.ip, port], world.network.hosts[node.ip, port] = wreck, node
    node.start()


def _change_shard(world: DenseWorld, node: DurableNode, value: int) -> None:
    """Send CLUSTER REPLICATE to a replica, with the master of shard ``value``. Two nodes stay in every shard."""
    old, new = world.team_of(node), world.teams[value]
    master, node.effects_until_crash = new.master(), None
    may_leave = len(old.nodes) > 2 and node.state.myself.is_replica and _may_lose(world, node, is_reckless=False)
    if master is not None and (old is new or may_leave) and _replicate(node, master):
        old.nodes.remove(node)
        new.nodes.append(node)
        world.own_settings[node.index]["durable_writes"] = new.mode
        if old is not new:
            _configure(node, "durable_writes", new.mode)


def _replicate(node: DurableNode, master: DurableNode) -> bool:
    return _send(node, partial(node.engine.operations.replicate, master.shard.my_id))


def _meet(world: DenseWorld, node: DurableNode, value: int) -> None:
    other = world.nodes[value % len(world.nodes)]
    _send(node, partial(node.engine.operations.meet, other.ip, other.settings.port, None))


def _forget_dead(world: DenseWorld, node: DurableNode, _value: int) -> None:
    for node_id in world.dead_ids:
        if node_id in node.state.nodes:
            _send(node, partial(node.engine.operations.forget, node_id))


def _delete_slot(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER DELSLOTS with the last slot of the node's shard, which has no keys."""
    slot = world.team_of(node).slots[-1]
    # In an ordinary shard, as in Redis, a replaced master would keep the slot and stay a master.
    if node.shard.is_active:
        _send(node, partial(node.engine.operations.delete_slots, [(slot, slot)]))


def _add_slots(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER ADDSLOTSRANGE to a master, with the slots of its shard that it knows no owner of."""
    team, owners = world.team_of(node), node.state.owners
    if world.has_moved_slots:
        return
    if node is team.master() and node.state.myself.slot_count < len(team.slots):
        if ranges := compress([slot for slot in team.slots if owners[slot] is None]):
            team.has_added_slots |= _send(node, partial(node.engine.operations.add_slots, ranges))


def _flush_slots(world: DenseWorld, node: DurableNode, _value: int) -> None:
    team = world.team_of(node)
    if team.is_promised:  # An ordinary shard without slots has no master to which the repairs could go.
        team.was_flushed |= _send(node, node.engine.operations.flush_slots)


def _set_config_epoch(_world: DenseWorld, node: DurableNode, value: int) -> None:
    _send(node, partial(node.engine.operations.set_config_epoch, value))


def _save_config(_world: DenseWorld, node: DurableNode, _value: int) -> None:
    _send(node, lambda _now_ms: [SaveConfig(fsync=True)])


def _join(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Introduce a node to those that it does not know. If it is in no shard with slots, let it join its own."""
    for other in world.durable_nodes:
        if other.shard.my_id not in node.state.nodes:
            _meet(world, node, other.index)
    master, myself = world.team_of(node).master(), node.state.myself
    if master is None or master is node or myself.slot_count or world.has_moved_slots:
        return
    charter = node.shard.charter
    if not node.shard.is_active or (charter.shard_id != master.shard.charter.shard_id and not charter.slots.owned):
        if master.shard.my_id in node.state.nodes and myself.master is not node.state.nodes[master.shard.my_id]:
            if myself.is_master and node.data.writes and node.is_awake and not node.refuses_writes():
                node.execute((b"FLUSHALL",))  # An outdated file has brought back keys after a reset.
            _replicate(node, master)


# -- clients and clocks ---------------------------------------------------------------------------------


def _delete_keys(world: AnySimulation, _machines: list[Machine], value: int) -> None:
    """Let ``value`` percent of the clients' writes be deletes."""
    assert isinstance(world, DenseWorld)
    world.history.deletes_percent = value


# -- after the faults -----------------------------------------------------------------------------------


def _delete_stray_slot(world: DenseWorld, node: DurableNode, _value: int) -> None:
    """Send CLUSTER DELSLOTS to a replaced master that has kept the slot of :func:`_delete_slot`.

    In an ordinary shard, as in Redis, that happens if the successor has not heard that the slot was added again.
    """
    team, myself = world.team_of(node), node.state.myself
    slot = team.slots[-1]
    if team.has_added_slots and not team.is_promised and myself.slot_count == 1 and myself.owns(slot):
        _send(node, partial(node.engine.operations.delete_slots, [(slot, slot)]))


def repair(world: DenseWorld, began_ms: int) -> None:
    """Undo the operator's changes, and repeat that until the run ends, because nodes refuse commands at first."""
    for team in world.teams:
        for node in team.nodes:
            for name, value in (("cluster_replica_no_failover", False), ("durable_writes", team.mode)):
                if getattr(node.settings, name) != value:
                    if value == "no":
                        world.end_promise(team, "durable-writes no")
                    _configure(node, name, value)
            for order in (_forget_dead, _delete_stray_slot, _join, _add_slots):
                order(world, node, 0)
        is_due = world.now_ms >= max(began_ms + PATIENCE_MS, team.takeover_ms + TAKEOVER_MS)
        members = [node for node in team.nodes if node.shard.is_active]
        if team.has_lost_majority and is_due and members:
            best = max(members, key=lambda node: (node.shard.has_data, node.shard.position))
            world.trace("world", f"FAULT take-over {best.name}")
            _take_over(world, best, 0)
    world.scheduler.after(REPAIR_MS, partial(repair, world, began_ms))


DENSE_ORDERS: Final[dict[str, Perform]] = {
    "focus": _focus,
    "delete-keys": _delete_keys,
    "clock-rate": _for_each(lambda _world, node, value: node.set_clock_gain(value)),
    "set-durable-writes": _for_each(_set_durable_writes),
    "set-node-timeout": _setting("cluster_node_timeout"),
    "set-crash-timeout": _setting("cluster_crash_timeout"),
    "set-no-failover": _setting("cluster_replica_no_failover", bool),
    "take-over": _for_each(_take_over),
    "reset-soft": _for_each(partial(_reset, hard=False)),
    "reset-hard": _for_each(partial(_reset, hard=True)),
    "replace-disk": _for_each(partial(_replace, keeps_address=True)),
    "replace-machine": _for_each(partial(_replace, keeps_address=False)),
    "change-shard": _for_each(_change_shard),
    "meet": _for_each(_meet),
    "join": _for_each(_join),
    "forget-dead": _for_each(_forget_dead),
    "delete-slot": _for_each(_delete_slot),
    "add-slots": _for_each(_add_slots),
    "flush-slots": _for_each(_flush_slots),
    "set-config-epoch": _for_each(_set_config_epoch),
    "save-config": _for_each(_save_config),
}
"""The rows of ``faults.KINDS`` that need a :class:`DenseWorld`."""
