"""The quorum check: a master serves only while a majority of masters answers this master itself.

The majority replaces a master that it cannot reach, and the later writes of that master are lost. Gossip that other
nodes reach the majority says nothing about this master, and neither does an unsolicited message, because a partition
can be one-way. So only votes for this master and PONGs to its own PINGs count, on either of the two connections to a
peer (reverse_pings.py). Redis instead counts a master until it is PFAIL, which gossip and any message postpone.

A master first pings its witnesses, the half of the masters that follows it in the order of ids. If an answer is
missing, it pings all masters by the time that the majority's answers are half a node timeout old. Each has a whole node
timeout to answer, as in Redis, so a partitioned master stops within one and a half. A PING that happened to leave early
does not shorten this time, because the peers may only be busy. A command that blocks this process extends it.

A PING can be queued behind Pub/Sub messages. Its timeout does not start while the peer is still reading them and its
own messages arrive.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection.extensions import reverse_pings
from cluster.gossip.links import renew_if_unresponsive
from cluster.gossip.nodes import Node
from cluster.gossip.outgoing import ping_unless_pending
from cluster.gossip.state import FOREVER_MS, Todo

HEAD_START_SHARE: Final = 16
"""The witnesses are pinged earlier than the other masters, by the node timeout divided by this."""
TICKS_MS: Final = 200
"""Sending the PINGs and noticing their timeout each take up to a tick, so the PINGs leave up to this much earlier."""
LATE_TICK_MS_MIN: Final = 300
"""Ticks are 100 ms apart. If one comes so long after the last, this process was blocked."""


def last_answer_ms(node: Node) -> int:
    """Return the time of the last answer of ``node``, on either connection."""
    return max(node.answered_ms, node.reverse_answered_ms)


def has_fresh_answer(ctx: Context, node: Node) -> bool:
    """Return whether ``node`` has answered a PING that was sent after health.demand_evidence."""
    return max(node.answered_link_created_ms, node.reverse_answered_ms) >= ctx.state.health_clock.evidence_since_ms


def has_quorum(ctx: Context, voters: Sequence[Node]) -> bool:
    """Return False from the moment that the quorum check fails until a majority has answered again."""
    clock = ctx.state.health_clock
    if clock.unanswered_since_ms and ctx.state.myself in voters:
        heard = sum(node.is_myself or last_answer_ms(node) >= clock.unanswered_since_ms for node in voters)
        if heard <= len(voters) // 2:
            return False
    clock.unanswered_since_ms = 0
    return True


class QuorumCheck:
    """Pings the other masters, and stops this master from serving if no majority answers."""

    def __init__(self, ctx: Context) -> None:
        self.ctx = ctx
        self.next_tick_ms = FOREVER_MS
        """The time at which a tick has work here."""
        self._ring: list[Node] = []
        """The other masters with slots in the order of ids, from this master on. Empty if this node has no slots."""
        self._ring_version = -1
        self._asked_ms: dict[Node, int] = {}
        """The time of each unanswered PING. Unlike ``ping_sent_ms``, it stays when this process is late."""

    def tick(self, elapsed_ms: int) -> None:
        """Ping the masters that are due and check for timeouts, ``elapsed_ms`` after the previous tick."""
        ctx, timeout_ms = self.ctx, self.ctx.node_timeout_ms
        self._update_ring()
        if not self._ring:
            self.next_tick_ms = FOREVER_MS
            return
        for node in self._ring:
            reverse_pings.collect_answer(ctx, node)
        self._ask_early()
        head_start_ms = timeout_ms // HEAD_START_SHARE
        longest_ms = timeout_ms // 2 - min(head_start_ms, TICKS_MS)
        majority_ms = sorted([last_answer_ms(node) for node in self._ring])[-self._needed]
        all_due_ms = majority_ms + longest_ms if majority_ms else 0
        if ctx.now_ms < all_due_ms - head_start_ms:
            self.next_tick_ms = all_due_ms - head_start_ms
            return
        self.next_tick_ms = all_due_ms
        for node in self._witnesses() if ctx.now_ms < all_due_ms else self._ring:
            if ctx.age_ms(last_answer_ms(node)) >= longest_ms - 2 * head_start_ms:
                ping_unless_pending(ctx, node)
                if ctx.now_ms >= all_due_ms:
                    reverse_pings.send_if_overdue(ctx, node)
        if ctx.now_ms >= all_due_ms:
            # After a late tick, answers can wait in the sockets. Those that came before the previous tick are read.
            self._check_timeouts(ctx.now_ms - elapsed_ms if elapsed_ms > LATE_TICK_MS_MIN else ctx.now_ms, all_due_ms)

    def _ask_early(self) -> None:
        """Send reverse pings early, because health.py and unresponsive_hosts.py can stop a master before this check."""
        ctx, dispensable = self.ctx, len(self._ring) - self._needed
        doubtful = [node for node in self._ring if node.refused_since_ms or node.unconfirmed_ms]
        if len(doubtful) > dispensable:
            for node in doubtful:
                reverse_pings.send(ctx, node)
        if ctx.state.health_clock.evidence_since_ms:
            unheard = [node for node in self._ring if not has_fresh_answer(ctx, node)]
            if len(unheard) > dispensable:
                for node in unheard:
                    reverse_pings.send_if_overdue(ctx, node)

    @property
    def _needed(self) -> int:
        """The number of other masters that make a majority with this one."""
        return (len(self._ring) + 1) // 2

    def _update_ring(self) -> None:
        state, myself = self.ctx.state, self.ctx.state.myself
        if self._ring_version == state.routing_version:
            return
        self._ring_version = state.routing_version
        nodes = state.nodes.values() if myself.slot_count and myself.is_master else ()
        self._ring = [node for node in nodes if node.slot_count and node.is_master and node is not myself]
        self._ring.sort(key=lambda node: (node.node_id < myself.node_id, node.node_id))
        self._asked_ms = {node: self._asked_ms[node] for node in self._ring if node in self._asked_ms}

    def _witnesses(self) -> list[Node]:
        """Return the first masters of the ring that make a majority, without those that seem to have failed."""
        oldest_ms = self.ctx.now_ms - self.ctx.node_timeout_ms // 4
        working = [node for node in self._ring if node.link is not None and not node.is_absent]
        return [node for node in working if not 0 < node.ping_sent_ms < oldest_ms][: self._needed]

    def _check_timeouts(self, read_ms: int, all_due_ms: int) -> None:
        """Stop serving if the masters that have not timed out are no longer a majority.

        Before that, reconnect to the others, because perhaps only the connections are broken. The timeout of a PING
        sent before ``all_due_ms`` starts only at that time.
        """
        ctx, clock, timeout_ms = self.ctx, self.ctx.state.health_clock, self.ctx.node_timeout_ms
        waits_ms = {node: read_ms - max(self._pending_since_ms(node), all_due_ms) for node in self._ring}
        wait_ms = sorted(waits_ms.values())[self._needed - 1]
        if wait_ms <= timeout_ms // 2:
            return
        for node in self._ring:
            if waits_ms[node] >= wait_ms:
                renew_if_unresponsive(ctx, node, waits_ms[node])
        if wait_ms > timeout_ms:
            if not clock.unanswered_since_ms:
                ctx.log(LogLevel.NOTICE, "A majority of masters has not answered this node for cluster-node-timeout.")
                ctx.todo(Todo.UPDATE_STATE)
            clock.unanswered_since_ms = read_ms - timeout_ms

    def _pending_since_ms(self, node: Node) -> int:
        """Return the time at which the timeout of the pending PING started, or the current time if there is none."""
        # Only answers arrive on the outbound link. Input on the other one also arrives in a one-way partition.
        if not node.ping_sent_ms or self.ctx.has_unread_input(node.link):
            return self.ctx.now_ms
        if self._asked_ms.get(node, 0) <= last_answer_ms(node):
            self._asked_ms[node] = max(node.ping_sent_ms, last_answer_ms(node))
        busy_ms = 0 if node.link is None else min(node.link.drained_ms, node.data_received_ms)
        # After health.demand_evidence, this master does not serve, and has pinged all masters again.
        return max(self._asked_ms[node], busy_ms, self.ctx.state.health_clock.evidence_since_ms)
