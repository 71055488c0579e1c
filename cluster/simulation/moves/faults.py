"""The operator's orders for whole moves, and the faults that wait for a step of a move (see faults.KINDS)."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.simulation.clients.keys import tag_of
from cluster.simulation.clients.kinds import keys_of
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.machines.node import NODES_CONF
from cluster.simulation.machines.server import PORT, SimulatedServer
from cluster.simulation.moves.handovers import busy_slots_in
from cluster.simulation.moves.world import MoveWorld
from cluster.simulation.operators.tool import Tool, contact
from cluster.simulation.system.network import Endpoint
from cluster.slots import exports, imports
from cluster.slots.ledger import Phase
from cluster.slots.ranges import bits_to_ranges

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

Order: TypeAlias = Callable[[MoveWorld, DurableNode, int], None]

STATES: Final = (*exports.State, *imports.State)
"""The states for which ``await-source`` and ``await-target`` wait. The value of the fault is an index here."""
AWAIT_MS: Final = 400
WIDTH: Final = 8
"""The number of slots that ``reshard`` moves."""
FILLER_BYTES: Final = 64 * 1024
_LIBRARY: Final = "#!lua name={0}\nredis.register_function('{0}', function() return {1} end)"


def _for_each(order: Order) -> Perform:
    def perform(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
        assert isinstance(world, MoveWorld)
        for node in machines:
            assert isinstance(node, DurableNode)
            order(world, node, value)

    return perform


def _once(order: Callable[[MoveWorld, int], None]) -> Perform:
    def perform(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
        assert isinstance(world, MoveWorld)
        order(world, value)

    return perform


def _masters(world: DurableWorld) -> list[DurableNode]:
    nodes = world.durable_nodes
    return [node for node in nodes if node.is_awake and not node.is_loading and node.state.myself.is_master]


# -- orders ---------------------------------------------------------------------------------------------


def _migrate(world: AnySimulation, slot: int, slots: int, target: SimulatedServer) -> None:
    """Send CLUSTER MIGRATESLOTS to a master that takes itself for the owner of ``slot``.

    It moves those of ``slots`` that it has, to the shard of ``target``; if that is its own, to the next node's shard.
    """
    assert isinstance(world, DurableWorld)
    sources = [node for node in _masters(world) if node.state.myself.owns(slot)]
    if not sources:
        return
    source = world.rng.choice(sources)
    for node in world.nodes[target.index :] + world.nodes:
        peer = source.state.find(node.node_id) if node.has_started else None
        master = None if peer is None else peer.shard_master
        if master is not None and not master.is_myself:
            slots &= source.state.myself.slot_bits
            ends = [end for one in bits_to_ranges(slots) for end in one]
            if source.order("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", *ends, "NODE", master.node_id):
                world.history.move_begun(slots, node)
            return


def _reshard(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Begin to move slot ``value`` and its neighbours. The move goes on through all other faults."""
    _migrate(world, value, (1 << WIDTH) - 1 << value, machines[0])


