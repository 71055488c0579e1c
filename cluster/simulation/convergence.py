"""Decides whether the world has converged: all machines that should be up run, serve, and agree on the topology.

Each function returns the reason why that is not yet the case.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.machines.node import Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.store.persistence.aof_adapter import AofState

if TYPE_CHECKING:
    from cluster.simulation.world import World


def why_not_converged(world: World) -> str:
    return "background steps are still running" if world.scripts else why_machines_not_converged(world)


def why_machines_not_converged(world: World) -> str:
    """Like :func:`why_not_converged`, but ignore steps that run in the background."""
    machines = [machine for machine in world.machines if machine not in world.away]
    for machine in machines:
        if not machine.is_ready or machine.is_stopped or machine.is_loading or machine.is_stopping:
            return f"{machine} does not run"
        if machine.server.scripting.is_busy:
            return f"{machine} runs a script"
    for machine in machines:
        if reasons := [reason for reason, applies in _problems_of(world, machine).items() if applies]:
            return f"{machine} {reasons[0]}"
    for slot in world.slots:
        if len(masters := [node for node in world.present if node.claims(slot)]) != 1:
            return f"slot {slot} has the masters {masters}"
    views = [_view_of(node) for node in world.present if node.in_cluster]
    if any(view != views[0] for view in views):
        return "the nodes disagree about roles or slots"
    return world.checker.why_not_converged()


def lag(world: World) -> str:
    """Describe a replica that is not at its master's replication offset, if there is one."""
    replicas = [node for node in world.servers if node not in world.away and node.master not in world.away]
    return next(
        (f"{node} lags" for node in replicas if replication_position(node) != replication_position(node.master)), ""
    )


def pending_deletion(world: World) -> str:
    """Describe a master that has yet to delete keys of a lost slot (stale_keys.py), if any."""
    for node in world.present:
        if node.in_cluster and node.state.myself.slot_count:
            for item in world.clients.items:
                if node.state.stale_keys.outdated >> item.slot & 1 and item.value_on(node) is not None:
                    return f"{node} has not deleted {item}, whose slot it has lost"
    return ""


def storing_members(world: World) -> list[Node]:
    """Return the members of durable shards whose append-only file does not have their last full sync yet.

    Only the end of a run waits for them, so that the next fault can hit a shard in this state.
    """
    return [node for node in world.present if node.is_durable and node.server.aof.state is AofState.WAIT_REWRITE]


def replication_position(node: Node) -> tuple[str, int] | None:
    """Return the replication id and offset, or None while they do not describe the data."""
    stream = node.replication
    counts = stream.feed.backlog is not None and (stream.state.link_up or not stream.state.is_replica)
    return (stream.state.replid, stream.state.master_repl_offset) if counts else None


def _problems_of(world: World, machine: Node) -> dict[str, object]:
    if isinstance(machine, Sentinel):
        return _problems_of_sentinel(world, machine)
    stream = machine.replication.state
    is_linked = machine.is_master or (stream.link_up and stream.replid == machine.master.replication.state.replid)
    is_orphan = machine in world.followers and machine.master in world.away
    problems: dict[str, object] = {"has no link to its master": not is_linked and not is_orphan}
    if machine.in_cluster:
        problems |= _problems_in_cluster(world, machine)
    if machine.is_durable:
        problems |= _problems_of_member(world, machine)
    return problems


def _problems_in_cluster(world: World, node: Node) -> dict[str, object]:
    state = node.state
    peers = [state.nodes.get(other.node_id) for other in world.present]
    wants_durability = state.myself.slot_count and node.settings.durable_writes != "no"
    return {
        "is down": state.health is not ClusterHealth.OK,
        "misses a node": any(peer is None or peer.is_fail or peer.is_pfail for peer in peers),
        "waits for a failover": state.manual.end_ms,
        "has an open migration": state.migrations.moving or node.migrations.engine.is_busy,
        "has not enabled durable writes": wants_durability and not node.is_durable,
    }


def _problems_of_member(world: World, node: Node) -> dict[str, object]:
    shard = node.shard
    ids = {other.node_id for other in world.present if other.master is node.master}
    return {
        "refuses clients": not node.admits_clients(),
        "is not a full member of its shard": not shard.is_confirmed_by_master or not shard.has_data,
        "does not know all members of its shard": not ids <= set(shard.shard_config.members),
    }


def _problems_of_sentinel(world: World, sentinel: Sentinel) -> dict[str, object]:
    watched = sentinel.watched
    replicas = {replica.address.ip for replica in watched.replicas.values() if replica.is_identified}
    return {
        "names a master that is down": watched.is_down or not sentinel.master.is_master,
        # It can still fail over because of a fault that has ended, such as a script during which the reply was BUSY.
        "awaits an acceptable reply to PING": watched.link.active_ping_ms is not None,
        "has not finished a failover": watched.promoted is not None,
        "misses a replica": any(node.ip not in replicas and node.master is not node for node in world.present),
    }


def _view_of(node: Node) -> dict[str, object]:
    """Return the masters with their slots, and the master of each replica. A failed or absent one has any role."""
    absent = [other.ip for other in node.world.away]
    return {
        peer.node_id: (peer.master and peer.master.node_id, peer.is_master and peer.config_epoch, peer.slot_bits)
        for peer in node.state.nodes.values()
        if peer.slot_count or not (peer.is_fail or peer.is_pfail or peer.ip in absent)
    }
