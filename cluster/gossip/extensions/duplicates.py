"""One process for each node id: while a node answers, a *duplicate* that runs on a copy of its directory is ignored.

Redis believes every message that names a known id. So a copy of replica A1 on a spare machine takes A1's address, votes
and stands for election in its name, and a copy of a durable master replaces the committed writes with its old ones.

Each process draws a run id and sends it in every header. The process that answers at a node's known address is that
node. If a message names the node with another run id, its link is held while the known address is asked:

* If the new run id answers there, or nothing does, the node has restarted, and the held messages are processed. A
  process that has closed its links causes no delay, and a host that has lost power SILENCE_MS and two of its round
  trips. That wait is necessary, because such a host leaves the files that a copy has, and an idle original is silent.
* If the former process answers, the link is ignored for good, and both processes are told. The duplicate then leaves
  the bus until it is restarted, because it would otherwise take over with old data when the original next restarts.

A held PING gets no PONG. A master serves once a majority has answered, so the copy of a suspended master would accept
writes that are lost when the original resumes.

Addresses identify no process: NAT, a second interface or ``cluster-announce-ip`` can give one process two addresses,
and two processes one. Redis sends no run id, but a process keeps only one link to each peer. So if a Redis node
connects from a new address, the question is asked on its present link.
"""

from __future__ import annotations

from typing import Final, final

import attrs

from cluster.base.net.hosts import without_colons
from cluster.gossip import links, membership, outgoing
from cluster.gossip.effects import LogLevel, StartReplication
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection import health
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import Link, Node
from cluster.gossip.state import ClusterState, Duplicate
from cluster.gossip.wire.messages import Header, Message, MessageType, Module

SILENCE_MS: Final = 700
"""An address is vacant if its host has not acknowledged a PING for this long, beyond two measured round trips: one to
connect, and one for the PING. It covers congestion that began after the last PONG. A busy process has a node timeout.
"""
REPORTED_MS: Final = 600_000
"""For this long after its last connection, a duplicate is shown in CLUSTER INFO, and not logged again."""
MODULE_ID: Final = int.from_bytes(b"HsDouble")
"""The id of the MODULE messages that tell both processes the two addresses. The types follow."""
TO_DUPLICATE: Final = 0
TO_ORIGINAL: Final = 1


@attrs.define(eq=False)
class _Dispute:
    """The held messages of a link that may come from a duplicate of ``node``."""

    node: Node
    messages: list[Message]
    since_ms: int
    has_answer: bool = False
    is_confirming: bool = False
    """True after a second PING. The first answer can be from a process that has ended since, and proves nothing."""

    @property
    def header(self) -> Header:
        return self.messages[0].header

    @property
    def witness(self) -> Link | None:
        """The link on which the known process must answer."""
        return self.node.link if self.header.run_id or self.node.run_id else self.node.inbound_link


