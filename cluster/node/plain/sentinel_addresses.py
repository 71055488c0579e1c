"""The addresses at which clients reach the plain ports of the nodes, and which of these they should avoid.

The cluster bus carries the hosts, but not these ports. Every node therefore asks every other node with ``REPLCONF
PLAIN-PORT ?``, once for each link of the bus: a port changes only with a restart. So a node knows the address of a
successor before it needs that address.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from cluster.base import clock
from cluster.base.net.hosts import is_loopback
from cluster.gossip.nodes import Node
from cluster.node.peer_commands import PeerConnection, Reply
from cluster.node.plain.roles import Roles
from cluster.node.plain.sentinel_events import ShardView
from cluster.store.replication.replica import peer_ip
from cluster.store.sessions.redirections import loopback_stand_in

if TYPE_CHECKING:
    from cluster.node.server import Server

_ANSWER_S: Final = 5
_RETRY_MS: Final = 1000
_RETRY_AFTER_REFUSAL_MS: Final = 30_000


class Addresses:
    """One node's knowledge of all plain ports."""

    def __init__(self, server: Server, roles: Roles) -> None:
        self._server = server
        self._roles = roles
        self._ports: dict[Node, int] = {}
        self._asked_links: dict[Node, int] = {}
        """For each node, the creation time of the link for which it was asked."""

    @property
    def own_port(self) -> int:
        """The port that this node announces."""
        settings = self._server.settings
        return settings.cluster_announce_plain_port or settings.cluster_plain_port

    def port(self, node: Node) -> int:
        """Return the plain port of a node; 0 if it has none, or has not answered yet."""
        return self.own_port if node.is_myself else self._ports.get(node, 0)

    def lacks_port(self, node: Node) -> bool:
        """Return whether a node has answered that it has no plain port."""
        return self._ports.get(node) == 0

    def host(self, node: Node, local_address: str) -> str:
        """Return the host of a node. ``local_address``, which the client has reached, stands in for an unknown one."""
        prefers_name = self._server.settings.cluster_preferred_endpoint_type == "hostname"
        ip = (is_loopback(node.ip) and loopback_stand_in(self._server.settings, local_address)) or node.ip
        return (node.hostname if prefers_name else "") or ip or peer_ip(local_address)

    def is_down(self, node: Node) -> bool:
        """Return whether clients should avoid a node. A refusing port or an unresponsive host counts at once."""
        if node.is_myself:
            return node.slot_count > 0 and bool(self._roles.why_not_serving())
        return node.is_suspected or node.is_stopping or node.is_absent

    def knows_master(self) -> bool:
        """Return whether this node can name a master that is up."""
        cluster = self._server.cluster
        master = None if cluster is None else cluster.owners[0]
        return master is not None and self.port(master) != 0 and not self.is_down(master)

    def view(self) -> ShardView | None:
        """Return the present view of the shard, or None while the master or its plain port is unknown."""
        cluster = self._server.cluster
        if cluster is None or cluster.size > 1 or (master := cluster.owners[0]) is None or not self.port(master):
            return None
        nodes = tuple(node for node in cluster.nodes.values() if self.port(node))
        return ShardView(master, nodes, frozenset(filter(self.is_down, nodes)))

    def refresh(self) -> None:
        """Ask the nodes that have answered on a new link, and forget those that have left the cluster."""
        cluster = self._server.cluster
        if cluster is None or cluster.size > 1:
            return
        for node in [node for node in {*self._ports, *self._asked_links} if cluster.find(node.node_id) is not node]:
            self._ports.pop(node, None)
            self._asked_links.pop(node, None)
        for node in cluster.nodes.values():
            link_ms = node.answered_link_created_ms
            if link_ms and self._asked_links.get(node) != link_ms and not node.is_suspected and not node.in_handshake:
                self._asked_links[node] = link_ms
                self._server.nursery.start_soon(self._ask, node)

    async def _ask(self, node: Node) -> None:
        server = self._server
        reply: Reply = None
        with trio.move_on_after(_ANSWER_S):
            try:
                uses_tls = server.settings.tls_cluster
                with await PeerConnection.open(server, node.ip, node.port, uses_tls=uses_tls) as link:
                    (reply,) = await link.ask((b"REPLCONF", b"plain-port", b"?"))
            except OSError:
                pass  # The cluster bus reports a node that cannot be reached.
            except Exception:
                server.report_exception()
        if isinstance(reply, int) and 0 <= reply <= 65535:
            if self._ports.get(node) != reply:
                server.log.notice(f"Node {node.node_id} has the plain port {reply}.")
            self._ports[node] = reply
        elif "Unrecognized REPLCONF option" in str(reply):
            self._ports[node] = 0
        else:
            if reply is not None:
                server.log.warning(
                    f"Node {node.node_id} does not report its plain port, so Sentinel clients are not sent to it. "
                    f"Check masteruser and masterauth. Its reply: {str(reply)[:200]}"
                )
            delay_ms = _RETRY_MS if reply is None else _RETRY_AFTER_REFUSAL_MS
            server.timers.call_at(clock.monotonic_ms() + delay_ms, lambda: self._ask_again(node))

    def _ask_again(self, node: Node) -> None:
        self._asked_links.pop(node, None)
