"""CLUSTER FAILOVER TAKEOVER in a durable shard: the answers of the members decide whether a node goes on alone.

Invariants  While a majority answers, the order is an ordinary election. There is one exception: that majority has no
            master, can elect none, and has no more data than this node. A node never takes over during a load.
Units       Monotonic milliseconds.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.durability.records import Kind, Memory, Note, Position
from cluster.durability.shard import Shard
from cluster.failover import manual
from cluster.gossip.nodes import Node
from cluster.gossip.state import ManualFailoverState

HEARING_MS: Final = 2000
"""The time for the members to answer, at most half of ``cluster-manual-failover-timeout``."""
STALL_MS: Final = 1100
"""A longer time without a tick does not count for the hearing, because this node has neither asked nor listened."""


class _Answer(NamedTuple):
    position: Position
    memory: Memory
    has_data: bool
    leads: bool


class Takeover:
    """The answers that one node has collected since an operator's order."""

    def __init__(self, shard: Shard) -> None:
        self._shard = shard
        self._order: ManualFailoverState | None = None
        self._until_ms = 0
        self._decided_ms = 0
        self._answers: dict[str, _Answer] = {}

    def on_note(self, sender: Node, note: Note) -> None:
        """Note the state of a member. An old 0.1 build sends no STATUS, so its position stands for its data."""
        if self._order is not self._shard.ctx.state.manual or note.kind in (Kind.LEFT, Kind.MEMBERS):
            return
        if note.kind is Kind.STATUS:
            has_data = note.is_urgent
        elif known := self._answers.get(sender.node_id):
            has_data = known.has_data
        else:
            has_data = note.memory is not Memory.LOST
        leads = note.kind is Kind.LEAD and note.term >= self._shard.term
        self._answers[sender.node_id] = _Answer(note.position, note.memory, has_data, leads)

    def decide(self) -> bool:
        """Return True if this node must take over alone now. End the order, or make it a manual failover, if not."""
        shard, ctx = self._shard, self._shard.ctx
        if self._order is not ctx.state.manual:
            self._order, self._answers = ctx.state.manual, {}
            self._until_ms = ctx.now_ms + min(HEARING_MS, ctx.settings.cluster_manual_failover_timeout // 2)
        elif ctx.age_ms(self._decided_ms) > STALL_MS:
            self._until_ms += ctx.age_ms(self._decided_ms)
        self._decided_ms = ctx.now_ms
        mine = _Answer(shard.position, shard.memory, shard.has_data, shard.leads)
        known = self._answers | {shard.my_id: mine}
        answers = {node_id: known[node_id] for node_id in shard.charter.members if node_id in known}
        has_majority = len(answers) >= shard.charter.quorum
        if has_majority and any(answer.leads for answer in answers.values()):
            self._ask_master()
            return False
        if shard.is_loading or (len(answers) < len(shard.charter.members) and ctx.now_ms < self._until_ms):
            return False
        if not has_majority:
            return True
        rivals = [answer for answer in answers.values() if answer.has_data]
        if any(not mine.has_data or rival.position > mine.position for rival in rivals):
            shard.log("no takeover: a majority answers, and another member has more data than this node.")
            manual.reset(ctx)
            return False
        voters = [answer.memory for answer in answers.values() if answer.position <= mine.position]
        return not (mine.has_data and shard.is_enough(voters))

    def _ask_master(self) -> None:
        """Go on as CLUSTER FAILOVER does, so that this node gets the last writes of the master."""
        shard, ctx, master = self._shard, self._shard.ctx, self._shard.ctx.state.myself.master
        shard.log("a master and a majority answer, so the takeover is an ordinary failover.")
        if master is None:
            manual.reset(ctx)
        else:
            manual.start(ctx, ctx.state.manual.motive)
            manual.ask_master_to_pause(ctx, master)
