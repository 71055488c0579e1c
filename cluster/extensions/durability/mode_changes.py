"""Decides when ``CONFIG SET durable-writes`` is accepted, and when it is answered.

OK must mean that the mode survives a failover. A master therefore changes the mode only after every node of its shard
has responded since the command arrived, and replies once every member has stored the new shard configuration
(shard_configs.py). A sole member that expects no replica need not wait, because no other node can be elected. A replica
of a durable shard refuses every value, because even the one that it has stored may not be committed.
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability.commits import DROP, SEND, WAIT, Commits
from cluster.extensions.durability.identities import Identities
from cluster.extensions.durability.members import ANSWER_MS_MAX
from cluster.extensions.durability.shard import Shard
from cluster.gossip.nodes import ClusterHealth, Condition, Node
from cluster.store.replication.replica import ReplicaState

# The CLI retries while an error contains " not in sync".
NOT_IN_SYNC: Final = (
    "Node {} is unreachable or not in sync, and all nodes of the shard must agree. Wait for it, or remove it with "
    "redis-cluster-cli del-node or CLUSTER FORGET"
)
IN_OTHER_SHARD: Final = (
    "Node {} is not in sync, because it is still in an earlier durable shard. If it shows durable_stopped in CLUSTER "
    "INFO, drop its data with CLUSTER REPLICATE, or remove it with redis-cluster-cli del-node"
)
NOT_SERVING: Final = (
    "This master is not in sync with its cluster or shard. Wait until it serves. If most members are gone for good, "
    "send CLUSTER FAILOVER TAKEOVER to the node with the greatest durable_position"
)
ON_MEMBER: Final = "A replica of a durable shard inherits this setting from its master. Send this command to the master"
ON_REPLICA: Final = "A replica cannot make its shard durable. Send this command to the master"


class ModeChanges:
    def __init__(self, shard: Shard, commits: Commits, identities: Identities) -> None:
        self._shard = shard
        self._commits = commits
        self._identities = identities
        self._asked_ms: dict[int, int] = {}
        """The times of the commands that wait for the answers of the nodes, by client id."""

    def need_majority(self) -> bool:
        """Return whether this node is a master whose shard has other members."""
        shard = self._shard
        return shard.is_active and len(shard.shard_config.members) > 1 and shard.ctx.state.myself.is_master

    def needs_all(self, mode: str) -> bool:
        """Return whether this node takes the value ``mode`` only together with the other nodes of its shard."""
        shard, myself = self._shard, self._shard.ctx.state.myself
        if shard.is_active and not shard.is_new:
            return mode != shard.shard_config.mode and myself.is_master and (self.need_majority() or not shard.leads)
        return mode != "no" and myself.is_master and bool(myself.replicas)

    def refusal_of_replica(self, mode: str) -> str:
        """Return why this node refuses the value ``mode`` as a replica, or nothing."""
        myself = self._shard.ctx.state.myself
        if not myself.is_replica:
            return ""
        if self._shard.is_active or (myself.master is not None and myself.master.rules.is_durable):
            return ON_MEMBER
        return "" if mode == "no" else ON_REPLICA

    def unready_replica(self) -> Node | None:
        """Return a replica that would miss the beginning of durable writes, or is still in a durable shard.

        After a reset of this master, the members of its former shard must elect another one.
        """
        for node in self._shard.ctx.state.myself.replicas:
            if node.is_suspected or node.link is None or not node.link.peer_ip:
                return node
            if Condition.IS_DURABLE in node.condition:
                return node
        return None

    # -- before the command runs ------------------------------------------------------------------------

    def ask(self, client_id: int, now_ms: int) -> str | None:
        """Ask all nodes for a sign of life. Return None while the command must wait, then its refusal or nothing."""
        self._asked_ms = {asker: ms for asker, ms in self._asked_ms.items() if now_ms - ms <= 2 * ANSWER_MS_MAX}
        asked_ms = self._asked_ms.setdefault(client_id, now_ms)
        refusal = self._refusal(asked_ms)
        if not refusal or now_ms - asked_ms >= ANSWER_MS_MAX:
            del self._asked_ms[client_id]
            return refusal
        if self._shard.is_active:
            self._commits.is_marker_due = True
        else:
            self._shard.replication.feed.waits.requests_acks = True
        return None

    @property
    def are_waiting(self) -> bool:
        now_ms = self._shard.ctx.now_ms
        return any(now_ms - asked_ms <= 2 * ANSWER_MS_MAX for asked_ms in self._asked_ms.values())

    def is_one_decided(self, now_ms: int) -> bool:
        """Return whether :meth:`ask` has an answer for a command that waits."""
        return any(now_ms - ms >= ANSWER_MS_MAX or not self._refusal(ms) for ms in self._asked_ms.values())

    def _refusal(self, asked_ms: int) -> str:
        shard, progress = self._shard, self._commits.progress
        if not (shard.leads if shard.is_active else shard.ctx.state.health is ClusterHealth.OK):
            return NOT_SERVING
        if not shard.is_active:
            node = self.unready_replica() or self._unresponsive_replica(asked_ms)
            if node is None:
                return ""
            is_elsewhere = Condition.IS_DURABLE in node.condition and not node.is_suspected
            return (IN_OTHER_SHARD if is_elsewhere else NOT_IN_SYNC).format(node.node_id)
        for node in shard.followers():
            if node.node_id not in progress or progress[node.node_id].marked_ms < asked_ms:
                return NOT_IN_SYNC.format(node.node_id)
        return NOT_SERVING if shard.shard_config.mode == "no" else ""

    def _unresponsive_replica(self, asked_ms: int) -> Node | None:
        """Return a replica of an ordinary shard that has not acknowledged the stream since this time.

        Such links name no node, so their number decides, and their addresses only choose the node to name.
        """
        nodes, links = self._shard.ctx.state.myself.replicas, self._shard.replication.feed.counted_replicas()
        links = [link for link in links if link.state is ReplicaState.ONLINE and link.ack_ms >= asked_ms]
        if len(links) >= len(nodes):
            return None
        return min(nodes, key=lambda node: any(self._identities.has_address(link, node) for link in links))

    # -- after it has run -----------------------------------------------------------------------------

    def verdict(self, mode: str, ran_ms: int, now_ms: int) -> int:
        """Return WAIT, SEND or DROP for the reply to a command that has set ``mode``."""
        shard = self._shard
        if mode == "no":
            is_done = not shard.is_active
        else:
            is_done = (
                shard.leads and not shard.is_new and shard.shard_config.mode == mode and self._commits.do_all_agree()
            )
        if is_done:
            return SEND
        is_open = shard.leads and shard.wanted_mode == mode and now_ms - ran_ms <= shard.ctx.node_timeout_ms
        return WAIT if is_open else DROP
