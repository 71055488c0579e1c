"""Leader election in a durable shard: Raft with PreVote and leader leases.

A member that misses its master first asks whether the others would vote for it (PRE_VOTE). Only if enough of them agree
does it increment its term and send REQUEST_VOTE. The winner announces itself with LEADER. Each
safety rule is explained at the method that enforces it, for a shard with master A and replicas B and C.

Raft assumes that a server never loses its log, whereas a member's disk can be lost, damaged or restored. Each vote
therefore states the integrity of the voter's log, and a node without complete data is never a candidate, even as the
only member. If no election is possible, an operator can force a takeover (takeover.py).

See Raft (Ongaro and Ousterhout). Shard configurations spread and are compared as in "Design and Analysis of a Logless
Dynamic Reconfiguration Protocol" (Schultz and others).
"""

from __future__ import annotations

from typing import Final

from cluster.extensions.durability import lineage, slots
from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.later_owners import LaterOwners
from cluster.extensions.durability.records import LogIntegrity, MessageKind, ShardMessage
from cluster.extensions.durability.shard import Shard
from cluster.extensions.durability.takeover import Takeover
from cluster.failover import manual
from cluster.failover.election import drop_foreign_keys
from cluster.gossip import outgoing
from cluster.gossip.effects import StartReplication, StopReplication
from cluster.gossip.engine_context import SAVE_UPDATE_FSYNC
from cluster.gossip.extensions import promotions
from cluster.gossip.extensions.causes import Cause, Loss
from cluster.gossip.failure_detection import health
from cluster.gossip.failure_detection.extensions import unresponsive_hosts
from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.gossip.nodes import Condition, Node
from cluster.gossip.ownership import my_role

ELECTION_TIMEOUT_MS: Final = 400
"""The minimum election timeout. It grows with each attempt, for slow networks and disks."""
REPEAT_MS: Final = 90
"""PreVotes and vote requests are repeated with each tick."""
PRECEDENCE_MS: Final = 2000
"""How long the better of two equal candidates denies the other's PreVote. It may reach no majority itself."""
NOTICE_MS: Final = 300
"""The members notice the loss of their master within this time of each other."""
RETIREMENT_MS: Final = 2000
"""How long a master that has stepped down leaves the elections to the other members."""
COMPLAIN_MS: Final = 10_000

TOO_FEW_MEMBERS: Final = (
    "too many members are unreachable or have lost their data. Start them, unless another master serves the slots. "
    "If one runs, but is missing from another member's CLUSTER NODES, introduce the two with CLUSTER MEET. "
    "If they cannot return, send CLUSTER FAILOVER TAKEOVER to the member with the greatest durable_position."
)
BUSY_MASTER: Final = (
    "my master {} answers pings, but does not vote. If it runs a script, do not take over: wait for the script, or end "
    "it with SCRIPT KILL. Otherwise"
)
GO_ON_WITH_THE_REST: Final = (
    "Otherwise start its other members. If they elect no master, send CLUSTER FAILOVER TAKEOVER to the member with "
    "the greatest durable_position, which keeps the other slots."
)
OTHER_SHARD: Final = (
    "my master {} now leads another durable shard. If that master is serving, copy my files, send me CLUSTER RESET "
    "and add me again. Otherwise start the other members of my shard."
)


