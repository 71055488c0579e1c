"""The addresses by which one client is told of the nodes of the cluster, and the replicas that may serve it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

import attrs

from cluster.base.net.hosts import is_loopback, is_outer_address, names_a_machine
from cluster.base.resp.encode import error
from cluster.gossip.wire.profiles import NO_PROFILE
from cluster.slots.routing import EndpointType, Outcome, Request, redirection_target, redirection_text
from cluster.store.replication.replica import peer_ip

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.gossip.nodes import Node
    from cluster.gossip.state import ClusterState
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session

_ENDPOINT_TYPES: Final = {each.value: each for each in EndpointType}


@final
class _Address:
    """The address of a node for one client. Copying the whole node would take much longer than a request."""

    def __init__(self, ip: str, hostname: str, port: int, second_port: int) -> None:
        self.ip, self.hostname, self.port, self.second_port = ip, hostname, port, second_port


def loopback_stand_in(settings: Settings, local_address: str) -> str:
    """Return the address to show a client instead of a loopback address; empty if no substitution applies.

    With ``cluster-members``, this is the address at which the client reached this machine. A loopback address that the
    operator configured is kept, because it can be correct with a container's published ports.
    """
    if not names_a_machine(settings.cluster_members) or is_loopback(settings.cluster_announce_ip):
        return ""
    reached = peer_ip(local_address)
    return reached if is_outer_address(reached) else ""


def as_told_to(client: Session, node: Node) -> Node:
    """Return ``node``, or a copy with the addresses that it announces for clients (cluster-announce-client-*)."""
    told = _address_for(client, node)
    return node if told is None else attrs.evolve(node, ip=told.ip, port=told.port, second_port=told.second_port)


def _address_for(client: Session, node: Node) -> _Address | None:
    """Return the address of a node for this client, or None if it is the node's own."""
    settings = client.server.settings
    # Only clusters with a list of members need the check, and their addresses fit into the cache of is_loopback.
    is_local = bool(settings.cluster_members) and is_loopback(node.ip)
    stand_in = loopback_stand_in(settings, client.local_address) if is_local else ""
    profile = node.profile
    if not stand_in and profile == NO_PROFILE:
        return None
    ip = profile.client_ipv6 if client.address.startswith("[") else profile.client_ipv4
    port, second_port = profile.client_tcp_port, profile.client_tls_port
    if settings.tls_cluster:
        port, second_port = second_port, port
    second_port = node.second_port and (second_port or node.second_port)
    return _Address(ip or stand_in or node.ip, node.hostname, port or node.port, second_port)


def has_foreign_data(server: Server) -> bool:
    """Return whether this node is a replica that has changed its shard, and has not synchronised since."""
    cluster, stream = server.cluster, server.replication.state
    return (
        cluster is not None and cluster.has_foreign_data and cluster.myself.is_replica and not stream.has_synchronised
    )


def has_readable_copy(server: Server) -> bool:
    """Return False if this replica's data is of another shard or lacks a write, so that its master must serve reads."""
    return not (server.conditions.refuses_reads or has_foreign_data(server))


def readonly_flag(client: Session, slot: int) -> int:
    """Return Request.READONLY_SESSION if the client has sent READONLY and may read this node's copy of a slot, else 0.

    It may not without :func:`has_readable_copy`, or while an atomic slot migration hides the slot.
    """
    if not client.readonly or not has_readable_copy(client.server):
        return 0
    migrations = client.server.migrations
    hidden = 0 if migrations is None else migrations.engine.restriction.hidden
    return 0 if hidden and hidden >> slot & 1 else Request.READONLY_SESSION


def refusal_reply(client: Session, cluster: ClusterState, outcome: Outcome, slot: int) -> bytes:
    """Count and encode the error for a request that this node does not serve."""
    server = client.server
    node = redirection_target(cluster, outcome, slot)
    if node is not None and not node.has_address:
        node, outcome = None, Outcome.SLOT_NOT_SERVED
    text: bytes = outcome._value_  # The property ``value`` calls Python code.
    server.statistics.count_error(text)
    if node is None:
        return error(text)
    told = _address_for(client, node)
    endpoint_type = _ENDPOINT_TYPES[server.settings.cluster_preferred_endpoint_type]
    target = node if told is None else told
    return error(redirection_text(outcome, slot, target, endpoint_type, uses_second_port=client.uses_second_port()))
