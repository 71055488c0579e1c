"""The extensions of PING, PONG and MEET: hostname, shard id, profile, and nodes that were removed.

A peer gets only extensions that it knows. Redis 7.0 would log a warning for each message, and Redis 8 would take
Valkey's address for clients as its internal secret, which has the same type number.

See writePingExtensions() and clusterProcessPingExtensions() in cluster_legacy.c of Valkey 9.1.
"""

from __future__ import annotations

from typing import Final

from cluster.base.settings import Settings
from cluster.gossip import membership
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE_UPDATE, Context
from cluster.gossip.nodes import Extensions, Node, NodeFlags
from cluster.gossip.wire.messages import Gossip, Header
from cluster.gossip.wire.profiles import Profile, is_word
from cluster.slots.ranges import is_node_id

_READS_ALL: Final = int(NodeFlags.EXTENSIONS_SUPPORTED)


def my_profile(settings: Settings) -> Profile:
    return Profile(
        _as_on_bus(settings.cluster_announce_human_nodename),
        settings.cluster_announce_client_ipv4,
        settings.cluster_announce_client_ipv6,
        settings.cluster_announce_client_port,
        settings.cluster_announce_client_tls_port,
        _as_on_bus(settings.availability_zone),
    )


def _as_on_bus(text: str) -> str:
    return text.encode("utf-8", "surrogateescape").decode("latin-1")


def read_by_sender(header: Header, gossip: Gossip) -> Extensions:
    """Return the extensions that the sender of a message knows."""
    if int.__and__(header.flags, _READS_ALL):
        return Extensions.VALKEY
    return Extensions.REDIS_8 if gossip.shard_id else Extensions.REDIS_7


def process(ctx: Context, sender: Node, header: Header, gossip: Gossip) -> None:
    """Store what ``sender`` announces. A message without a hostname or a profile removes the old one."""
    state = ctx.state
    for kind in gossip.unknown_extensions:
        if kind not in state.unknown_extensions:
            state.unknown_extensions.add(kind)
            ctx.log(LogLevel.WARNING, f"Received unknown extension type {kind}")
    sender.reads = read_by_sender(header, gossip)
    hostname = gossip.hostname or ""
    if hostname != sender.hostname and membership.is_hostname(hostname):
        sender.hostname = hostname
        state.routing_version += 1
    profile = gossip.profile
    if profile != sender.profile and is_word(profile.client_ipv4 + profile.client_ipv6):
        sender.profile = profile
        state.has_unsaved_gossip = True
    if header.master_id is None and sender.master is None and gossip.shard_id != sender.shard_id:
        if is_node_id(gossip.shard_id):
            sender.own_shard_id = gossip.shard_id
            state.has_unsaved_gossip = True
    for node_id, seconds in gossip.forgotten:
        membership.cancel_invitation(ctx, node_id)
        node = state.find(node_id)
        if node is None or node in (sender, state.myself, state.myself.master):
            continue
        if not _may_be_newly_elected(node, sender) and not ctx.hooks.removal_refusal(node):
            membership.forget(ctx, node_id, seconds)
            membership.delete_node(ctx, node)
            ctx.todo(SAVE_UPDATE)


def _may_be_newly_elected(node: Node, sender: Node) -> bool:
    """Return whether a node that ``sender`` has forgotten may have been elected before that news arrived.

    Suppose that master A forgets its replica A1, which then replaces it. If the other nodes removed A1, A would get the
    slots back without A1's writes. A repeats the news for the whole ban, so its shard cannot remove a failed A1 either.
    """
    is_responsive = node.has_address and not node.is_suspected
    return node.slot_count > 0 and (is_responsive or node.shard_id == sender.shard_id)
