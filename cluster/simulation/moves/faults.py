"""The operator's orders for whole moves, and the faults that wait for a step of a move (see faults.KINDS)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.errors import CommandError
from cluster.simulation.durable.node import DurableNode
from cluster.simulation.durable.world import forget
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.moves.world import MoveWorld
from cluster.slots import exports, imports
from cluster.slots.ledger import Phase

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

STATES: Final = (*exports.State, *imports.State)
"""The states for which ``await-source`` and ``await-target`` wait. The value of the fault is an index here."""
AWAIT_MS: Final = 400
WIDTH: Final = 8
"""The number of slots that ``reshard`` moves."""


def _masters(world: AnySimulation) -> list[SimulatedNode]:
    return [node for node in world.nodes if node.is_awake and not node.is_loading and node.state.myself.is_master]


def _migrate(world: AnySimulation, slot: int, slots: int, target: Machine) -> None:
    """Send CLUSTER MIGRATESLOTS to a master that takes itself for the owner of ``slot``.

    It moves those of ``slots`` that it has, to the shard of ``target``; if that is its own, to the next node's shard.
    """
    sources = [node for node in _masters(world) if node.state.myself.owns(slot)]
    if not sources:
        return
    source = world.rng.choice(sources)
    for node in world.nodes[target.index :] + world.nodes:
        peer = source.state.find(node.state.myself.node_id)
        master = None if peer is None else peer.shard_master
        if master is not None and not master.is_myself:
            slots &= source.state.myself.slot_bits
            try:
                source.moves.engine.start([(slots, master.node_id)], source.now_ms)
            except CommandError as refusal:
                world.trace(source.name, f"refused: {refusal.message.decode()}")
            else:
                world.history.move_begun(slots, node)
                source.sleep()
            return


def _reshard(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Begin to move slot ``value`` and its neighbours. The move goes on through all other faults."""
    _migrate(world, value, (1 << WIDTH) - 1 << value, machines[0])


def _drain(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Begin to move all slots of the shard that has slot ``value``."""
    _migrate(world, value, -1, machines[0])


def _cancel(world: AnySimulation, _machines: list[Machine], _value: int) -> None:
    """Send CLUSTER CANCELSLOTMIGRATIONS to all masters."""
    for node in _masters(world):
        if any(job.entry.is_export for job in node.moves.engine.jobs.values()):
            node.moves.engine.cancel()
            node.sleep()


def _flush(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Send FLUSHALL to a master. The command waits in a pause of any slot, and is given up then."""
    (node,) = machines
    assert isinstance(world, MoveWorld) and isinstance(node, DurableNode)
    restriction = node.moves.engine.restriction
    is_refused = node.refuses_writes() or (node.durability.is_wanted and not node.admits_clients())
    if node in _masters(world) and not is_refused and not restriction.paused:
        world.history.flush(node)


def _forget_peers(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Let a master forget the nodes with which its moves have begun (CLUSTER FORGET)."""
    (node,) = machines
    assert isinstance(world, MoveWorld) and isinstance(node, DurableNode)
    peers = [world.by_id(entry.peer.node_id) for entry in node.moves.engine.ledger.open.values()]
    forget(world, [node, *peers], 0)


def _reset_move_links(world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Break the links of a node's moves."""
    for node in machines:
        assert isinstance(node, SimulatedNode)
        for socket in list(node.moves.channels):
            world.network.reset_link(socket)


def _stall_move_links(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Delay all that a node sends on the links of its moves by ``value`` milliseconds."""
    for node in machines:
        assert isinstance(node, SimulatedNode)
        for socket in node.moves.channels:
            world.network.stall(socket, value)


def _lag_replicas(world: AnySimulation, machines: list[Machine], value: int) -> None:
    """Delay a master's streams by ``value`` milliseconds."""
    for node in machines:
        assert isinstance(node, SimulatedNode)
        for connection in node.replica_connections():
            if connection.replica is not None:
                world.network.stall(connection.socket, value)


def _restore_data(_world: AnySimulation, machines: list[Machine], _value: int) -> None:
    """Give stopped nodes the data files of the last ``back-up``. They keep their nodes.conf."""
    for node in machines:
        assert isinstance(node, SimulatedNode)
        if not node.is_running:
            nodes_conf = node.disk.nodes_conf
            node.restore()
            node.disk.nodes_conf = node.disk.synced_nodes_conf = nodes_conf


def _await(*, is_source: bool) -> Perform:
    def wait(world: AnySimulation, _machines: list[Machine], value: int) -> None:
        """Wait for a move in this state. The following faults name one of its shards first, the master as node 0."""
        assert isinstance(world, MoveWorld)
        for _ in range(AWAIT_MS):
            for node in world.durable_nodes:
                for job in node.moves.engine.jobs.values() if node.is_running else ():
                    if job.state is STATES[value]:
                        world.trace("world", f"{node.name} is in the state {job.state.name}")
                        is_near = job.entry.is_export == is_source
                        _focus(world, node if is_near else world.by_id(job.entry.peer.node_id))
                        return
            world.run(1)

    return wait


def _focus(world: MoveWorld, member: DurableNode) -> None:
    team = world.team_of(member)
    masters = [node for node in team.nodes if node.is_running and node.state.myself.is_master]
    world.hosts().sort(key=lambda node: (node not in team.nodes, node not in masters))


def _expect_moved(world: AnySimulation, _machines: list[Machine], value: int) -> None:
    """Wait up to ``value`` milliseconds for the end of all moves. Fail unless one has succeeded."""

    def have_moves_ended() -> bool:
        return not any(node.moves.engine.ledger.open for node in _masters(world)) and has_move_succeeded()

    def has_move_succeeded() -> bool:
        ledgers = [node.moves.engine.ledger for node in _masters(world)]
        return any(one.phase is Phase.SUCCESS for each in ledgers for one in each.ended.values())

    world.run_until(have_moves_ended, value)


def _expect_whole(world: AnySimulation, _machines: list[Machine], value: int) -> None:
    """Wait up to ``value`` milliseconds until all shards serve, each with one master and without an open move."""
    assert isinstance(world, MoveWorld)
    world.run_until(world.is_serving, value)


MOVE_FAULTS: Final[dict[str, Perform]] = {
    "reshard": _reshard,
    "drain": _drain,
    "cancel-moves": _cancel,
    "forget-peers": _forget_peers,
    "flush-master": _flush,
    "reset-move-links": _reset_move_links,
    "stall-move-links": _stall_move_links,
    "lag-replicas": _lag_replicas,
    "restore-data": _restore_data,
    "await-source": _await(is_source=True),
    "await-target": _await(is_source=False),
    "expect-moved": _expect_moved,
    "expect-whole": _expect_whole,
}
"""The rows of ``faults.KINDS`` for whole moves."""