@final
class Duplicates:
    """Decides which messages the engine may process."""

    def __init__(self, ctx: Context) -> None:
        self._ctx = ctx
        self._disputes: dict[Link, _Dispute] = {}

    def admits(self, link: Link, message: Message) -> bool:
        """Return whether a message may be processed now. Otherwise it is held or dropped."""
        ctx, header, body = self._ctx, message.header, message.body
        if ctx.state.is_duplicate:
            links.close_link(ctx, link)
        if link.is_of_duplicate or not link.is_open:
            return False
        if link in self._disputes:
            self._disputes[link].messages.append(message)
            return False
        node = ctx.state.find(header.sender)
        if node is None or node.is_myself:
            return True
        if isinstance(body, Module) and body.module_id == MODULE_ID:
            _on_notice(ctx, node, body)
            return False
        if link.node is not None and link.node is not node and not link.node.in_handshake:
            return True  # It answers at the address of another node, which only loses that address.
        if link is not node.link and _may_be_duplicate(node, link, header):
            return self._hold(link, _Dispute(node, [message], ctx.now_ms))
        node.run_id = header.run_id
        if self._disputes and header.type is MessageType.PONG:
            self._note_answer(link, header)
        return True

    def _hold(self, link: Link, dispute: _Dispute) -> bool:
        """Ask the known process. Return True if it is gone, so that nothing needs to be held."""
        ctx, node = self._ctx, dispute.node
        if node.link is None and node.ip and not node.ping_sent_ms:
            links.open_link(ctx, node)
        if self._has_restarted(dispute, is_tick=False):
            node.run_id = dispute.header.run_id
            return True
        self._disputes[link] = dispute
        self._ask(dispute)
        return False

    def _ask(self, dispute: _Dispute) -> None:
        witness = dispute.witness
        if witness is not None and witness.inbound:
            outgoing.send_ping(self._ctx, witness, MessageType.PING)
        elif witness is not None and witness.peer_ip:  # A link that is still connecting will begin with a PING.
            outgoing.ping_unless_pending(self._ctx, dispute.node)
        self._list_witnesses()

    def _list_witnesses(self) -> None:
        witnesses = [dispute.witness for dispute in self._disputes.values()]
        self._ctx.state.witnesses = tuple([link for link in witnesses if link is not None])

    def _note_answer(self, witness: Link, header: Header) -> None:
        for link, dispute in list(self._disputes.items()):
            if witness is dispute.witness and (witness.inbound or header.run_id != dispute.header.run_id):
                dispute.has_answer = True
                if dispute.is_confirming and link.is_open:
                    del self._disputes[link]
                    _refuse(self._ctx, dispute.node, link, dispute.header, witness)
                    self._list_witnesses()

    def release(self, *, is_tick: bool) -> list[tuple[Link, Message]]:
        """Return the held messages of the nodes that have restarted. Called after each input."""
        released: list[tuple[Link, Message]] = []
        if not self._disputes:
            return released
        for link, dispute in list(self._disputes.items()):
            if not link.is_open:
                del self._disputes[link]
            elif self._has_restarted(dispute, is_tick=is_tick):
                del self._disputes[link]
                dispute.node.run_id = dispute.header.run_id
                released += [(link, message) for message in dispute.messages]
            elif is_tick and dispute.has_answer and not dispute.is_confirming:
                dispute.is_confirming = True
                self._ask(dispute)
        self._list_witnesses()
        return released

    def _has_restarted(self, dispute: _Dispute, *, is_tick: bool) -> bool:
        """Return whether the process of a held link answers at the known address, or no process does."""
        ctx, node, witness = self._ctx, dispute.node, dispute.witness
        if witness is None or node.is_absent or 0 != node.run_id == dispute.header.run_id:
            return True
        silent_ms = ctx.age_ms(max(node.ping_sent_ms or dispute.since_ms, node.data_received_ms))
        if silent_ms < min(SILENCE_MS + 2 * node.round_trip_ms, ctx.node_timeout_ms):
            return False
        if silent_ms > ctx.node_timeout_ms or not (witness.inbound or node.has_answered_on_link):
            return not ctx.has_unread_input(witness)
        # The known process has this socket, so its kernel acknowledges bytes while it lives. Only ticks learn of that.
        return is_tick and not witness.is_acknowledged and not ctx.has_unread_input(witness)


def _may_be_duplicate(node: Node, link: Link, header: Header) -> bool:
    """Return whether a message that is no answer from the known address may be from another process."""
    if node.run_id:
        return header.run_id != node.run_id
    if (membership.sender_address(link, header), header.bus_port) == (node.ip, node.bus_port):
        return False
    if header.run_id:
        return True
    present = node.inbound_link
    if present is None or link is present or not link.inbound or header.type is MessageType.MEET:
        return False
    return (link.peer_ip, header.bus_port) != (present.peer_ip, node.bus_port)


