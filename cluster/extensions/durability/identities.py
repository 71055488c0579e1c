"""Verifies that an acknowledgement comes from the member that it names, so that no other client can commit writes.

Each process has a secret key. A replica sends it both on the cluster bus, in response to LEADER, and on its replication
link, and the master matches the two. The bus itself is trusted.

Until a member has sent its key on the bus in the current term, the master accepts a link from the member's address.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.commits import Commits, format_ack
from cluster.extensions.durability.shard import MODULE_ID, Shard
from cluster.gossip import outgoing
from cluster.gossip.nodes import Link, Node
from cluster.gossip.wire.messages import MessageType, Module
from cluster.store.replication.replica import Replica, peer_ip

KEY_MESSAGE: Final = 1
"""The type of the module's message that carries a key. Shard messages have the type 0."""
_PREFIX: Final = b"key="
_KEY_BYTES_MAX: Final = 64
_REPEAT_MS: Final = 1000


class Identities:
    """The key of one node, and the keys of its replicas."""

    def __init__(self, shard: Shard, commits: Commits, secret: str) -> None:
        """Take the secret of this process. Without a secret, the node sends no key."""
        self._shard = shard
        self._commits = commits
        self.key = _PREFIX + secret.encode() if secret else b""
        self._next_proof_ms = 0
        self._proven_link_number = 0
        self._keys: dict[str, tuple[int, bytes]] = {}
        """The term in which each replica has last sent its key, and that key, by node id."""

    # -- a replica ------------------------------------------------------------------------------------

    def answer_master(self, link: Link) -> None:
        """Send the key on the link of the bus that has brought a LEADER."""
        if self.key:
            header = outgoing.build_header(self._shard.ctx, MessageType.MODULE)
            outgoing.send(self._shard.ctx, [link], header, Module(MODULE_ID, KEY_MESSAGE, self.key))
            self._next_proof_ms = 0

    def with_proof(self, ack: bytes, now_ms: int) -> bytes:
        """Return what the master gets for an acknowledgement, which may be empty. On a new link, the key is first."""
        stream = self._shard.replication.state
        is_due = stream.link_number != self._proven_link_number or now_ms >= self._next_proof_ms
        if ack and self.key and stream.link_up and is_due:
            self._proven_link_number, self._next_proof_ms = stream.link_number, now_ms + _REPEAT_MS
            return format_ack(stream.master_repl_offset, self.key) + ack
        return ack

    # -- the master -----------------------------------------------------------------------------------

    def on_key(self, sender: Node, key: bytes) -> None:
        """Take a replica's key from the bus."""
        entry = (self._shard.term, key)
        if self._shard.leads and len(key) <= _KEY_BYTES_MAX and self._keys.get(sender.node_id) != entry:
            self._keys[sender.node_id] = entry
            self._commits.is_marker_due = True  # The last acknowledgement may have come too early to count.

    def on_ack(self, replica: Replica, text: bytes, now_ms: int) -> None:
        """Process a key, a greeting or an acknowledgement of a replication link. Raises ValueError."""
        name, space, _ = text.partition(b" ")
        if space:
            replica.named_id = name.decode()
            if self._is_link_of(replica, replica.named_id):
                self._commits.on_ack(text, now_ms)
        elif text.startswith(_PREFIX):
            replica.key = text[:_KEY_BYTES_MAX]
        elif replica.key or replica.announced.listening_port:  # A greeting names no member, and commits nothing.
            self._commits.on_ack(text, now_ms)

    def _is_link_of(self, replica: Replica, node_id: str) -> bool:
        term, key = self._keys.get(node_id, (0, b""))
        if term == self._shard.term:
            return replica.key == key
        if not replica.node_id and (node := self._shard.ctx.state.find(node_id)) and self.has_address(replica, node):
            replica.node_id = node_id
        return replica.node_id == node_id

    def has_address(self, replica: Replica, node: Node) -> bool:
        """Return whether a link fits a node's address. Behind NAT the ports differ, and then no link has the port."""
        ips = {node.ip, *[link.peer_ip for link in (node.link, node.inbound_link) if link is not None]}
        near = [one for one in self._shard.replication.feed.counted_replicas() if peer_ip(one.session.address) in ips]
        near = [one for one in near if one.announced.listening_port]
        exact = [one for one in near if one.announced.listening_port in (node.port, node.second_port)]
        return replica in (exact or near)
