"""Issues shard configurations: one at the start of a master's term, and one for each change of members, mode or slots.

As in Raft's single-server membership changes, members change one at a time, and only after the previous configuration
is committed in the current term. The majorities of any two configurations in use therefore overlap. members.py chooses
the change.

A new shard starts with its master as the only member, and commits nothing. Once all replicas have joined, so that the
other masters can no longer elect one of them, a single configuration makes them all members.

Neither of these two steps is a single-server change, so master A sends no shard message or log marker until it has
saved the step (``awaits_save``). If its disk failed and replicas B and C went ahead, they could elect B, while A
restarted as an ordinary master or as the only member, and led without their votes.

A configuration with the mode ``no`` ends durable writes. It is replicated like any other and a successor repeats it;
the shard stays durable until all members have stored it.
"""

from __future__ import annotations

from cluster.extensions.durability import slots
from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.members import Members
from cluster.extensions.durability.records import HISTORY_MAX, MessageKind
from cluster.extensions.durability.shard import Shard
from cluster.gossip import outgoing
from cluster.gossip.nodes import Node
from cluster.gossip.wire.messages import MessageType


class ShardConfigs:
    """The issuer of one master's shard configurations."""

    def __init__(self, shard: Shard, commits: Commits, members: Members) -> None:
        self._shard = shard
        self._commits = commits
        self._members = members
        self._version = (-1, 0)
        """The routing version and the granted slots at the last review."""
        self._announced_replid = ""
        self.is_review_due = False

    def on_left(self, node: Node) -> None:
        """Record that ``node`` has left the shard."""
        if node.node_id in self._shard.shard_config.members:
            self._members.departed.add(node.node_id)
        self._commits.progress.pop(node.node_id, None)

    def review(self, now_ms: int) -> None:
        """Issue a shard configuration if the present one is outdated.

        Call this before the replies of an event-loop iteration get their ticket.
        """
        shard, state, old = self._shard, self._shard.ctx.state, self._shard.shard_config
        if shard.awaits_save:
            return
        if old.position > shard.position:  # The configuration with all members is saved, but not yet in the stream.
            self._commits.append_marker(now_ms)
        is_first, version = not shard.position[1], (state.routing_version, state.migrations.granted)
        if not (is_first or self.is_review_due or version != self._version):
            return
        self.is_review_due = False
        self._keep_stream()
        has_same_slots = version == self._version and not is_first
        self._version = version
        if is_first:
            self._members.departed.clear()
            members = (shard.my_id, *[node_id for node_id in old.members if node_id != shard.my_id])
        else:
            members = self._next_members()
        mode = shard.wanted_mode
        described = old.slots if has_same_slots else slots.describe(shard)
        removed = tuple(node_id for node_id in (*old.removed, *old.members) if node_id not in members)[-HISTORY_MAX:]
        new = old._replace(mode=mode, members=members, slots=described, removed=removed)
        if is_first or new != old:
            if len(members) != len(old.members):
                shard.log(f"the members are now {', '.join(members)}.")
            shard.awaits_save = shard.is_new and len(members) > 1
            shard.adopt(new._replace(position=(shard.term, shard.position[1] + 1)))
            if len(members) > len(old.members):
                self._introduce_members()
            if shard.awaits_save:
                return
            self._commits.append_marker(now_ms)
        if is_first or self._announced_replid != shard.replication.state.replid:
            self._announced_replid = shard.replication.state.replid
            shard.notify(shard.followers(), MessageKind.LEADER)

    def _introduce_members(self) -> None:
        """Send gossip about the other members to each member that knows other nodes than this master does.

        A node ignores the votes of a node that it does not know, and ordinary gossip can take seconds to name one.
        Suppose that master A adds D to B and C, and crashes before they have heard of D. The majority is now three, so
        nobody could be elected.
        """
        ctx, peers = self._shard.ctx, self._shard.peers()
        for node in peers:
            if node.link is not None and node.members != ctx.state.pongs.members.digest:
                others = [other for other in peers if other is not node]
                outgoing.send_ping(ctx, node.link, MessageType.PONG, about=others)

    def _keep_stream(self) -> None:
        """Start the stream if there is none, so that its id is known before a replica asks for it."""
        replication = self._shard.replication
        replication.feed.no_replicas_since_ms = self._shard.ctx.now_ms  # The backlog does not expire.
        if replication.feed.backlog is None:
            replication.state.change_replication_id()
            replication.state.clear_replication_id2()
            replication.feed.create_backlog()

    def _next_members(self) -> tuple[str, ...]:
        commits, shard_config = self._commits, self._shard.shard_config
        members = shard_config.members
        if len(members) > 1 and commits.committed < shard_config.position[1]:
            return members
        if self._shard.is_new:
            replica_ids = [node.node_id for node in self._shard.ctx.state.myself.replicas]
            return (*members, *replica_ids) if all(map(self._members.answers, replica_ids)) else members
        return self._members.after_next_change()
