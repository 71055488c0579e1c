"""Faults as data: what goes wrong in a simulation, when, and where.

Role        A :class:`Fault` names a kind, the nodes and a number. :data:`KINDS` has the function for each kind. A list
            of faults is the whole difference between two runs of the same seed, so it can be shortened and stored.
Invariants  A fault that does not apply does nothing: a node that is down cannot crash. At most a third of the nodes are
            down or stopped at a time, except with ``kill-all`` and ``cut-power``.
"""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterable
from typing import TYPE_CHECKING, Final, TypeAlias

import attrs

from cluster.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip.messages import MessageType
from cluster.simulation.durable.dense_orders import DENSE_ORDERS
from cluster.simulation.durable.expectations import EXPECTATIONS
from cluster.simulation.durable.steps import DURABLE_STEPS
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import PORT, SimulatedServer
from cluster.simulation.members.world import MEMBERS_STEPS
from cluster.simulation.moves.faults import MOVE_FAULTS
from cluster.simulation.operators.key_by_key import KeyByKeyMove
from cluster.simulation.operators.steps import OPERATOR_STEPS
from cluster.simulation.operators.tool_world import TOOL_STEPS
from cluster.simulation.sharing.steps import SHARING_STEPS
from cluster.simulation.storage.steps import STORAGE_STEPS
from cluster.simulation.world import World
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

Perform: TypeAlias = "Callable[[AnySimulation, list[SimulatedServer], int], None]"

FIREWALLS: Final = ((False, True), (True, True), (True, False))
"""Kinds of firewalls: does it reject only what comes to the nodes, and does it reset their connections?"""
SPREAD_MS: Final = 1500
"""In a healthy cluster, all nodes know a change after this time."""


@attrs.frozen
class Fault:
    """One fault or order of an operator."""

    at_ms: int
    kind: str
    nodes: tuple[int, ...] = ()
    value: int = 0


def inject(world: AnySimulation, faults: Iterable[Fault], duration_ms: int) -> None:
    """Let the faults happen, each at its time, and go on until ``duration_ms`` have passed."""
    start_ms, hosts = world.now_ms, world.hosts()
    for fault in sorted(faults, key=lambda fault: fault.at_ms):
        if fault.at_ms >= 0:  # Otherwise no event may come between this fault and the one before it.
            world.run(max(0, start_ms + fault.at_ms - world.now_ms))
        machines = [hosts[index % len(hosts)] for index in fault.nodes]
        world.trace(
            "world",
            " ".join(["FAULT", fault.kind, *(machine.name for machine in machines), str(fault.value or "")]).rstrip(),
        )
        KINDS[fault.kind](world, machines, fault.value)
    world.run(max(0, start_ms + duration_ms - world.now_ms))


# -- machines -----------------------------------------------------------------------------------------


