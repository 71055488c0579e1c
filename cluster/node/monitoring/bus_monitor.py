"""CLUSTER MONITOR: clients that get a record for each message on this node's cluster bus.

A record is an array of the Unix time in microseconds, ``sent``, ``received`` or ``logged``, the ids of the other nodes,
and a text. A denied vote sends no message, so its log line stands in for one.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.resp.encode import array, bulk, bulk_array, integer
from cluster.extensions.history.bus_messages import Describer, Description, gossip_entries
from cluster.failover.voting import DENIED
from cluster.gossip.failure_detection.failure_detector import QUORUM_REACHED, may_report
from cluster.gossip.outgoing import build_header
from cluster.gossip.wire.messages import Fail, Gossip, Message, MessageType

if TYPE_CHECKING:
    from cluster.gossip.nodes import Link
    from cluster.gossip.transport.bus import ClusterBus
    from cluster.node.server import Server

UNREAD_BYTES_MAX: Final = 1 << 20
"""The node disconnects a listener that has more unsent output."""


class BusMonitor:
    """The listeners of one node. The bus calls this object only while there are some."""

    def __init__(self, server: Server, bus: ClusterBus) -> None:
        self._server, self._bus = server, bus
        self._wants_heartbeats: dict[int, bool] = {}
        """The listeners, by client id."""
        self._describer = Describer()
        self._verdicts: list[str] = []
        """The log lines about nodes that this node has flagged FAIL, until it has sent the message."""

    def add(self, client_id: int, *, with_heartbeats: bool) -> None:
        if not self._wants_heartbeats:
            self._describer, self._verdicts = Describer(), []
            if (engine := self._server.engine) is not None:
                self._describer.note(build_header(engine.context, MessageType.PING), engine.state.myself.node_id)
        self._wants_heartbeats[client_id] = with_heartbeats
        self._bus.monitor = self

    def sent(self, message: Message, links: Sequence[Link]) -> None:
        receivers: dict[Description, list[str]] = {}
        for link in links:
            node_id = "" if link.node is None else link.node.node_id
            description = self._describer.describe(message, message.header.sender, node_id)
            receivers.setdefault(description, []).append(node_id or link.peer_ip)
        quorum = self._quorum(message.body.node_id) if isinstance(message.body, Fail) else ""
        for description, peers in receivers.items():
            self._feed_message("sent", message, peers, description._replace(text=description.text + quorum))

    def received(self, message: Message) -> None:
        state, sender = self._server.cluster, message.header.sender
        assert state is not None
        # A stranger could use ever new ids, each of which the describer would remember.
        describer = self._describer if sender in state.nodes else Describer()
        self._feed_message("received", message, [sender], describer.describe(message, sender, state.myself.node_id))

    def logged(self, text: str) -> None:
        if text.startswith(DENIED):
            self._feed("logged", [], text, is_routine=False)
        elif text.endswith(QUORUM_REACHED):
            self._verdicts.append(text)

    def _quorum(self, node_id: str) -> str:
        """Return the evidence for a FAIL message. No message shows the sender's own PFAIL, which counts too."""
        engine, verdict = self._server.engine, next((text for text in self._verdicts if node_id in text), None)
        if engine is None or verdict is None or (node := engine.state.find(node_id)) is None:
            return " (repeated)"
        self._verdicts.remove(verdict)
        reporters = [reporter.node_id for reporter in node.fail_reports]
        count = len(reporters) + may_report(engine.context, engine.state.myself)
        return f": PFAIL for {', '.join(['me', *reporters])} ({count} of {engine.state.size} masters)"

    def _feed_message(self, action: str, message: Message, peers: list[str], description: Description) -> None:
        text, is_routine = description.text, description.is_heartbeat or description.is_routine
        if description.is_heartbeat and isinstance(message.body, Gossip) and any(self._wants_heartbeats.values()):
            text += f", gossip: {gossip_entries(message.body) or 'none'}"
        self._feed(action, peers, text, is_routine=is_routine)

    def _feed(self, action: str, peers: list[str], text: str, *, is_routine: bool) -> None:
        record = b""
        for client_id, wants_heartbeats in list(self._wants_heartbeats.items()):
            client = self._server.sessions.by_id.get(client_id)
            if client is None or not client.is_monitor:  # It has left, or has sent RESET.
                del self._wants_heartbeats[client_id]
            elif client.unsent_bytes > UNREAD_BYTES_MAX:
                del self._wants_heartbeats[client_id]
                self._server.reactor.output.drop_for_its_output(client)
            elif wants_heartbeats or not is_routine:
                record = record or _encode(action, peers, text)
                client.push(record)
        if not self._wants_heartbeats:
            self._bus.monitor = None


def _encode(action: str, peers: list[str], text: str) -> bytes:
    names = bulk_array([peer.encode() for peer in peers])
    return array([integer(clock.system_unix_us()), bulk(action.encode()), names, bulk(text.encode(errors="replace"))])
