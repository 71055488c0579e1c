"""Decides when to close the plain port's sessions and proxied connections.

Pending replies are drained first, for up to DRAIN_MS.

Units: monotonic ms.
"""

from __future__ import annotations

import contextlib
import socket
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.plain.relay import Relay, close_client

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.clients.connection import Client
    from cluster.node.plain.port import PlainPort
    from cluster.node.server import Server
    from cluster.node.timers import Timer

DRAIN_MS: Final = 2000
REVIEW_MS: Final = 100
"""The interval for checking the connections."""


class Closing:
    """The open connections of one node's plain port."""

    def __init__(self, server: Server, port: PlainPort) -> None:
        self._server = server
        self._port = port
        self._roles = port.roles
        self.relays: set[Relay] = set()
        self._leaving: dict[Client, int] = {}
        """The sessions that close after their replies, with the time at which they close anyway."""
        self.lingering: dict[socket.socket, int] = {}
        """The closed connections whose last replies the kernel still sends, with the time at which that ends."""
        self.may_have_sessions = False
        self._gone_ids: set[str] = set()
        self._timer: Timer | None = None

    def add_relay(self, client: socket.socket, link: socket.socket, node: Node) -> None:
        """Begin to copy bytes between a client and the master."""
        relay = Relay(self._server.reactor, client, link, node, self._on_relay_closed)
        self.relays.add(relay)
        self._set_timer(clock.monotonic_ms())
        relay.poll()

    def review(self) -> None:
        """Close the relays that have lost their master, and the connections whose time is over."""
        now_ms = clock.monotonic_ms()
        self._set_timer(now_ms)  # First, so that an exception does not end the ticks.
        self._review_relays(now_ms)
        self._review_leaving(now_ms)

    def review_sessions(self) -> None:
        """Close the plain sessions if this node is not the serving master. Sentinel clients stay."""
        if self.may_have_sessions and self._roles.why_not_serving():
            self.may_have_sessions = False
            for client in list(self._server.sessions.by_id.values()):
                if client.is_plain and not client.is_sentinel_client():
                    self._dismiss(client)

    def review_proxy_nodes(self, now_ms: int) -> None:
        """Close the sessions that a node proxies as soon as that node fails.

        The kernel of a hung process answers TCP's probes, so a BLPOP of such a session would go on taking elements. A
        node that loads its data is unresponsive on the bus, but still proxies connections. So later sessions stay.
        """
        cluster = self._server.cluster
        if cluster is None:
            return
        earlier = self._gone_ids
        self._gone_ids = {node.node_id for node in cluster.nodes.values() if self._roles.is_gone(node, now_ms)}
        if failed := self._gone_ids - earlier:
            for client in list(self._server.sessions.by_id.values()):
                if client.proxy_node_id in failed and not client.is_sentinel_client():
                    self._dismiss(client)

    def _dismiss(self, client: Client) -> None:
        """Run no further request of a session, and close it after its replies."""
        if client.closed:
            return
        now_ms = clock.monotonic_ms()
        self._leaving.setdefault(client, now_ms + DRAIN_MS)
        self._set_timer(now_ms)
        self._server.sessions.cancel_wait(client)
        if not client.close_after_reply:
            self._server.reactor.output.end_after_output(client)

    def _on_relay_closed(self, relay: Relay) -> None:
        self.relays.remove(relay)
        self._port.link_ports.give_back(relay.link)
        if (sock := relay.answered_socket) is not None:
            self.linger(sock)

    def linger(self, sock: socket.socket) -> None:
        """Keep a connection, which the caller closes next, open until the kernel has sent its replies.

        A further request to a closed socket would reset the connection, and so discard them.
        """
        if MACHINE.network.has_unsent_bytes(sock):
            now_ms = clock.monotonic_ms()
            with contextlib.suppress(OSError):
                self.lingering[MACHINE.network.dup(sock)] = now_ms + DRAIN_MS
            self._set_timer(now_ms)

    def _review_relays(self, now_ms: int) -> None:
        server = self._server
        for node in {relay.node for relay in self.relays}:
            is_replaced = self._roles.is_replaced(node)
            is_lost = self._roles.is_gone(node, now_ms) or (is_replaced and self._roles.is_ping_overdue(node, now_ms))
            if is_lost or node.port in server.faults.refused_ports:
                for relay in [relay for relay in self.relays if relay.node is node]:
                    relay.lose_master()
            elif is_replaced:
                for relay in [relay for relay in self.relays if relay.node is node]:
                    relay.drain(now_ms)
        for relay in list(self.relays):
            if relay.is_stuck():
                relay.close()
            elif not relay.lost_ms and relay.drained_ms and now_ms - relay.drained_ms > DRAIN_MS:
                relay.lose_master()
            elif relay.lost_ms or (relay.tap is not None and relay.tap.has_asked):
                self._port.sentinel.clients.review_relay(relay, now_ms)

    def _review_leaving(self, now_ms: int) -> None:
        """End the waits that are over."""
        for client, until_ms in list(self._leaving.items()):
            if client.closed or now_ms >= until_ms:
                del self._leaving[client]
                self._server.reactor.disconnect(client)
        for sock, until_ms in list(self.lingering.items()):
            if now_ms >= until_ms or not MACHINE.network.has_unsent_bytes(sock):
                del self.lingering[sock]
                close_client(sock)

    def delays_shutdown(self) -> bool:
        """Close all connections after their replies, because the node stops. Return True while some are open."""
        now_ms = clock.monotonic_ms()
        self._port.sentinel.clients.review()  # Subscribers hear of the successor first.
        for relay in list(self.relays):
            relay.drain(now_ms)
        for client in list(self._server.sessions.by_id.values()):
            if client.is_plain and client.last_command != b"shutdown":  # That client must hear of a failure.
                self._dismiss(client)
        self._review_leaving(now_ms)
        return bool(self.relays or self._leaving or self.lingering)

    def close(self) -> None:
        """Close the connections that are proxied, because the process ends."""
        for relay in list(self.relays):
            relay.close()
        while self.lingering:
            self.lingering.popitem()[0].close()

    def _set_timer(self, now_ms: int) -> None:
        if (self.relays or self._leaving or self.lingering) and not (self._timer and self._timer.is_pending):
            self._timer = self._server.timers.call_at(now_ms + REVIEW_MS, self.review)
