"""The plain port as a Sentinel: its command, its clients without a login, and the message about a new master."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster import errors
from cluster.gossip.state import Node
from cluster.node.plain.sentinel_addresses import Addresses
from cluster.node.plain.sentinel_commands import SentinelAnswers
from cluster.node.plain.sentinel_events import names_event, switch_messages
from cluster.resp.encode import array, bulk, integer
from cluster.sessions.channels import Kind
from cluster.sessions.registry import Command
from cluster.sessions.session import Session
from cluster.settings import encode_text

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.plain.relay import Relay
    from cluster.node.server import Server

NEEDS_LOGIN: Final = (
    errors.NOAUTH + b" Give the client the server's password as its Sentinel password too, or set "
    b"cluster-plain-open-sentinel yes on every node."
)
_HAND_OVER_MS: Final = 1000
"""A master that closes a connection may have heard of its successor before this node does, by at most this time."""
_GUEST_SUBSCRIPTIONS_MAX: Final = 32
_OF_GUESTS: Final = frozenset({b"ping", b"client|setname", b"client|setinfo", b"unsubscribe", b"punsubscribe"})
"""Libraries send these commands on their connections to a Sentinel. HELLO has its own check."""


class SentinelFace:
    """The Sentinel that clients see on the plain port of one server. A guest is a plain client without a login."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.addresses = Addresses(server)
        self.command = SentinelAnswers(server, self.addresses).command

    def refusal_of_guest(self, client: Session, row: Command, argv: list[bytes]) -> bytes | None:
        """Return the error for a request of a guest, None if cluster-plain-open-sentinel allows the request."""
        is_open = self._server.settings.cluster_plain_open_sentinel
        if row.name in (b"subscribe", b"psubscribe"):
            held = client.subscriptions
            count = len(argv) - 1 + (0 if held is None else sum(map(held.count, Kind)))
            is_pattern = row.name == b"psubscribe"
            is_for_sentinel = count <= _GUEST_SUBSCRIPTIONS_MAX and all(
                names_event(name, is_pattern=is_pattern) for name in argv[1:]
            )
        else:
            is_for_sentinel = row.name.startswith(b"sentinel|")
        if is_for_sentinel:
            return None if is_open else NEEDS_LOGIN
        return None if is_open and row.name in _OF_GUESTS else errors.NOAUTH

    def replica_role(self, client: Session) -> bytes:
        """Return the reply to ROLE of a replica of this node, for libraries that check the replica they were named."""
        cluster, addresses = self._server.cluster, self.addresses
        assert cluster is not None
        host = encode_text(addresses.host(cluster.myself, client.local_address))
        offset = self._server.replication.state.master_repl_offset
        return array([bulk(b"slave"), bulk(host), integer(addresses.own_port), bulk(b"connected"), integer(offset)])

    def tell_successor(self, client: Client) -> bool:
        """Send ``+switch-master`` to a subscriber that this node closes. Return False if no successor is known yet.

        A client that is passed on gets the message from the passing node.
        """
        cluster, held = self._server.cluster, client.subscriptions
        if cluster is None or held is None or client.is_passed_on:
            return True
        text = self._switch_text(cluster.myself, client.local_address)
        channels, patterns = held.names[Kind.CHANNEL], held.names[Kind.PATTERN]
        messages = switch_messages(channels, patterns, text, is_resp3=client.encoder.version == 3)
        if text and messages:
            client.push(messages)
        return bool(text) or not messages

    def review_subscriber(self, relay: Relay) -> None:
        """Close a relay that has lost its master, with ``+switch-master``, once that master has a successor.

        Close it without the message if the master stays, or if this node stops.
        """
        server, old = self._server, relay.node
        assert server.cluster is not None
        assert relay.tap is not None
        if server.cluster.owners[0] is not old:
            text = self._switch_text(old, relay.local_address)
            relay.close(relay.tap.messages(text) if text else b"")
        elif server.stopping.in_progress or (
            old.data_received_ms > relay.lost_ms + _HAND_OVER_MS and not old.is_stopping
        ):
            relay.close()

    def _switch_text(self, old: Node, local_address: str) -> bytes:
        """Return the text of ``+switch-master``. It is empty unless ``old`` has a successor with a plain port."""
        cluster, addresses = self._server.cluster, self.addresses
        new = None if cluster is None else cluster.owners[0]
        if new is None or new is old or not addresses.port(new):
            return b""
        places = [f"{addresses.host(node, local_address)} {addresses.port(node)}" for node in (old, new)]
        return encode_text(" ".join([self._server.settings.cluster_plain_name, *places]))
