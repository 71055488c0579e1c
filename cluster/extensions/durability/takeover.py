"""CLUSTER FAILOVER TAKEOVER in a durable shard, which creates a new shard if the old one cannot elect a master.

A takeover can lose committed writes, so the node first queries the other members (the inquiry). If a majority responds
and has a master or can elect one, the command becomes an ordinary election. The node does not take over while it is
loading, while a member with more data responds, or while an unresponsive member still accepts connections.

takeover_cases.py gives the reasons, and takeover_slots.py chooses the new shard's slots.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster.extensions.durability.later_owners import LaterOwners
from cluster.extensions.durability.records import LogIntegrity, MessageKind, Position, ShardMessage
from cluster.extensions.durability.shard import Shard
from cluster.extensions.durability.takeover_cases import Inquiry, Verdict, verdict_of
from cluster.extensions.durability.takeover_slots import TakeoverSlots
from cluster.failover import manual
from cluster.gossip import links
from cluster.gossip.nodes import Node
from cluster.gossip.state import ManualFailoverState

INQUIRY_MS: Final = 2000
"""The time for the members to answer, at most half of ``cluster-manual-failover-timeout``."""
STALL_MS: Final = 1100
"""A longer time without a tick does not count for the inquiry, because this node has neither asked nor listened."""
ASK_MS: Final = 90
RECONNECT_MS: Final = 300
"""The bus replaces an unresponsive connection within this time."""


class _Answer(NamedTuple):
    position: Position
    integrity: LogIntegrity
    has_data: bool
    leads: bool


class Takeover:
    """The answers that one node has collected since an operator's command."""

    def __init__(self, shard: Shard, later_owners: LaterOwners) -> None:
        self._shard = shard
        self._later_owners = later_owners
        self.slots = TakeoverSlots(shard)
        self._command: ManualFailoverState | None = None
        self._until_ms = 0
        self._decided_ms = 0
        self._asked_ms = 0
        self._answers: dict[str, _Answer] = {}
        """The latest state of each node. A new command forgets them all."""
        self._accepted_ms: dict[str, int] = {}
        """The last time at which each unresponsive member had accepted a new connection; 0: none so far."""
        self._outsiders: set[str] = set()
        """The members that answer from another shard, or from none."""

    def on_outsider(self, sender: Node) -> None:
        """Note a member that has left the shard, and has no more of its data than this node."""
        self._outsiders.add(sender.node_id)

    def refuse(self, reason: str) -> None:
        """Cancel the takeover, if one is in progress."""
        if self._shard.ctx.state.manual.accepts_loss:
            self._shard.log(f"no takeover: {reason}.")
            manual.reset(self._shard.ctx)

    def on_shard_message(self, sender: Node, message: ShardMessage) -> None:
        """Note the state of a member. If the member sends no STATUS, its position stands for its data."""
        if message.kind in (MessageKind.NOT_MEMBER, MessageKind.MEMBERS):
            return  # Their position is not that of the sender's data.
        if message.kind is MessageKind.STATUS:
            has_data = message.has_data
        elif known := self._answers.get(sender.node_id):
            has_data = known.has_data
        else:
            has_data = message.integrity is not LogIntegrity.LOST
        leads = message.kind is MessageKind.LEADER and message.term >= self._shard.term
        self._answers[sender.node_id] = _Answer(message.position, message.integrity, has_data, leads)

    def decide(self) -> bool:
        """Return True if this node must take over alone now. Otherwise wait, cancel, or start a manual failover."""
        shard, ctx = self._shard, self._shard.ctx
        inquiry_ms = min(INQUIRY_MS, ctx.settings.cluster_manual_failover_timeout // 2)
        self._ask(inquiry_ms)
        mine = _Answer(shard.position, shard.integrity, shard.has_data, shard.leads)
        known = self._answers | {shard.my_id: mine}
        answers = {node_id: known[node_id] for node_id in shard.shard_config.members if node_id in known}
        unresponsive = [
            node_id for node_id in shard.shard_config.members if node_id not in (*answers, *self._outsiders)
        ]
        # A member has half of the inquiry to answer. Only then does a new connection test its port.
        is_second_half = self._until_ms - ctx.now_ms <= inquiry_ms // 2
        busy = [node_id for node_id in unresponsive if is_second_half and self._accepts(node_id)]
        least = mine.position if mine.has_data else (-1, 0)  # Any data is more than none, whatever the positions.
        ahead = [node_id for node_id, answer in answers.items() if answer.has_data and answer.position > least]
        # A member with a later position gives no vote, even if it has dropped its data.
        voters = [answer.integrity for answer in answers.values() if answer.position <= mine.position]
        inquiry = Inquiry(
            has_master=len(answers) >= shard.shard_config.quorum and any(answer.leads for answer in answers.values()),
            can_be_elected=mine.has_data and shard.is_enough(voters) and not self._later_owners.objection(),
            is_stopped=shard.fence_reason is not None,
            is_loading=shard.is_loading,
            awaits_member=bool(unresponsive) and ctx.now_ms < self._until_ms,
            has_member_ahead=bool(ahead),
            has_busy_member=bool(busy),
        )
        match verdict_of(inquiry):
            case Verdict.ASK_MASTER:
                self._ask_master()
            case Verdict.MEMBER_AHEAD:
                self.refuse(f"member {ahead[0]} has more data than this node")
            case Verdict.BUSY_MEMBER:
                self.refuse(f"member {busy[0]} accepts connections, but does not answer. Wait for it, or stop it")
            case Verdict.ALONE:
                return self._knows_slots()
        return False

    def _ask(self, inquiry_ms: int) -> None:
        """Begin the inquiry for a new command, or go on with it."""
        shard, ctx = self._shard, self._shard.ctx
        if self._command is not ctx.state.manual:
            self._command, self._answers = ctx.state.manual, {}
            self._accepted_ms, self._outsiders = {}, set()
            self._until_ms = ctx.now_ms + inquiry_ms
            self.slots.begin()
        elif ctx.age_ms(self._decided_ms) > STALL_MS:
            self._until_ms += ctx.age_ms(self._decided_ms)
        self._decided_ms = ctx.now_ms
        if ctx.age_ms(self._asked_ms) >= ASK_MS:
            self._asked_ms = ctx.now_ms
            shard.notify(self._asked_nodes(), MessageKind.PRE_VOTE, is_manual=True)
        self.slots.ask()

    def _asked_nodes(self) -> list[Node]:
        """Return the members, and the nodes that have joined their shard while this node was away."""
        shard, myself = self._shard, self._shard.ctx.state.myself
        # This node is among them, but has no link to itself.
        in_shard = [node for node in shard.ctx.state.nodes.values() if node.shard_id == myself.shard_id]
        return list(dict.fromkeys([*shard.peers(), *in_shard]))

    def _knows_slots(self) -> bool:
        """Return whether the cluster's answers settle the slots. Cancel the takeover if they leave a doubt."""
        if self.slots.needs_inquiry and self._shard.ctx.now_ms < self._until_ms:
            return False
        if objection := self.slots.objection():
            self.refuse(objection)
        return not objection

    def _accepts(self, node_id: str) -> bool:
        """Return whether a member's port accepts connections. Only a new connection proves that."""
        ctx = self._shard.ctx
        node = ctx.state.find(node_id)
        if node is None or not node.has_address:
            return False
        if node_id not in self._accepted_ms:
            self._accepted_ms[node_id] = 0
            self._until_ms = max(self._until_ms, ctx.now_ms + RECONNECT_MS)
            links.close_link(ctx, node.link)
            links.open_link(ctx, node)
        elif node.link is not None and node.link.is_accepted:
            self._accepted_ms[node_id] = ctx.now_ms
        return self._accepted_ms[node_id] > max(ctx.now_ms - RECONNECT_MS, 0)

    def _ask_master(self) -> None:
        """Go on as CLUSTER FAILOVER does, so that this node gets the last writes of the master."""
        shard, ctx, master = self._shard, self._shard.ctx, self._shard.ctx.state.myself.master
        shard.log("a master and a majority answer, so the takeover is an ordinary failover.")
        if master is None:
            manual.reset(ctx)
        else:
            manual.start(ctx, ctx.state.manual.trigger)
            manual.ask_master_to_pause(ctx, master)
