"""The plain port as a Sentinel: its command, its clients without a login, and the message about a new master."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster import errors
from cluster.gossip.nodes import Node
from cluster.node.plain.sentinel_addresses import Addresses
from cluster.node.plain.sentinel_commands import SentinelAnswers
from cluster.node.plain.sentinel_events import NAME_BYTES_MAX, names_event, switch_messages
from cluster.resp.encode import array, bulk, bulk_array, integer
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
_ANONYMOUS_SUBSCRIPTIONS_MAX: Final = 64
_VERSIONS: Final = ("redis_version:", "server_name:", "valkey_version:")
_ANONYMOUS_COMMANDS: Final = frozenset(
    {b"acl|whoami", b"info", b"ping", b"punsubscribe", b"role", b"unsubscribe"}
    | {b"client|" + name for name in (b"getname", b"id", b"info", b"setinfo", b"setname")}
)
"""The commands that client libraries send to a Sentinel without authenticating. HELLO has its own check."""


class SentinelEmulation:
    """The Sentinel that clients see on the plain port of one server. Anonymous clients have not authenticated."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.addresses = Addresses(server)
        self.command = SentinelAnswers(server, self.addresses).command

    def refusal_for_anonymous(self, client: Session, cmd: Command, argv: list[bytes]) -> bytes | None:
        """Return the error for an anonymous request, None if cluster-plain-open-sentinel allows the request."""
        is_open = self._server.settings.cluster_plain_open_sentinel
        if cmd.name in (b"subscribe", b"psubscribe"):
            held = client.subscriptions
            count = len(argv) - 1 + (0 if held is None else sum(map(held.count, Kind)))
            is_pattern = cmd.name == b"psubscribe"
            is_small = count <= _ANONYMOUS_SUBSCRIPTIONS_MAX and max(map(len, argv)) <= NAME_BYTES_MAX
            is_for_sentinel = is_small and any(names_event(name, is_pattern=is_pattern) for name in argv[1:])
        else:
            is_for_sentinel = cmd.name.startswith(b"sentinel|")
        if is_for_sentinel:
            return None if is_open else NEEDS_LOGIN
        return None if is_open and cmd.name in _ANONYMOUS_COMMANDS else errors.NOAUTH

    def is_anonymous(self, client: Session) -> bool:
        """Return whether a client uses the plain port without the login that it needs for data."""
        return client.is_plain and not client.authenticated and not self._server.acl.default.needs_no_password

    def info_for_anonymous(self, client: Session, wanted: set[bytes]) -> bytes:
        """Return the text of INFO for an anonymous client. It tells no more than HELLO and SENTINEL MASTERS."""
        settings, cluster = self._server.settings, self._server.cluster
        assert cluster is not None
        master = cluster.owners[0] or cluster.myself
        address = f"{self.addresses.host(master, client.local_address)}:{self.addresses.port(master)}"
        counts = f"slaves={len(master.replicas)},sentinels={len(cluster.nodes)}"
        server_lines = self._server.info({b"server"}).decode("latin-1").split()
        sections = {
            "Server": [*(line for line in server_lines if line.startswith(_VERSIONS)), "redis_mode:sentinel"],
            "Sentinel": [
                *("sentinel_masters:1", "sentinel_tilt:0"),
                f"master0:name={settings.cluster_plain_name},status=ok,address={address},{counts}",
            ],
        }
        has_all = not wanted or not wanted.isdisjoint((b"all", b"everything", b"default"))
        shown = [title for title in sections if has_all or title.lower().encode() in wanted]
        return encode_text("\r\n".join("\r\n".join([f"# {title}", *sections[title], ""]) for title in shown))

    def role(self, client: Session) -> bytes | None:
        """Return the reply to ROLE for an anonymous client, or one that is shown a replica; otherwise None."""
        if self.is_anonymous(client):
            return array([bulk(b"sentinel"), bulk_array([encode_text(self._server.settings.cluster_plain_name)])])
        if not client.is_shown_replica():
            return None
        cluster, addresses = self._server.cluster, self.addresses
        assert cluster is not None
        host = encode_text(addresses.host(cluster.myself, client.local_address))
        offset = self._server.replication.state.master_repl_offset
        return array([bulk(b"slave"), bulk(host), integer(addresses.own_port), bulk(b"connected"), integer(offset)])

    def announce_successor(self, client: Client) -> bool:
        """Send ``+switch-master`` to a subscriber that this node closes. Return False if no successor is known yet.

        A proxied client gets the message from the proxying node.
        """
        cluster, held = self._server.cluster, client.subscriptions
        if cluster is None or held is None or client.is_proxied:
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
        endpoints = [f"{addresses.host(node, local_address)} {addresses.port(node)}" for node in (old, new)]
        return encode_text(" ".join([self._server.settings.cluster_plain_name, *endpoints]))
