"""The anti-entropy protocol that makes the records of one kind, such as ACL users, converge on all nodes.

Node A sends peer B a digest of its records on every new link and after every change. If B's digest differs, B answers
with its versions. A's next request then carries the records that B lacks, and asks for those that A lacks. Unanswered
requests are repeated, and nodes that agree send nothing more.

A node may have missed changes (it was *away*) after a start, after a stall, or if it hears a peer again while it
reaches no majority. It then catches up with the reachable peers while its clients wait. After a stall, a majority
is enough: the node has lost nothing, so it or one of that majority has each acknowledged change.

Some kinds need no directive to be shared. Their engine also *invites* the peers that do not share them yet: it sends
them a request, on which they start sharing. Redis nodes never answer.

After a batch of inputs, the adapter saves the records, sets ``stored_revision``, and sends the result of
``take_messages``. Times are monotonic milliseconds.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Final

import attrs

from cluster.extensions.sharing.messages import SharingMessage
from cluster.extensions.sharing.records import PROPOSED, Changes, Records, SharedRecord, acknowledged
from cluster.gossip.nodes import ClusterHealth, Condition, Link, Node
from cluster.gossip.state import ClusterState

RETRY_MS: Final = 500
UNRESPONSIVE_PEER_MS: Final = 1000
"""The time for which a node that catches up waits for a peer from which it hears nothing."""
CATCH_UP_MS_MAX: Final = 5000
"""The time for which it waits for any peer."""
INVITE_MS: Final = 2000
"""The interval between requests to an invited peer."""


@attrs.define
class Peer:
    """The state of the exchange with one peer."""

    heard_ms: int = 0
    link: Link | None = None
    """The link of the last request."""
    asked_ms: int = 0
    asked_revision: int = 0
    is_shared: bool = True
    """False after it has answered that it does not share this kind."""
    key: str = ""
    has_revision: int = 0
    """The latest revision of this node's records at which the two have had the same ones."""
    empty_revision: int = 0
    """The revision of the request that it has answered last, if it had no keys then."""
    stored_revision: int = 0
    """The latest one that it has on its disk."""
    copied_ms: int = 0
    """This node has all records that the peer had at this time."""
    invited_ms: int = 0
    """The time of its first invitation."""
    lines: Mapping[bytes, bool] | None = None
    digest: str = ""
    """These two are from its last message."""