def _refuse(ctx: Context, node: Node, link: Link, header: Header, witness: Link) -> None:
    """Ignore ``link`` from now on, and tell both processes. It stays open, so that its peer does not reconnect."""
    link.is_of_duplicate = True
    if node.inbound_link is link:
        node.inbound_link = link.node = None
    ip = membership.sender_address(link, header)
    ip = link.peer_ip if ip == node.ip else ip  # A copied configuration announces the address of the original.
    original, duplicate = f"{node.ip}:{node.port}", f"{ip}:{header.port}"
    if _record(ctx, node, original, duplicate):
        text = f"Two processes have the node id {node.node_id}. It answers at {original}, so {duplicate} is ignored."
        ctx.log(LogLevel.WARNING, text)
    for receiver, kind in ((link, TO_DUPLICATE), (witness, TO_ORIGINAL)):
        notice = Module(MODULE_ID, kind, f"{original} {duplicate}".encode())
        outgoing.send(ctx, (receiver,), outgoing.build_header(ctx, MessageType.MODULE), notice)


def _record(ctx: Context, node: Node, original: str, duplicate: str) -> bool:
    """Keep the addresses for CLUSTER INFO. Return whether they are news."""
    last = ctx.state.duplicates.get(node.node_id)
    ctx.state.duplicates[node.node_id] = Duplicate(original, duplicate, ctx.now_ms)
    return last is None or last.duplicate != duplicate or ctx.age_ms(last.seen_ms) >= REPORTED_MS


def _on_notice(ctx: Context, sender: Node, notice: Module) -> None:
    """Log that this node's id has two processes, and leave the bus if this one is the duplicate."""
    state = ctx.state
    original, _, duplicate = notice.payload.decode("latin-1").partition(" ")
    if not _is_address(original) or not _is_address(duplicate):
        return
    # A peer that could not reach the original may have taken the duplicate for it. That must not stop the original.
    is_established = state.was_pinged and ctx.age_ms(state.health_clock.first_evaluated_ms) > ctx.node_timeout_ms
    text = f"Two processes have this node's id. Node {sender.node_id} uses {original}, and ignores {duplicate}."
    if _record(ctx, state.myself, original, duplicate):
        ctx.log(LogLevel.WARNING, text)
    if notice.type == TO_DUPLICATE and not is_established:
        _leave_bus(ctx, original)


def _is_address(text: str) -> bool:
    host, _, port = text.rpartition(":")
    return membership.is_host(host) and port.isdecimal()


def _leave_bus(ctx: Context, original: str) -> None:
    state = ctx.state
    state.is_duplicate = True
    ctx.log(
        LogLevel.WARNING,
        f"This process is a duplicate of the node at {original}, and takes no part in the cluster. "
        "Either may have the newer data, so keep both directories. To use this one, stop the other, and then restart.",
    )
    for node in state.nodes.values():
        links.close_link(ctx, node.inbound_link)
    health.wait_for_majority(ctx)
    if ctx.local_node.is_replicating():
        ctx.emit(StartReplication("", 0))  # As for a master without an address.


def is_other_process(ctx: Context, node_id: str, run_id: int) -> bool:
    """Return whether a replica that asks for the stream is not the process that answers for its node id."""
    node = ctx.state.find(node_id)
    return node is not None and node.run_id not in (0, run_id) and is_heard(ctx, node)


def info(state: ClusterState, now_ms: int) -> str:
    """Return the lines of CLUSTER INFO about recent duplicates."""
    entries = [
        without_colons(f"{node_id} {seen.original} {seen.duplicate} {(now_ms - seen.seen_ms) // 1000}")
        for node_id, seen in state.duplicates.items()
        if state.is_duplicate or now_ms - seen.seen_ms < REPORTED_MS
    ]
    text = f"cluster_duplicates:{','.join(entries)}\r\n" if entries else ""
    return text + "cluster_is_duplicate:1\r\n" if state.is_duplicate else text