def _may_impair(world: AnySimulation, machine: SimulatedServer) -> bool:
    hosts = world.hosts()
    impaired = sum(not other.is_awake or other.process.calls_until_crash is not None for other in hosts)
    return machine.is_awake and impaired < max(1, len(hosts) // 3)


def _kill(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        if _may_impair(world, machine):
            machine.kill()


def _kill_all(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.kill()


def _crash_later(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Kill a process after ``value`` further effects, for example between a save and the message that follows."""
    for machine in machines:
        if _may_impair(world, machine):
            machine.crash_later(value)


def _cut_power_later(_world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Cut the power after ``value`` further effects, for example between a rename and the sync of its folder."""
    for machine in machines:
        if machine.is_running:
            machine.crash_later(value, cuts_power=True)


def _cut_power(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        if machine.is_running:
            machine.cut_power()


def _shut_down(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.shut_down()


def _start(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.start_when_down()


def _restore(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Replace the disk of a process that is down by the copy of the last ``back-up``."""
    for machine in machines:
        if not machine.is_running:
            machine.restore()


def _back_up(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.back_up()


def _stop(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Stop a process for ``value`` milliseconds, as SIGSTOP does."""
    for machine in machines:
        if _may_impair(world, machine):
            machine.stop()
            world.scheduler.after(value, machine.resume)


def _stop_all(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Stop processes like :func:`_stop`, also if no healthy copy of a shard remains."""
    for machine in machines:
        machine.stop()
        world.scheduler.after(value, machine.resume)


def _break_disk(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.set_disk_failing(True)


def _fill_disk(_world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Leave room for ``value`` bytes."""
    for machine in machines:
        machine.disk.free_bytes = value


def _repair_disk(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for machine in machines:
        machine.repair_disk()


def _slow_disk(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Let every sync take ``value`` milliseconds."""
    for machine in machines:
        machine.disk.sync_ms = value
        world.sync_ms_max = max(world.sync_ms_max, machine.slowest_sync_ms)


def _set_clock(_world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Move the wall clock by ``value`` milliseconds. The monotonic clock does not jump."""
    for machine in machines:
        machine.unix_offset_ms += value


# -- network --------------------------------------------------------------------------------------------


def _partition(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    world.partition(machines)


def _partition_one_way(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Cut what the nodes send. They still receive."""
    world.partition(machines, one_way=True)


def _cut_link(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Cut the connection between two nodes."""
    one, other = machines
    world.network.cut |= {(one.ip, other.ip), (other.ip, one.ip)}


def _reject(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Put nodes behind a firewall that refuses connections. ``value`` is a FIREWALLS row."""
    to_side_only, resets = FIREWALLS[value]
    world.reject(machines, to_side_only=to_side_only, resets=resets)


def _end_proxy(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """End the proxy that all connections of a node pass. They close in order, and new ones are refused."""
    for machine in machines:
        machine.has_lost_proxy = True
        for end in list(machine.endpoints):
            world.network.end_proxy(end)
    world.reject(machines, to_side_only=False, resets=True)


def _mend(world: AnySimulation, _machines: list[SimulatedServer], _value: int) -> None:
    world.mend_network()


def _slow_down(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    world.slow_down(value)


def _skew_links(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Delay each direction of each bus link by up to ``value`` milliseconds, so that links overtake each other."""
    world.skew_links(value)


def _lose(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Lose ``value`` percent of all packets."""
    world.slow_down(20, value)


def _duplicate(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Deliver ``value`` percent of the bus messages twice."""
    world.bus.duplicated_percent = value


def _delay(kind: MessageType) -> Perform:
    def delay(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
        """Delay all bus messages of one type by ``value`` milliseconds."""
        world.delay_messages(kind, value)

    return delay


def _reset_links(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Break every second connection of a node, beginning with the first or the second."""
    for machine in machines:
        for link in list(machine.endpoints)[value % 2 :: 2]:
            world.network.reset(link)


def _stall_links(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Hold back all data of a node's connections for ``value`` milliseconds, as TCP does. New connections work."""
    for end in [end for machine in machines for end in machine.endpoints]:
        assert end.peer is not None
        end.stalled_until_ms = end.peer.stalled_until_ms = world.now_ms + value


def _reset_replication(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Break the connections that carry the replication streams of a node."""
    for machine in machines:
        for end in list(machine.endpoints):
            if end.port == PORT:
                world.network.reset(end)


# -- crashes --------------------------------------------------------------------------------------------


def _crash(_world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Kill the servers among these nodes that are masters, and start them again after ``value`` milliseconds."""

    def start_again(machine: SimulatedServer) -> None:
        if not machine.is_running and machine.is_powered:
            machine.start()

    for machine in machines:
        if machine.is_running and not machine.replication.state.is_replica:
            machine.kill()
            machine.world.scheduler.after(value, functools.partial(start_again, machine))


# -- operators ------------------------------------------------------------------------------------------


def _fail_over(mode: FailoverMode) -> Perform:
    def order(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
        for machine in machines:
            if machine.is_awake and not machine.is_starting:
                try:
                    machine.fail_over(mode)
                except CommandError as refusal:
                    world.trace(machine.name, f"refused: {refusal.message.decode()}")

    return order


def _move_slot(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Move a slot with its keys to another master, in a healthy cluster, and wait until all nodes know that.

    If the target were replaced before its replica knows the slot, the slot would be lost, as in Redis.
    """
    if isinstance(world, World) and world.is_healed() and all(map(_is_sound, world.nodes)):
        world.mend_network()
        _move_slot_now(world, machines, value)
        end_ms = world.now_ms + SPREAD_MS
        while world.now_ms < end_ms and not world.is_healed():
            world.run(50)


def _is_sound(machine: SimulatedServer) -> bool:
    is_doomed = machine.process.calls_until_crash is not None or machine.server.stopping.is_requested
    return machine.is_awake and not machine.is_loading and not machine.has_had_bad_disk and not is_doomed


def _key_by_key(begin: Callable[[KeyByKeyMove], None]) -> Perform:
    def move(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
        """Begin to move a slot from its owner to another master, whatever happens to other nodes."""
        slot = value % SLOT_COUNT
        source, (target,) = world.owner_of(slot), machines
        if isinstance(world, World) and isinstance(source, SimulatedNode) and isinstance(target, SimulatedNode):
            if source is not target and target.is_awake and not target.is_starting and slot not in world.moving_slots:
                begin(KeyByKeyMove(world, slot, source, target))

    return move


_move_slot_now: Final = _key_by_key(KeyByKeyMove.run)


def _expect_service(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Fail if no node serves a slot."""
    if world.owner_of(value) is None:
        world.checker.fail(f"slot {value} has no master")


def _await_service(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Wait until a node serves slot 0, and fail after ``value`` milliseconds."""

    def has_master() -> bool:
        return world.owner_of(0) is not None

    world.run_until(has_master, value)


def _await_successor(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Wait until another node than this one serves a slot."""

    def has_successor() -> bool:
        return world.owner_of(value) not in (None, machines[0])

    world.run_until(has_successor, 60_000)


def _expect_owner(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
    """Fail unless this node serves a slot."""
    if world.owner_of(value) is not machines[0]:
        world.checker.fail(f"{machines[0]} does not serve slot {value}")


def _expect_writes(world: AnySimulation, _machines: list[SimulatedServer], value: int) -> None:
    """Fail if a master lacks a write that was acknowledged at least ``value`` milliseconds ago."""
    for slot, writes in world.history.writes.items():
        owner, _ = world.history.owners[slot]
        present = set(owner.numbers(slot))
        for write in writes:
            if world.now_ms - write.at_ms >= value and write.number not in present:
                world.checker.fail(f"write {write.number} to {write.server} is lost in a restart")


def _expect_whole_stream(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Fail if a replica could not parse its master's stream. It then takes a full copy, which hides the gap."""
    for machine in machines:
        if any("Protocol error" in line for line in machine.log):
            world.checker.fail(f"{machine} has continued its master's stream in the middle of a command")


def _order(*words: str) -> Perform:
    def order(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
        for machine in machines:
            machine.order(*words)

    return order


def _bump_epoch(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    for node in machines:
        if isinstance(node, SimulatedNode) and node.is_awake and not node.is_starting and node.state.myself.is_master:
            node.order("CLUSTER", "BUMPEPOCH")


def _replicate(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Make the first node a replica of the second (CLUSTER REPLICATE). Outside a cluster, that one can be a replica."""
    node, master = machines
    if node.is_awake and not node.is_starting:
        try:
            node.replicate(master)
        except CommandError as refusal:
            world.trace(node.name, f"refused: {refusal.message.decode()}")


def _new_history(_world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Give the stream of a master a new id (DEBUG CHANGE-REPL-ID) and disconnect its replicas, which load all again."""
    for server in machines:
        if server.is_awake and not server.is_loading and not server.replication.state.is_replica:
            server.request([["DEBUG", "CHANGE-REPL-ID"], ["CLIENT", "KILL", "TYPE", "replica"]], lambda _replies: None)
            server.process.run_now()


def _damage_snapshot(world: AnySimulation, machines: list[SimulatedServer], _value: int) -> None:
    """Change a byte of the next snapshot on its way to these replicas. The load fails at its end, at the checksum."""
    world.bus.damages_snapshot_to.update(machine.ip for machine in machines)


KINDS: Final[dict[str, Perform]] = {
    "kill": _kill,
    "kill-all": _kill_all,
    "crash": _crash,
    "crash-later": _crash_later,
    "cut-power": _cut_power,
    "cut-power-later": _cut_power_later,
    "shut-down": _shut_down,
    "start": _start,
    "back-up": _back_up,
    "restore": _restore,
    "stop": _stop,
    "stop-all": _stop_all,
    "break-disk": _break_disk,
    "fill-disk": _fill_disk,
    "repair-disk": _repair_disk,
    "slow-disk": _slow_disk,
    "save-in-background": _order("BGSAVE"),
    "rewrite": _order("BGREWRITEAOF"),
    "set-clock": _set_clock,
    "partition": _partition,
    "partition-one-way": _partition_one_way,
    "cut-link": _cut_link,
    "reject": _reject,
    "end-proxy": _end_proxy,
    "mend": _mend,
    "slow-down": _slow_down,
    "skew-links": _skew_links,
    "lose": _lose,
    "duplicate": _duplicate,
    "delay-vote-requests": _delay(MessageType.FAILOVER_AUTH_REQUEST),
    "delay-votes": _delay(MessageType.FAILOVER_AUTH_ACK),
    "delay-updates": _delay(MessageType.UPDATE),
    "stall-links": _stall_links,
    "reset-links": _reset_links,
    "reset-replication": _reset_replication,
    "failover": _fail_over(FailoverMode.NORMAL),
    "failover-force": _fail_over(FailoverMode.FORCE),
    "failover-takeover": _fail_over(FailoverMode.TAKEOVER),
    "move-slot": _move_slot,
    "move-slot-now": _move_slot_now,
    "open-slot": _key_by_key(KeyByKeyMove.open),
    "expect-service": _expect_service,
    "expect-owner": _expect_owner,
    "expect-writes": _expect_writes,
    "expect-whole-stream": _expect_whole_stream,
    "bump-epoch": _bump_epoch,
    "replicate": _replicate,
    "new-history": _new_history,
    "damage-snapshot": _damage_snapshot,
    **DURABLE_STEPS,
    **EXPECTATIONS,
    **DENSE_ORDERS,
    **MOVE_FAULTS,
    **OPERATOR_STEPS,
    **TOOL_STEPS,
    "await-service": _await_service,
    "await-successor": _await_successor,
    "drop-master-link": _order("CLIENT", "KILL", "TYPE", "master"),
    **STORAGE_STEPS,
    **MEMBERS_STEPS,
    **SHARING_STEPS,
}
"""The function for each kind of fault. It gets the simulation, the machines and the value of the fault."""
