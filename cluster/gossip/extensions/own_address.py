"""Learns this node's own IP address, which it gives to clients, from its bus links. ``cluster-announce-ip`` wins.

Redis learns it only from a MEET, so a node that restarts at a new address keeps handing out the old one. Here a node
takes the address at which its peers reach it, but keeps its present one while any peer may still use that. For example,
if A reaches this host at 10.0.0.1 and B at 192.168.0.1, neither a failure of A nor a MEET from B changes the address.

Behind NAT, the socket shows only the private address. If the operator has written the public one into nodes.conf, it
stays while a peer's gossip shows that the peer has connected to it. The first PING on a link has that entry. Redis may
send it later, and the address is then restored.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from cluster.base.net.hosts import is_loopback
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE, Context
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import Link, Node
from cluster.gossip.wire.messages import Gossip

CONFIRMATION_MS: Final = 1000
"""The time after a start in which a slow peer may still confirm the address of nodes.conf."""


def on_ping(ctx: Context, link: Link, sender: Node | None, gossip: Gossip, *, is_meet: bool) -> bool:
    """Note the local address at which a PING or MEET arrived. Return True if that calls for a :func:`review`."""
    myself, ip = ctx.state.myself, link.local_ip
    if ctx.settings.cluster_announce_ip or not ip:
        return False
    if sender is not None and link is sender.inbound_link and not is_meet:
        _note_translation(ctx, link, gossip)
        ip = link.translated_ip or ip
    if not myself.ip or (is_meet and ip != myself.ip and myself.ip not in _addresses_in_use(ctx)):
        _adopt(ctx, ip)
    if sender is not None and ip == myself.ip:
        sender.confirmed_my_ip = ip
    return sender is not None and ip != myself.ip


def _note_translation(ctx: Context, link: Link, gossip: Gossip) -> None:
    """Note if the peer has made ``link`` to this node's present or replaced address, and NAT has hidden that."""
    myself = ctx.state.myself
    known = [ip for ip in (myself.ip, ctx.state.replaced_ip) if ip and ip != link.local_ip]
    for entry in gossip.entries if known else ():
        if entry.node_id == myself.node_id and entry.ip in known and not is_loopback(entry.ip):
            link.translated_ip = entry.ip
            if entry.ip != myself.ip:
                _adopt(ctx, entry.ip)


def review(ctx: Context) -> bool:
    """Replace an address that no peer uses any more. Return False if it is too early to decide."""
    myself, used = ctx.state.myself, _addresses_in_use(ctx)
    if ctx.settings.cluster_announce_ip or myself.ip in used:
        return True
    if not used:
        return False
    if myself.ip and not (is_loopback(myself.ip) and not is_loopback(used[0])):
        peers = [node for node in ctx.state.nodes.values() if not node.is_myself]
        absent = {node for node in peers if node.inbound_link is None or not is_heard(ctx, node)}
        if absent and ctx.age_ms(ctx.state.health_clock.started_ms) < CONFIRMATION_MS:
            return False
        users = {node for node in peers if node.confirmed_my_ip == myself.ip}
        if users and users <= absent:
            return True  # None of them has moved to another address.
    ctx.state.replaced_ip = ctx.state.replaced_ip or myself.ip
    _adopt(ctx, used[0])
    return True


def _addresses_in_use(ctx: Context) -> list[str]:
    """Return the addresses at which responsive peers reach this node, or else those from which it reaches them.

    With ``bind``, this node may not listen at its source address. Behind a sidecar, peers reach it at loopback.
    """
    heard = [node for node in ctx.state.nodes.values() if is_heard(ctx, node)]
    reached, sources = _local_ips(node.inbound_link for node in heard), _local_ips(node.link for node in heard)
    return _without_loopback(reached) or _without_loopback(sources) or reached or sources


def _local_ips(links: Iterable[Link | None]) -> list[str]:
    return [link.translated_ip or link.local_ip for link in links if link is not None and link.local_ip]


def _without_loopback(ips: list[str]) -> list[str]:
    return [ip for ip in ips if not is_loopback(ip)]


def _adopt(ctx: Context, ip: str) -> None:
    ctx.state.myself.ip = ip
    for node in ctx.state.nodes.values():
        if ip in _local_ips([node.inbound_link]):
            node.confirmed_my_ip = ip
    ctx.state.routing_version += 1
    ctx.log(LogLevel.WARNING, f"IP address for this node updated to {ip}")
    ctx.todo(SAVE)