class Election:
    """One node's roles as candidate and as voter."""

    def __init__(self, shard: Shard, commits: Commits) -> None:
        self._shard = shard
        self._ctx = shard.ctx
        self._commits = commits
        self.later_owners = LaterOwners(shard)
        self.takeover = Takeover(shard, self.later_owners)
        self._answers: dict[str, LogIntegrity] = {}
        self._asked: tuple[MessageKind, int] | None = None
        """The kind and the term of the answers that this node collects."""
        self._asked_ms = 0
        self._election_deadline_ms = 0
        """The time until which this node waits for the outcome of a vote."""
        self._attempts = 0
        self._complain_ms = 0
        self._declined: tuple[Node, int] | None = None
        """The last master of another shard that has sent LEADER to this node, and when."""
        self._content_ms = shard.ctx.now_ms
        """The last time at which this node needed no election."""
        self._has_master_stepped_down = False
        self._electable_ms = 0
        """When this node first won a PreVote after a cluster-wide shutdown."""

    def misses_master(self) -> bool:
        """Return whether this node knows no master of its term, or that master is unresponsive or has crashed."""
        ctx, master = self._ctx, self._ctx.state.myself.master
        if self._shard.leads:
            return False
        unresponsive_ms, crash_ms = ctx.age_ms(self._shard.heard_ms), ctx.settings.crash_timeout_ms
        if master is not None and master.has_lost_disk and unresponsive_ms >= ELECTION_TIMEOUT_MS:
            return True
        if master is not None and master.refused_since_ms and 0 < crash_ms <= ctx.age_ms(master.refused_since_ms):
            return unresponsive_ms >= crash_ms
        is_lost = (
            master is not None
            and unresponsive_hosts.is_lost(ctx, master)
            and unresponsive_hosts.is_long(ctx, unresponsive_ms)
        )
        return is_lost or unresponsive_ms > ctx.node_timeout_ms

    # -- the candidate --------------------------------------------------------------------------------

    def advance(self) -> None:
        """Do the next step towards a master, if the shard needs one or an operator wants this node."""
        shard, ctx = self._shard, self._ctx
        if shard.is_halted:
            return
        if ctx.state.manual.accepts_loss and self.takeover.decide():
            self._take_over()
            return
        is_manual = ctx.state.manual.can_start
        if shard.leads or shard.fence_reason or not (is_manual or self.misses_master()):
            self._asked, self._attempts, self._complain_ms, self._election_deadline_ms = None, 0, 0, 0
            self._content_ms = ctx.now_ms
        elif shard.shard_config.members == (shard.my_id,) and self._is_eligible():
            shard.enter_term(shard.term + 1)
            self._win([shard.my_id])
        elif ctx.age_ms(self._asked_ms) >= REPEAT_MS:
            self._asked_ms = ctx.now_ms
            self._complain()
            if ctx.now_ms >= self._election_deadline_ms:
                self._collect(MessageKind.PRE_VOTE_RESPONSE)
                # An ineligible node sends PreVotes too, to learn of a master or of a later shard configuration.
                shard.notify([*shard.peers(), *shard.unjoined_replicas()], MessageKind.PRE_VOTE, is_manual=is_manual)
            elif self._asked == (MessageKind.VOTE, shard.term):
                self._request_votes()

    def _collect(self, kind: MessageKind) -> None:
        if self._asked != (kind, self._shard.term):
            self._asked, self._answers = (kind, self._shard.term), {}

    def _request_votes(self) -> None:
        """Save the term and this node's vote for itself, then request the other votes.

        Raft's persistent currentTerm and votedFor: a candidate that forgot them in a restart could vote a second time
        in the same term.
        """
        self._shard.save()  # If that fails, the request is not sent.
        self._shard.notify(self._shard.peers(), MessageKind.REQUEST_VOTE, has_consent=self._has_consent())

    def _has_consent(self) -> bool:
        """Return whether the last master supports this node.

        As in Raft's leadership transfer, voters then need not wait for the lease: by voting, the master has given it
        up.
        """
        master_id = self._shard.shard_config.members[0]
        return master_id in self._answers or master_id == self._shard.my_id

    def on_answer(self, sender: Node, message: ShardMessage) -> None:
        """Count a PreVote response or a vote.

        As in Raft, responses from another term are ignored. Otherwise B could win term 5 with C's delayed vote from
        term 4, while C elects A in term 5. The candidate's own vote waits for the lease like any other (see
        :meth:`on_request`).
        """
        shard, ctx = self._shard, self._ctx
        if self._asked != (message.kind, message.term) or message.term != shard.term or shard.leads:
            return
        is_first = sender.node_id not in self._answers
        self._answers[sender.node_id] = message.integrity
        if not self._is_eligible():
            return
        if not self._has_enough_answers():
            # The master's vote frees the others from their promises. The master repeats that vote for each request.
            if is_first and message.kind is MessageKind.VOTE and sender.node_id == shard.shard_config.members[0]:
                self._request_votes()
            return
        if message.kind is MessageKind.VOTE:
            if ctx.now_ms >= shard.promised_until_ms or self._has_consent():
                self._win([shard.my_id, *self._answers])
        elif (self.misses_master() and not self._awaits_master() and not self._awaits_preferred()) or (
            ctx.state.manual.can_start and self._is_master_ready()
        ):
            shard.enter_term(shard.term + 1)
            shard.voted_for = shard.my_id
            shard.log(f"asking for votes in term {shard.term}.")
            self._collect(MessageKind.VOTE)
            self._await_outcome()
            self._request_votes()

    def _awaits_master(self) -> bool:
        """Return whether this replica has stopped with the whole cluster, and its master may still be elected.

        The master has the node timeout to start. It also has a head start from the moment at which enough members run.
        """
        shard, ctx, master = self._shard, self._ctx, self._ctx.state.myself.master
        if not shard.returned_ms or ctx.state.myself.is_master or ctx.state.manual.can_start:
            return False
        if master is not None and master.has_lost_disk:
            return False
        self._electable_ms = self._electable_ms or ctx.now_ms
        return ctx.age_ms(shard.returned_ms) < ctx.node_timeout_ms or ctx.age_ms(self._electable_ms) < PRECEDENCE_MS

    def _awaits_preferred(self) -> bool:
        """Return whether a running replica with a lower ``cluster-replica-priority`` may still stand for election.

        Its denial alone would not stop this node in a shard of five. If it has less data, it grants the PreVote, which
        ends the wait. The priority plays no part in the vote itself (:meth:`_is_up_to_date`).
        """
        ctx, myself = self._ctx, self._ctx.state.myself
        waited_ms = ctx.age_ms(self._content_ms)
        return waited_ms < PRECEDENCE_MS and any(
            is_answering(ctx, node) and (waited_ms < NOTICE_MS or node.data_received_ms > self._content_ms)
            for node in self._shard.peers()
            if node.replica_priority < myself.replica_priority and node.node_id not in self._answers
            if node.is_replica and not node.is_nofailover and Condition.HAS_BAD_DISK not in node.condition
        )

    def _is_master_ready(self) -> bool:
        """Return whether a master that has paused for a manual failover has sent its last replies."""
        return self._ctx.state.manual.master_offset < 0 or self._has_consent()

    def _is_eligible(self) -> bool:
        """Return whether this node may be a candidate.

        Raft's Leader Completeness requires the winner to hold every committed write. During a full sync, B keeps its
        position but drops its data; if it won, A and C would replicate an incomplete data set.

        One rule has no Raft counterpart: a node does not stand if another master has acquired the shard's slots in its
        absence, because the winner's new config epoch would make that master delete its keys (later_owners.py).
        """
        shard, state = self._shard, self._ctx.state
        if not shard.has_data or shard.is_loading or state.failing_files:
            return False
        if (
            shard.is_stepping_down
            and self._ctx.age_ms(shard.step_down_ms) < RETIREMENT_MS
            and not state.manual.can_start
        ):
            return False
        if self.later_owners.is_listening() or self.later_owners.objection():
            return False
        is_willing = state.myself.is_master or state.manual.can_start or not state.myself.is_nofailover
        return is_willing and shard.my_id in shard.shard_config.members

    def _has_enough_answers(self) -> bool:
        """Return whether a majority agrees, and includes an intact log from every majority that can have committed.

        This is Raft's quorum intersection, without the assumption of stable storage. Suppose that A and B commit a
        write, A fails, and B restarts empty. B and C are a majority, but electing C would lose the write.

        If all members vote, logs that may have lost their end count too, because the winner then has all that is
        left in the shard.
        """
        shard = self._shard
        answers = self._answers | {shard.my_id: shard.integrity}
        return shard.is_enough([answers[node_id] for node_id in shard.shard_config.members if node_id in answers])

    def _await_outcome(self) -> None:
        """Start Raft's randomised election timeout, which keeps split votes from repeating."""
        ctx = self._ctx
        self._attempts += 1
        wait_ms = min(ELECTION_TIMEOUT_MS * self._attempts, max(ELECTION_TIMEOUT_MS, ctx.node_timeout_ms))
        self._election_deadline_ms = ctx.now_ms + wait_ms + ctx.rng.randrange(wait_ms)

    def _win(self, voter_ids: list[str]) -> None:
        shard, ctx, state = self._shard, self._ctx, self._ctx.state
        shard.log(f"I am the master of term {shard.term}.")
        promotion = promotions.describe(ctx, self._cause(), voter_ids, self._loss(voter_ids), shard.term)
        self.lead()
        if state.turn_into_master(state.myself):
            ctx.emit(StopReplication())
        slots.inherit(shard)
        manual.reset(ctx)
        ctx.take_next_epoch()
        promotions.keep(ctx, promotion)
        for hook in ctx.hooks.on_promotion:
            hook()
        if lineage.is_unused(shard.shard_config):  # Also after a restart, because a crash can undo the deletions.
            self.takeover.slots.drop_moved_keys()
        health.trust_configuration(ctx)
        ctx.todo(SAVE_UPDATE_FSYNC)
        outgoing.broadcast_pong(ctx)

    def _cause(self) -> Cause:
        """Return why the shard needs a master, for the record of the promotion."""
        shard, master = self._shard, self._ctx.state.myself.master
        if master is not None and (master.is_stopping or master.is_absent):
            return promotions.cause_of_absence(master)
        if not shard.is_confirmed_by_master:
            return Cause.RESTART
        if master is None:
            return Cause.NO_MAJORITY if shard.is_stepping_down else Cause.STEPPED_DOWN
        if self._has_master_stepped_down:
            return Cause.STEPPED_DOWN
        # A restart of the master ends its refusals, but not the election.
        has_crashed = master.crashed_ms > max(self._content_ms - self._ctx.node_timeout_ms, 0)
        return Cause.CRASH if has_crashed else Cause.SILENCE

    def _loss(self, voter_ids: list[str]) -> Loss:
        if not voter_ids:
            return Loss.POSSIBLE if self._shard.has_data else Loss.INCOMPLETE_COPY
        return Loss.NONE if self._shard.shard_config.mode == "yes" else Loss.NONE_DURABLE

    def lead(self) -> None:
        """Begin this node's term as master. Its data set is that of the shard from now on."""
        shard = self._shard
        shard.leads, shard.voted_for, shard.term_began_ms = True, shard.my_id, self._ctx.now_ms
        shard.is_stepping_down, shard.yields_to_successors, shard.returned_ms = False, False, 0
        shard.confirm_data()
        shard.save()
        self._commits.begin_term()

    def _take_over(self) -> None:
        """Create a new shard with this node as its only member. The others decide whether to join (lineage.py)."""
        shard = self._shard
        shard_config, loss = lineage.new_child(shard, self.takeover.slots.settle()), self._describe_loss()
        shard.log(
            f"taking over without a majority (user request). Starting the new shard {shard_config.shard_id}. {loss}"
        )
        shard.shard_config, shard.members_since = shard_config, shard_config.position
        shard.fence_reason, shard.is_new = None, False
        shard.enter_term(shard_config.position[0])
        has_foreign_data = self._ctx.has_foreign_data()
        self._win([])
        if has_foreign_data:
            drop_foreign_keys(self._ctx)

    def on_declined_lead(self, master: Node) -> None:
        """Record that this node's master leads a shard with another id, into which this node does not follow."""
        self._declined = (master, self._ctx.now_ms)

    def _complain(self) -> None:
        now_ms = self._ctx.now_ms
        if now_ms < self._complain_ms:
            return
        if self._complain_ms:
            self._shard.log(f"no master can be elected, because {self._advice()} {self._describe_loss()}")
        self._complain_ms = now_ms + COMPLAIN_MS

    def _advice(self) -> str:
        if self._declined is not None and self._ctx.age_ms(self._declined[1]) < COMPLAIN_MS:
            return OTHER_SHARD.format(self._declined[0].node_id)
        if objection := self.later_owners.objection():
            return f"{objection} {GO_ON_WITH_THE_REST}"
        master = self._ctx.state.myself.master
        if master is not None and is_answering(self._ctx, master) and not self._has_master_stepped_down:
            if master.node_id not in self._answers:
                return f"{BUSY_MASTER.format(master.node_id)} {TOO_FEW_MEMBERS}"
        return TOO_FEW_MEMBERS

    def _describe_loss(self) -> str:
        term, index = self._shard.position
        if self._shard.has_data:
            return f"This node lacks all writes after position {term}-{index}."
        return "This node has no position, so any write may be missing."

    # -- the voter ------------------------------------------------------------------------------------

    def on_pre_vote(self, sender: Node, message: ShardMessage) -> None:
        """Tell a node whether it would get this node's vote.

        Raft's PreVote with leader stickiness: a member that still hears its master does not agree, unless the failover
        is manual. Otherwise C could return from a partition with a higher term and depose a healthy A.
        """
        shard, commits = self._shard, self._commits
        if sender is self._ctx.state.myself.master and message.term == shard.term and not message.is_manual:
            shard.heard_ms = 0  # The master has restarted or stepped down.
            self._has_master_stepped_down = True
            if message.position < shard.position:
                shard.returned_ms = 0  # That master cannot be elected.
        if shard.members_since <= message.position < shard.shard_config.position:
            shard.send([sender], ShardMessage(MessageKind.MEMBERS, shard.term, shard.shard_config, shard.members_since))
        if message.is_manual:
            if not shard.leads:  # A master answers with LEADER.
                shard.notify([sender], MessageKind.STATUS, has_data=shard.has_data or shard.is_loading)
            is_open = not shard.leads or commits.committed >= commits.needed_index()
        else:
            is_open = self.misses_master() and self._ctx.now_ms >= self._election_deadline_ms
            is_open = is_open and not self._goes_first(sender, message)
        if is_open and self._is_up_to_date(message):
            shard.notify([sender], MessageKind.PRE_VOTE_RESPONSE)

    def on_members(self, message: ShardMessage) -> None:
        """Adopt an earlier position since which the membership is known to be unchanged."""
        shard = self._shard
        if message.shard_config.position == shard.shard_config.position and message.position < shard.members_since:
            shard.members_since = message.position
            shard.save()

    def _goes_first(self, rival: Node, message: ShardMessage) -> bool:
        """Return whether this node is the better one of two equal candidates, which would otherwise split the votes.

        The node with the longer stream spares the other one a full sync. With equal streams, the priority decides.
        """
        shard = self._shard
        is_early = self._ctx.age_ms(self._content_ms) < PRECEDENCE_MS
        if shard.returned_ms and rival is self._ctx.state.myself.master:
            return False
        if not is_early or message.position != shard.position or not self._is_eligible():
            return False
        mine = (self._ctx.local_node.replication_offset(), -self._ctx.state.myself.replica_priority, shard.my_id)
        return mine > (rival.repl_offset, -rival.replica_priority, rival.node_id)

    def on_request(self, sender: Node, message: ShardMessage) -> None:
        """Vote for an up-to-date candidate, at most once per term and not during the master's lease.

        Raft's Election Safety: the vote is saved before it is sent. Otherwise C could vote for A, restart, and vote for
        B, which would give one term two masters.

        Raft's lease-based reads: a member does not vote for PROMISE_MS after its last acknowledgement. Otherwise B
        could win and commit a write while a partitioned A still serves the old value under its lease.
        """
        shard = self._shard
        if shard.voted_for not in ("", sender.node_id) or not self._is_up_to_date(message):
            return
        if self._ctx.now_ms < shard.promised_until_ms and not message.has_consent:
            if self._ctx.now_ms >= self._election_deadline_ms:
                self._asked = None
                self._await_outcome()  # The candidate asks again. An election in a later term would displace it.
            return
        if not shard.voted_for:
            shard.voted_for = sender.node_id
            shard.log(f"voting for {sender.node_id} in term {shard.term}.")
            self._asked = None
            self._await_outcome()
        shard.save()  # If that fails, the vote is not sent.
        shard.notify([sender], MessageKind.VOTE)

    def _is_up_to_date(self, message: ShardMessage) -> bool:
        """Return whether the candidate is in this term, and neither its log nor its configuration is behind.

        Raft's election restriction: if A and B have committed a write that C lacks, B must refuse C, whose victory
        would lose the write. Raft keeps configurations in the log; here they also spread on the bus, and are compared
        separately. Otherwise a majority of an obsolete membership could elect a second master.
        """
        shard = self._shard
        is_informed = message.term == shard.term and message.shard_config.position >= shard.shard_config.position
        return is_informed and message.position >= shard.position

    def on_lead(self, master: Node, message: ShardMessage, claimed: int) -> None:
        """Follow the master of the current term, which claims these slots.

        As with Raft's AppendEntries, an older term is ignored. Otherwise a deposed master could make this node
        resynchronise from it and discard committed writes.
        """
        shard, ctx, stream = self._shard, self._ctx, self._shard.replication.state
        if message.term != shard.term or shard.leads:
            return
        myself = ctx.state.myself
        shard.heard_ms, shard.returned_ms = ctx.now_ms, 0
        self._has_master_stepped_down = False
        is_new_history = message.replid != stream.required_replid
        stream.required_replid = message.replid
        if stream.master is not None and stream.master.replid == message.replid:
            stream.replid = message.replid  # DEBUG CHANGE-REPL-ID on this replica has only renamed the history.
        stream.resume_points.master_is_restarted = message.is_restarted
        if myself.master is not master:
            ctx.state.turn_into_master(master)
            slots.assign(shard, master, claimed)
            my_role.reconfigure_as_replica_of(ctx, master, is_successor=True)
        elif is_new_history and not (stream.link_up and stream.replid == message.replid):
            ctx.emit(StartReplication(master.ip, master.port))