def _drain(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Begin to move all slots of the shard that has slot ``value``."""
    _migrate(world, value, -1, machines[0])


def _cancel(world: MoveWorld, _value: int) -> None:
    """Send CLUSTER CANCELSLOTMIGRATIONS to all sources."""
    for node in _masters(world):
        if any(job.entry.is_export for job in node.moves.engine.jobs.values()):
            node.order("CLUSTER", "CANCELSLOTMIGRATIONS")


def _runs_writes_at_once(world: MoveWorld, node: DurableNode) -> bool:
    restriction = node.moves.engine.restriction if node in _masters(world) else None
    return restriction is not None and not (
        restriction.paused or restriction.closed or node.server.pauses.holds_writes()
    )


def _flush(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Send FLUSHALL to a master, unless it would wait in a pause."""
    if _runs_writes_at_once(world, node):
        slots = node.state.myself.slot_bits | node.moves.engine.ledger.slots_in(Phase.GRANTED)
        world.history.empty(node, busy_slots_in(slots), "FLUSHALL")
        node.process.run_now()


def _empty_slot(world: MoveWorld, value: int) -> None:
    """Delete the log of slot ``value`` and the keys that it describes."""
    owner = world.owner_of(value)
    if isinstance(owner, DurableNode) and _runs_writes_at_once(world, owner):
        world.history.empty(owner, [value], "DEL", *keys_of(value))
        owner.process.run_now()


def _fill(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Fill a master up to its ``maxmemory``, with expiring keys in its last slot."""
    if node in _masters(world) and (slots := node.state.myself.slot_bits):
        keys = [b"%b%d" % (tag_of(slots.bit_length() - 1), n) for n in range(node.settings.maxmemory // FILLER_BYTES)]
        for key in keys:
            node.request([["SETRANGE", key, FILLER_BYTES, "x"], ["EXPIRE", key, 7200]], lambda _replies: None)
            node.process.run_now()


def _load_libraries(world: MoveWorld, _value: int) -> None:
    """Give each master a library of its own, and its own version of a common one."""
    for node in _masters(world):
        for name in ("common", node.name):
            node.order("FUNCTION", "LOAD", "REPLACE", _LIBRARY.format(name, node.index))


def _add_follower(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Let a server outside the cluster replicate a node."""
    world.add_follower(node)
    world.run_until(lambda: world.followers[-1].replication.state.link_up, 3000)


def _forget_peers(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Let a master forget the nodes with which its moves have begun (CLUSTER FORGET)."""
    for entry in list(node.moves.engine.ledger.open.values()) if node.has_started else ():
        node.order("CLUSTER", "FORGET", entry.peer.node_id)


def _run_fix(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Run ``redis-cluster-cli fix``."""
    Tool(world).call("fix", contact(node))


def _restore_data(_world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Give a stopped node the data files of the last ``back-up``. It keeps its nodes.conf."""
    if not node.is_running:
        nodes_conf = node.disk.read(NODES_CONF)
        node.restore()
        node.disk.write(NODES_CONF, nodes_conf)


# -- links ----------------------------------------------------------------------------------------------


def _links(world: MoveWorld, node: DurableNode, *, within_shard: bool) -> list[Endpoint]:
    """Return a node's ends of connections at client ports: the streams of its shard, or the links of its moves."""
    team = world.team_of(node)
    return [
        end
        for end in node.endpoints
        if end.port == PORT and end.peer is not None and end.peer.host in world.nodes
        if (end.peer.host in team.nodes) == within_shard
    ]


def _reset_move_links(world: MoveWorld, node: DurableNode, _value: int) -> None:
    """Break the links of a node's moves."""
    for end in _links(world, node, within_shard=False):
        world.network.reset(end)


def _stall(*, within_shard: bool) -> Perform:
    def stall(world: MoveWorld, node: DurableNode, value: int) -> None:
        """Delay all that a node sends on these links by up to ``value`` milliseconds."""
        for end in _links(world, node, within_shard=within_shard):
            end.stalled_until_ms = world.now_ms + value

    return _for_each(stall)


# -- waits ----------------------------------------------------------------------------------------------


def _await(*, is_source: bool) -> Perform:
    def wait(world: MoveWorld, value: int) -> None:
        """Wait for a move in this state. The following faults name one of its shards first, the master as node 0."""
        for _ in range(AWAIT_MS):
            for node in world.members():
                for job in node.moves.engine.jobs.values() if node.is_running else ():
                    if job.state is STATES[value]:
                        world.trace("world", f"{node.name} is in the state {job.state.name}")
                        is_near = job.entry.is_export == is_source
                        _focus(world, node if is_near else world.by_id(job.entry.peer.node_id))
                        return
            world.run(1)

    return _once(wait)


def _focus(world: MoveWorld, member: DurableNode) -> None:
    team = world.team_of(member)
    masters = world.masters_of(team)
    world.hosts().sort(key=lambda node: (node not in team.nodes, node not in masters))


def _expect_moved(world: MoveWorld, value: int) -> None:
    """Wait up to ``value`` milliseconds until the last move has taken its slots from their first shard.

    A shard that does not sync each write can lose the order in a restart. The operator then repeats it, also
    while the target still waits for the outcome of the lost move.
    """
    if world.history.last_move is None:
        world.checker.fail("no move has begun")
    slots, target = world.history.last_move
    slot = busy_slots_in(slots)[0]

    def has_moved() -> bool:
        owner, first = world.owner_of(slot), world.team_of_slot(slot)
        if not isinstance(owner, DurableNode) or world.team_of(owner) is not first:
            return world.agreed_owner(slot) is not None
        if world.masters_of(first) == [owner] and _has_lost_order(owner):
            _migrate(world, slot, slots, target)
        return False

    world.run_until(has_moved, value)


def _has_lost_order(source: DurableNode) -> bool:
    ledger = source.moves.engine.ledger
    is_synced = source.settings.appendonly and source.settings.appendfsync == "always"
    return not is_synced and not any(entry.is_export for entry in (ledger.open | ledger.ended).values())


def _expect_whole(world: MoveWorld, value: int) -> None:
    """Wait up to ``value`` milliseconds until all shards serve, each with one master and without an open move."""
    world.run_until(world.is_serving, value)


MOVE_FAULTS: Final[dict[str, Perform]] = {
    "reshard": _reshard,
    "drain": _drain,
    "cancel-moves": _once(_cancel),
    "forget-peers": _for_each(_forget_peers),
    "flush-master": _for_each(_flush),
    "empty-slot": _once(_empty_slot),
    "fill-memory": _for_each(_fill),
    "load-libraries": _once(_load_libraries),
    "add-follower": _for_each(_add_follower),
    "fix-slots": _for_each(_run_fix),
    "reset-move-links": _for_each(_reset_move_links),
    "stall-move-links": _stall(within_shard=False),
    "lag-replicas": _stall(within_shard=True),
    "restore-data": _for_each(_restore_data),
    "await-source": _await(is_source=True),
    "await-target": _await(is_source=False),
    "expect-moved": _once(_expect_moved),
    "expect-whole": _once(_expect_whole),
}
"""The rows of ``faults.KINDS`` for whole moves."""