class SharingEngine:
    """The records of one kind, and their exchange with the other nodes."""

    def __init__(self, state: ClusterState, key: str = "") -> None:
        self._state = state
        self._key = key
        self.records = Records()
        self.stored_revision = 0
        self.peers: dict[str, Peer] = {}
        self.away_ms = 0
        """The time since which this node catches up; 0: it has done so."""
        self._has_only_stalled = False
        self.has_caught_up = False
        """True after this process has caught up with at least one peer."""
        self.lines: Mapping[bytes, bool] | None = None
        """The value of ``SharingMessage.lines`` for this node's messages."""
        self.has_no_keys = False
        """The same for ``SharingMessage.has_no_keys``."""
        self._invites = False
        self._answers: list[tuple[Link, SharingMessage]] = []
        self._offers: dict[str, tuple[Mapping[bytes, SharedRecord], tuple[bytes, ...]]] = {}
        """The records and the wanted names for the next request to a peer, which leaves at once."""

    # -- this node's changes --------------------------------------------------------------------------

    def propose(self, values: Mapping[bytes, bytes]) -> None:
        """Add these values as proposals (records.py), unless their names already have records."""
        new = {name: value for name, value in values.items() if name not in self.records.by_name}
        self.records.put(self.records.proposed(new, self._state.myself.node_id))

    def prepare(self, changes: Changes) -> dict[bytes, SharedRecord]:
        """Return the records for a client's changes. Raises LimitError. Outside a cluster they are proposals."""
        origin = self._state.myself.node_id
        records = self.records.changed(changes, origin)
        return self.records.proposed(changes, origin) if self._is_alone() else records

    def publish(self, records: Mapping[bytes, SharedRecord]) -> None:
        """Store the records of :meth:`prepare`, and offer them to all peers."""
        self.records.put(records)
        for node, _peer in self._sharing_peers():
            earlier, wanted = self._offers.get(node.node_id, ({}, ()))
            self._offers[node.node_id] = ({**earlier, **records}, wanted)

    def poll(self) -> None:
        """Ask all peers for an answer, as if the records had changed."""
        self.stored_revision += self.stored_revision == self.records.revision
        self.records.revision += 1
        self.publish({})

    def are_others_empty(self, revision: int) -> bool:
        """Return whether each other master with slots has had no keys at a time after a revision."""
        return all(peer.empty_revision >= revision for node, peer in self._sharing_peers() if node.slot_count)

    def leave_cluster(self) -> None:
        """Turn all records into proposals if this node is in no cluster, so that they replace none of the next one."""
        if self._is_alone():
            values = {name: one.value for name, one in self.records.by_name.items() if one.version.counter > PROPOSED}
            self.records.put(self.records.proposed(values, self._state.myself.node_id))

    def _is_alone(self) -> bool:
        return len(self._state.nodes) == 1 and not self._state.myself.slot_count

    def has_spread(self, revision: int) -> bool:
        """Return whether all peers that this node can reach have a revision, and it has their changes."""
        return all(peer.has_revision >= revision or _is_down(node) for node, peer in self._sharing_peers())

    def has_reached_most_masters(self, revision: int) -> bool:
        """Return whether most masters with slots have a revision. One that shares nothing need only be reachable."""
        votes = [
            node.is_myself or (self._peer(node).has_revision >= revision if self.shares(node) else not _is_down(node))
            for node in self._state.nodes.values()
            if node.slot_count
        ]
        return not votes or 2 * sum(votes) > len(votes)

    def outrank_absent_peers(self, records: Mapping[bytes, SharedRecord], revision: int) -> None:
        """Raise the versions of an acknowledged change if a peer has missed it.

        Otherwise a change that a partitioned node could not commit might replace this one when the partition ends.
        """
        if any(peer.has_revision < revision for _node, peer in self._sharing_peers()):
            current = {name: one for name, one in records.items() if self.records.by_name.get(name) == one}
            self.publish({name: acknowledged(one) for name, one in current.items()})

    def is_stored_by_majority(self, revision: int, members: tuple[str, ...]) -> bool:
        """Return whether most of these nodes have a revision on their disks."""
        stored = {node_id: peer.stored_revision for node_id, peer in self.peers.items()}
        stored[self._state.myself.node_id] = self.stored_revision
        return 2 * sum(stored.get(node_id, 0) >= revision for node_id in members) > len(members)

    # -- other nodes ----------------------------------------------------------------------------------

    def shares(self, node: Node) -> bool:
        """Return whether a node shares this kind, or may do so because it has not been heard yet."""
        peer = self.peers.get(node.node_id)
        if peer is None or not peer.heard_ms:
            return True
        return Condition.SHARES_RECORDS in node.condition and (peer.is_shared or peer.link is not node.link)

    def _sharing_peers(self) -> Iterator[tuple[Node, Peer]]:
        for node in self._state.nodes.values():
            if not node.is_myself and not node.in_handshake and self.shares(node):
                yield node, self._peer(node)

    def _linked_peers(self) -> Iterator[tuple[Link, Node, Peer]]:
        """Return the peers that can get a request. Until a link is connected, its protection is unknown."""
        for node, peer in self._sharing_peers():
            if node.link is not None and not node.link.is_connecting and peer.heard_ms:
                yield node.link, node, peer

    def links(self) -> Iterator[Link]:
        """Return the links on which :meth:`take_messages` may send requests to sharing peers."""
        return (link for link, _node, _peer in self._linked_peers())

    def reports(self) -> dict[str, Mapping[bytes, bool] | None]:
        """Return ``SharingMessage.lines`` of each sharing node by id; None for a peer whose records differ."""
        digest = self.records.digest
        found = {node.node_id: peer.lines if peer.digest == digest else None for node, peer in self._sharing_peers()}
        return found | {self._state.myself.node_id: self.lines}

    def invite(self) -> None:
        """Start inviting the peers that do not share this kind. The node may have heard them before this call."""
        self._invites = True
        for node in self._state.nodes.values():
            if not node.is_myself:
                self._peer(node).heard_ms = node.data_received_ms

    def _invited_peers(self) -> Iterator[tuple[Link, Node, Peer]]:
        for node in self._state.nodes.values() if self._invites else ():
            if node.link is not None and not (node.in_handshake or _is_down(node) or self.shares(node)):
                yield node.link, node, self._peer(node)

    def awaits_invited_peers(self, now_ms: int) -> bool:
        """Return whether the answer to a first invitation may still come."""
        return any(
            now_ms - (peer.invited_ms or now_ms) < UNRESPONSIVE_PEER_MS for _link, _node, peer in self._invited_peers()
        )

    def _peer(self, node: Node) -> Peer:
        return self.peers.get(node.node_id) or self.peers.setdefault(node.node_id, Peer())

    def hear(self, node: Node, now_ms: int) -> bool:
        """Note a header of a peer, before gossip clears a suspicion. Return whether messages may be due."""
        peer = self._peer(node)
        is_back = not peer.heard_ms or (node.is_suspected and now_ms - peer.heard_ms > RETRY_MS)
        was_partitioned = is_back and self._is_partitioned()
        peer.heard_ms = now_ms
        if not self.shares(node):
            return bool(self.away_ms)
        if was_partitioned and not self.away_ms:
            self.catch_up(now_ms)
        return is_back or peer.link is not node.link

    def _is_partitioned(self) -> bool:
        nodes = self._state.nodes.values()
        heard = sum(not node.is_myself and not _is_down(node) and self._peer(node).heard_ms > 0 for node in nodes)
        return self._state.health is ClusterHealth.FAIL or 2 * (heard + 1) <= len(nodes)

    def catch_up(self, now_ms: int, *, has_stalled: bool = False) -> None:
        """Begin to compare the records with all peers, because this node may have missed a change."""
        self._has_only_stalled = has_stalled and (self._has_only_stalled or not self.away_ms)
        self.away_ms = now_ms

    def receive(self, node: Node, link: Link, message: SharingMessage) -> list[bytes]:
        """Process a message. Return the names whose records have changed."""
        records, peer = self.records, self._peer(node)
        peer.is_shared, peer.key = bool(message.digest), message.key
        peer.lines, peer.digest = message.lines, message.digest
        news = {name: one for name, one in message.records.items() if records.lacks(name, one.version)}
        records.put(news)
        if not message.is_answer:
            self._answers.append((link, message))
        elif peer.is_shared:
            self._take_answer(node, peer, message)
        return list(news)

    def _take_answer(self, node: Node, peer: Peer, message: SharingMessage) -> None:
        records = self.records
        lacking = {} if message.versions is None else records.newer_than(message.versions)
        wanted = tuple(name for name, version in (message.versions or {}).items() if records.lacks(name, version))
        peer.empty_revision = message.revision if message.has_no_keys else 0
        if not lacking:
            revision = message.revision if message.versions is None else records.revision
            if not wanted:
                peer.has_revision = max(peer.has_revision, revision)
            if message.is_stored:
                peer.stored_revision = max(peer.stored_revision, revision)
        if not wanted:
            peer.copied_ms = max(peer.copied_ms, message.asked_ms)
        if lacking or wanted:
            self._offers[node.node_id] = (lacking, wanted)

    # -- time and output ------------------------------------------------------------------------------

    def tick(self) -> None:
        """Forget removed nodes, and adopt proposals."""
        state = self._state
        for node_id in self.peers.keys() - state.nodes.keys():
            del self.peers[node_id]
        if state.myself.slot_count and not self.away_ms:
            self.records.put(self.records.adopted(state.myself.node_id))

    def awaited(self, now_ms: int) -> list[Node]:
        """Return the peers for which this node waits while it catches up."""
        if self._has_only_stalled and self._has_copied_majority():
            return []
        waited_ms = now_ms - self.away_ms
        return [
            node
            for node, peer in self._sharing_peers()
            if peer.copied_ms < self.away_ms
            and waited_ms < CATCH_UP_MS_MAX
            and (node.data_received_ms >= self.away_ms or (waited_ms < UNRESPONSIVE_PEER_MS and not _is_down(node)))
            and not self._has_nothing_to_send(node, peer)
        ]

    def _has_copied_majority(self) -> bool:
        """Return whether this node has the present records of most masters with slots, and of most nodes.

        Masters alone would not do: this node may be the only one that it knows, although a replica has replaced it.
        """
        copied = {self._state.myself, *(node for node, peer in self._sharing_peers() if peer.copied_ms >= self.away_ms)}
        votes = [node in copied for node in self._state.nodes.values() if node.slot_count]
        return 2 * sum(votes) > len(votes) and 2 * len(copied) > len(self._state.nodes)

    def _has_nothing_to_send(self, node: Node, peer: Peer) -> bool:
        """Return whether a peer has exited, or is shutting down with the records that this node has.

        After a handover, the former master announces its new role. It may then save and exit without another answer.
        """
        return node.is_absent or (
            node.is_stopping and (node.inbound_link is None or peer.digest == self.records.digest)
        )

    def take_messages(self, now_ms: int, *, is_tick: bool) -> list[tuple[Link, SharingMessage]]:
        """Return the messages to send. A peer's records are relayed only at ticks, as it sends them sooner."""
        if self.away_ms and not self.awaited(now_ms):
            self.away_ms = 0
        if not self.away_ms and not self.has_caught_up:
            self.has_caught_up = any(peer.copied_ms for peer in self.peers.values())
        messages = [(link, self._answer(request)) for link, request in self._answers]
        for link, node, peer in self._linked_peers():
            if self._is_due(node, peer, now_ms, is_tick=is_tick):
                messages.append((link, self._request(node, peer, now_ms)))
        for link, node, peer in self._invited_peers():
            if peer.link is not link or now_ms - peer.asked_ms >= INVITE_MS:
                peer.invited_ms = peer.invited_ms or now_ms
                messages.append((link, self._request(node, peer, now_ms)))
        self._answers, self._offers = [], {}
        return messages

    def _is_due(self, node: Node, peer: Peer, now_ms: int, *, is_tick: bool) -> bool:
        if node.node_id in self._offers or peer.link is not node.link or peer.asked_ms < self.away_ms:
            return True
        revision = self.records.revision
        is_open = peer.stored_revision < revision or peer.copied_ms < peer.asked_ms
        return is_tick and is_open and (peer.asked_revision < revision or now_ms - peer.asked_ms >= RETRY_MS)

    def _request(self, node: Node, peer: Peer, now_ms: int) -> SharingMessage:
        if peer.link is not node.link:  # The peer may have started with other files or directives.
            peer.link, peer.is_shared, peer.has_revision, peer.stored_revision = node.link, True, 0, 0
        peer.asked_ms, peer.asked_revision = now_ms, self.records.revision
        offered, wanted = self._offers.get(node.node_id, ({}, ()))
        records = {name: self.records.by_name[name] for name in offered}
        digest = self.records.digest
        return SharingMessage(
            False, now_ms, self.records.revision, digest, self._key, False, records, wanted, None, self.lines
        )

    def _answer(self, request: SharingMessage) -> SharingMessage:
        records = self.records
        return SharingMessage(
            *(True, request.asked_ms, request.revision, records.digest, self._key),
            is_stored=self.stored_revision == records.revision,
            records={name: records.by_name[name] for name in request.wanted if name in records.by_name},
            versions=None if request.digest == records.digest else records.versions(),
            lines=self.lines,
            has_no_keys=self.has_no_keys,
        )


def _is_down(node: Node) -> bool:
    return node.is_suspected or node.is_absent
