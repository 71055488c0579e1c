"""The durability engine of one node, which extends the cluster engine and the replication stream with Raft.

The adapter checks :meth:`Durability.refusal` before a command uses data. While ``is_wanted``, it ends each event-loop
iteration with the following steps, whose order ensures that state is stored before it is acknowledged:

1. ``commits.request_commit`` if there are replies that need a ticket, then :meth:`Durability.before_saving`.
2. ``before_sleep`` of the cluster engine, which saves nodes.conf and returns this engine's effects too.
3. On an elected master whose nodes.conf is on disk, ``before_sleep`` of the replication engine, which sends the stream.
   Then append the saved position (files.py) to the append-only file if it has changed, and write and sync the file.
4. :meth:`Durability.note_synced_record` if nodes.conf is on disk, :meth:`Durability.after_saving`, and ``before_sleep``
   of the replication engine.
5. Put the new replies into a queue of held.py, and send those that it releases.

While ``is_batching``, steps 3 and 4 may be left to a later iteration. In a shard without ``durable-writes``, the engine
sends nothing, saves nothing, and draws no random number.
"""

from __future__ import annotations

from typing import Final

from cluster.base.errors import ConfigError
from cluster.extensions.durability import slots, step_down, stream_retention
from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.election import Election
from cluster.extensions.durability.failed_commands import FailedCommands
from cluster.extensions.durability.files import SavedPositions
from cluster.extensions.durability.identities import KEY_MESSAGE, Identities
from cluster.extensions.durability.invariants import Invariants
from cluster.extensions.durability.lineage import Lineage, is_unused, with_past
from cluster.extensions.durability.members import Members
from cluster.extensions.durability.mode_changes import ModeChanges
from cluster.extensions.durability.records import MessageKind, ShardConfig, ShardMessage, decode_shard_message
from cluster.extensions.durability.shard import MODULE_ID, Shard
from cluster.extensions.durability.shard_configs import ShardConfigs
from cluster.extensions.durability.storage import Storage
from cluster.extensions.durability.stream_watchdog import StreamWatchdog
from cluster.gossip.effects import FinishIteration
from cluster.gossip.engine_context import Context
from cluster.gossip.failure_detection import health
from cluster.gossip.nodes import ClusterHealth, Condition, Link, Node, new_node_id
from cluster.gossip.nodes_conf.parser import CORRUPTED
from cluster.gossip.state import Todo
from cluster.gossip.wire.messages import Header, Message, MessageType, Module
from cluster.slots.shard_rules import DURABLE, ORDINARY
from cluster.store.replication.effects import SendToMaster
from cluster.store.replication.manager import Replication

HEARTBEAT_MS_MAX: Final = 500
HEARTBEATS_PER_TIMEOUT: Final = 4
OUTBID_MS: Final = 500
"""The minimum time between two config epochs with which a master defends its slots."""
WARN_MS: Final = 5000
"""How long a master waits for a replica to begin durable writes, before it logs the remedy."""

NO_MASTER: Final = b"CLUSTERDOWN The durable shard has no elected master"
NO_MAJORITY: Final = b"CLUSTERDOWN The master does not reach a majority of its durable shard"
BAD_DISK: Final = b"CLUSTERDOWN The master of the durable shard is stepping down because of disk errors"
UNSAVED: Final = b"CLUSTERDOWN The master of the new durable shard cannot save nodes.conf"
NO_REPLICA: Final = b"CLUSTERDOWN A durable shard needs a synchronized replica"
NOT_IN_SYNC: Final = b"CLUSTERDOWN This replica is not in sync with the master of a durable shard"
HALTED: Final = b"CLUSTERDOWN This node has left its durable shard after an internal error"
STOPPED: Final = b"CLUSTERDOWN This node no longer takes part in its durable shard. See durable_stopped in CLUSTER INFO"
AWAITS_REPLICA: Final = (
    "I refuse queries until durable writes can begin, which needs a replica and all my replicas. Start them or add "
    "one, remove those that are gone with redis-cluster-cli del-node, or send me CONFIG SET durable-writes no."
)
OPEN_SLOT: Final = "Slot {} is being migrated key by key. Finish that first, for example with redis-cluster-cli fix"
FOREIGN_NODE: Final = "Node {} of this shard is not Hashslot, and cannot take part in durable writes"


class Durability:
    """The durability engine of one node. Adapters may read ``shard``; only the engine writes it."""

    def __init__(self, ctx: Context, replication: Replication, secret: str = "") -> None:
        """Join the cluster engine of ``ctx``. Raises ConfigError if the shard's record in nodes.conf is damaged.

        ``secret`` is a word that only this process knows (identities.py).
        """
        self._ctx = ctx
        self._replication = replication
        self.shard = Shard(ctx, replication)
        self.commits = Commits(self.shard)
        self.identities = Identities(self.shard, self.commits, secret)
        self.mode_changes = ModeChanges(self.shard, self.commits, self.identities)
        self.files = SavedPositions(self.shard, self.commits)
        self._election = Election(self.shard, self.commits)
        self.lineage = Lineage(self.shard, self.commits, self._election.takeover, self._election.misses_master)
        self._invariants = Invariants(self.shard, self.commits)
        self.members = Members(self.shard, self.commits)
        self.stream_watchdog = StreamWatchdog(self.shard)
        self._shard_configs = ShardConfigs(self.shard, self.commits, self.members)
        self._outbid_ms: int | None = None
        """The time since which another node claims slots of this master under a greater epoch."""
        self._defended_ms = 0
        self._objection = ""
        """The last reason in the log for which this master has not defended its slots."""
        self._reminded_ms = 0
        self._foreign_id = ""
        self.configured_mode = ctx.settings.durable_writes
        """The value with which this process has started, whatever its shard has chosen."""
        self._waits_since_ms = 0
        self._has_warned = False
        self.is_batching = False
        """True if this iteration's writes, and all replies that show data, wait for the next log marker."""
        if ctx.state.durable_record:
            try:
                self.shard.load(ctx.state.durable_record)
            except ValueError as damage:
                raise ConfigError(f"{CORRUPTED} (durableShard: {damage})") from damage
        if self.shard.is_active:
            self._election.later_owners.note_start()
        self.storage = Storage(self.shard)
        self.failed_commands = FailedCommands(self.shard)
        ctx.handlers[MessageType.MODULE] = self._on_message
        ctx.hooks.on_tick.append(self._tick)
        ctx.hooks.on_todo.append(self._on_todo)
        ctx.hooks.on_header.append(self._on_header)
        ctx.hooks.on_unknown_ping.append(self._election.takeover.slots.on_unknown_ping)
        ctx.hooks.on_promotion.append(self._on_promotion)
        ctx.hooks.wanted_rules = lambda: DURABLE if self.is_wanted else ORDINARY
        ctx.hooks.electors = lambda: [node for node in map(ctx.state.find, ctx.state.durable_members) if node]
        ctx.hooks.keeps_slot = self._keeps_slot
        ctx.hooks.keeps_epoch = self._must_yield
        ctx.hooks.failover_refusal = self.lineage.objection
        ctx.hooks.removal_refusal = self.members.objection

    @property
    def is_wanted(self) -> bool:
        """True if this node's shard is durable, or is meant to be. A replica's own setting does not decide that."""
        if self.shard.is_active or self.shard.wanted_mode == "no":
            return self.shard.is_active
        master = self._ctx.state.myself.master
        return master is None or master.rules.is_durable

    # -- automatic bootstrap ----------------------------------------------------------------------------

    @property
    def voters(self) -> tuple[str, ...]:
        """The members of the durable shard; none in an ordinary one."""
        return self._ctx.state.durable_members

    @property
    def must_begin(self) -> bool:
        """True if the shard is meant to be durable, and is not yet. It refuses queries by itself then."""
        return self.is_wanted and not self.shard.is_active

    def give_up(self) -> None:
        """Leave a durable shard that has promised nothing, and return to the mode of the configuration."""
        self._ctx.state.durable_members = ()
        self.shard.want_mode(self.configured_mode)

    # -- clients --------------------------------------------------------------------------------------

    def covers_all_clients(self) -> bool:
        """Return whether all replies need tickets.

        That includes a slot migration, because MIGRATE cannot ask for it, and a master whose own file lacks the writes.
        """
        state, shard = self._ctx.state, self.shard
        if shard.wanted_mode == "yes" or (shard.is_active and shard.shard_config.mode != "on-request"):
            return True
        return bool(state.importing or state.migrating or (state.failing_files and state.myself.is_master))

    def refusal(self, now_ms: int) -> bytes:
        """Return the error for commands that use data, or nothing. It spares clients a wait; safety needs tickets."""
        shard, commits, timeout_ms = self.shard, self.commits, self._ctx.node_timeout_ms
        stream = self._replication.state
        if shard.is_halted:
            return HALTED
        if shard.fence_reason:
            return STOPPED
        if stream.master_host is not None:
            is_fed = stream.link_up and shard.position[0] == shard.term and now_ms - shard.heard_ms <= timeout_ms
            is_known = is_fed or commits.committed >= commits.needed_index()
            return b"" if shard.has_data and shard.is_confirmed_by_master and is_known else NOT_IN_SYNC
        if self._foreign_id:
            return b"CLUSTERDOWN " + FOREIGN_NODE.format(self._foreign_id).encode()
        return self.refusal_of_master(now_ms)

    def refusal_of_master(self, now_ms: int) -> bytes:
        """Return the error of a master that is not elected or has no majority, or nothing."""
        shard, commits, timeout_ms = self.shard, self.commits, self._ctx.node_timeout_ms
        if shard.awaits_save and self._ctx.state.failing_files:
            return UNSAVED
        if not shard.is_active or len(shard.shard_config.members) == 1:
            return NO_REPLICA
        if not shard.leads:
            return NO_MASTER
        if shard.yields_to_successors:
            return BAD_DISK
        is_connected = len(self._replication.feed.counted_replicas()) + 1 >= shard.shard_config.quorum
        is_connected = is_connected and commits.answered_ms >= commits.partitioned_ms
        return b"" if is_connected and commits.committed and now_ms - commits.answered_ms <= timeout_ms else NO_MAJORITY

    def foreign_node_id(self) -> str:
        """Return the id of a node of this shard that runs another server, or nothing."""
        master = self._ctx.state.myself.shard_master
        for node in () if master is None else (master, *master.replicas):
            if node.repl_offset_ms and not node.is_hashslot and not node.is_myself:
                return node.node_id
        return ""

    # -- the end of an event-loop iteration ----------------------------------------------------------------------------

    def before_saving(self, now_ms: int) -> None:
        """Count acknowledgements, and append a shard configuration or a log marker to the stream if one is due."""
        shard, stream = self.shard, self._replication.state
        self._ctx.now_ms = now_ms
        self._apply_admin_changes()
        self.is_batching = False
        if shard.leads and stream.master_host is None:
            self.commits.count(now_ms)
        self._invariants.check()
        if shard.leads and stream.master_host is None:
            members = shard.shard_config.members
            self._shard_configs.review(now_ms)
            if shard.shard_config.members is not members:
                self._invariants.check_members(members)
            if shard.shard_config.mode == "no" and self.commits.do_all_agree():
                if shard.shard_config.parents:  # A former majority that has missed the takeover elects under its epoch.
                    self._ctx.take_next_epoch()
                shard.end()
            elif self.commits.is_marker_due and self._may_append_marker():
                self.is_batching = shard.shard_config.mode == "yes" and self.commits.delays_marker(now_ms)
                if not self.is_batching:
                    self.commits.append_marker(now_ms)
        stream.awaits_election = shard.is_active and not shard.leads and stream.master_host is None
        if not shard.leads:
            stream.replicas_needed = 0
        elif self.commits.committed and now_ms - self.commits.answered_ms <= 2 * HEARTBEAT_MS_MAX:
            stream.replicas_needed = shard.shard_config.quorum - 1 or 1
        else:
            stream.replicas_needed = len(shard.shard_config.members)
        if stream.has_own_writes and shard.is_active and shard.shard_config.mode == "yes":
            stream.has_own_writes = False  # No client got a reply for them, so they are no lost writes.

    def _may_append_marker(self) -> bool:
        return not self.shard.awaits_save and (not self.shard.yields_to_successors or self.commits.is_greeted())

    def note_synced_record(self) -> bool:
        """Record that nodes.conf has the shard's state. Return True if the master has waited for that."""
        has_waited, self.shard.awaits_save = self.shard.awaits_save, False
        return has_waited

    def after_saving(self, now_ms: int, *, is_stored: bool) -> None:
        """Acknowledge the last log marker.

        ``is_stored``: nodes.conf and the append-only file are up to date, and on disk.
        """
        is_stored = is_stored and not self.shard.shutdown_record
        if is_stored and self.shard.has_data:
            self.shard.stored_position = self.shard.position
        if self.shard.leads:
            if is_stored:
                self.commits.note_stored(now_ms)
        elif ack := self.identities.with_proof(self.commits.take_ack(now_ms, is_stored=is_stored), now_ms):
            self._replication.effects.append(SendToMaster(ack))

    def _apply_admin_changes(self) -> None:
        """Apply what an operator has changed: the node's shard, ``durable-writes``, or the append-only file."""
        shard, state = self.shard, self._ctx.state
        if shard.is_active and not state.durable_members:
            if shard.shard_config.mode == "no":
                shard.shard_config = shard.shard_config._replace(mode="yes")  # This node is no witness of an end.
            shard.leave()
        if shard.is_new and shard.awaits_save and shard.wanted_mode == "no":
            shard.back_out()
        if not shard.is_active:
            # A master that serves has made sure that it was not replaced while it was away.
            # Without a replica it begins only to replace the record of an end, which a restart would obey.
            has_reason = state.myself.replicas or (shard.has_ended and state.myself.slot_count)
            is_ready = state.myself.is_master and has_reason and state.health is ClusterHealth.OK
            if not is_ready or shard.wanted_mode == "no" or self.mode_changes.unready_replica() is not None:
                return
            shard.log("this master is enabling durable writes.")
            shard_id = new_node_id(self._ctx.rng)
            first = ShardConfig(shard_id, (1, 0), shard.wanted_mode, (shard.my_id,), slots.describe(shard))
            shard.join(with_past(shard, first))
            shard.is_new = shard.awaits_save = True
            self._election.lead()
        if not shard.leads or shard.shard_config.mode == "no":
            shard.want_mode(shard.shard_config.mode)
        elif shard.wanted_mode != shard.shard_config.mode:
            self._shard_configs.is_review_due = True

    def _on_promotion(self) -> None:
        """Drop a value that is left from a former shard. One from the configuration makes this shard durable."""
        if not self.shard.is_active and self.configured_mode == "no":
            self.shard.want_mode("no")

    # -- steps of the cluster engine --------------------------------------------------------------------

    def _tick(self) -> None:
        stream_retention.review(self.shard)
        if self.shard.has_ended:
            self.shard.notify(
                [node for node in self._ctx.state.myself.replicas if node.rules.is_durable], MessageKind.OUTDATED
            )
        self._warn_of_wait()
        if not self.is_wanted and not self.mode_changes.are_waiting:
            return
        self._apply_admin_changes()
        self._foreign_id = self.foreign_node_id()
        if self.shard.is_active:
            self._election.advance()
            self.lineage.tick()
        if self.shard.leads and self.shard.position[1]:
            self._leader_tick()
        self._ctx.emit(FinishIteration())

    def _warn_of_wait(self) -> None:
        myself = self._ctx.state.myself
        if self.shard.is_active or not (self.is_wanted and myself.is_master and myself.slot_count):
            self._waits_since_ms, self._has_warned = 0, False
            return
        self._waits_since_ms = self._waits_since_ms or self._ctx.now_ms
        if not self._has_warned and self._ctx.age_ms(self._waits_since_ms) >= WARN_MS:
            self._has_warned = True
            self.shard.log(AWAITS_REPLICA)

    def _leader_tick(self) -> None:
        """Send heartbeats, send LEADER to replicas that do not answer, and defend the slots against other claims."""
        ctx, commits = self._ctx, self.commits
        heartbeat_ms = min(ctx.node_timeout_ms // HEARTBEATS_PER_TIMEOUT, HEARTBEAT_MS_MAX)
        self._shard_configs.is_review_due = True
        step_down.stop_if_partitioned(self.shard, commits)
        if step_down.review(self.shard, commits) or self.shard.yields_to_successors:
            self._lead(self.shard.followers())
        if ctx.age_ms(self._reminded_ms) >= heartbeat_ms:
            self._reminded_ms = ctx.now_ms
            self.members.warn()
            recent = {name for name, ack in commits.progress.items() if ctx.age_ms(ack.received_ms) < 2 * heartbeat_ms}
            self._lead([node for node in self.shard.followers() if node.node_id not in recent])
        is_awaited = ctx.state.manual.end_ms or not commits.are_replicas_informed()
        if (is_awaited or ctx.age_ms(commits.marked_ms) >= heartbeat_ms) and not self.shard.is_stepping_down:
            commits.is_marker_due = True
        # A predecessor can have taken an epoch of which the voters had not heard. Its claims would win.
        if any(node.config_epoch > ctx.state.myself.config_epoch for node in self.shard.peers()):
            self._note_rival_claim()
        if self._outbid_ms is not None and ctx.age_ms(self._defended_ms) >= OUTBID_MS:
            self._defend_slots(self._outbid_ms)

    def _note_rival_claim(self) -> None:
        if self._outbid_ms is None:
            self._outbid_ms = self._ctx.now_ms

    def _defend_slots(self, outbid_ms: int) -> None:
        """Take a new epoch when a majority has acknowledged a log marker that is later than the claim, and recent.

        Older acknowledgements can arrive after a partition, in which a successor has moved the slots away.
        """
        ctx = self._ctx
        if objection := self._election.later_owners.objection():
            if objection != self._objection:
                self.shard.log(f"another node claims my slots, and I do not contest that, because {objection}")
            self._objection, self._defended_ms = objection, ctx.now_ms
        elif self.commits.has_majority_since(max(outbid_ms, ctx.now_ms - max(OUTBID_MS, ctx.node_timeout_ms // 2))):
            self._outbid_ms, self._defended_ms = None, ctx.now_ms
            ctx.take_next_epoch()
            self.shard.log(f"another node claims my slots. New configEpoch set to {ctx.state.myself.config_epoch}")
            ctx.todo(Todo.ANNOUNCE)
        elif not self.shard.is_stepping_down:
            self.commits.is_marker_due = True

    def _lead(self, nodes: list[Node]) -> None:
        """Announce this master's replication id. After stepping down, add a PreVote, which triggers an election."""
        self.shard.notify(nodes, MessageKind.LEADER)
        if self.shard.is_stepping_down:
            self.shard.notify(nodes, MessageKind.PRE_VOTE)

    def _on_todo(self, _todo: Todo) -> None:
        if self._ctx.state.durable_members and self._ctx.state.manual.can_start:
            self._election.advance()

    def _on_header(self, sender: Node, header: Header) -> None:
        is_gossip = header.type in (MessageType.PING, MessageType.PONG)
        if is_gossip and self._is_replaced_by(header):
            self.shard.back_out()
        if self.shard.is_active and is_gossip:
            self._election.later_owners.on_gossip(sender, header)
            self._election.takeover.slots.on_gossip(sender, header)
            if self._must_yield(sender, header):
                self._election.takeover.slots.yield_to(sender, header)
        if self.shard.leads and self._ctx.state.migrating:
            slots.follow_target(self._ctx.state, sender, header)
        if self.shard.is_active and is_gossip and slots.is_rival(self.shard, sender, header):
            # Its answer shows whether a takeover relates the two shards.
            self.shard.notify([sender], MessageKind.PRE_VOTE)

    def _must_yield(self, sender: Node, header: Header) -> bool:
        """Return whether this node is an initiator that has never served, and another shard has a later claim to its
        slots.

        The two epochs are often equal. An initiator that resolved this collision would make the owner delete the keys.
        """
        is_new_initiator = self.shard.leads and is_unused(self.shard.shard_config)
        return is_new_initiator and bool(self._election.takeover.slots.claimed_later(sender, header))

    def _is_replaced_by(self, header: Header) -> bool:
        """Return whether this master's shard has committed nothing, and ``header`` has a winning claim to its slots."""
        myself = self._ctx.state.myself
        if not self.shard.is_new or header.master_id is not None or header.config_epoch <= myself.config_epoch:
            return False
        return bool(int.from_bytes(header.slots, "little") & int.from_bytes(myself.slots, "little"))

    def _keeps_slot(self, slot: int, claimant: Node) -> bool:
        if slots.may_give_up(self.shard, slot, claimant):
            self._ctx.state.set_migrating(slot, None)
            return False
        health.note_rival_claim(self._ctx)
        if self.shard.leads:
            self._note_rival_claim()
        return True

    def _on_message(self, link: Link, sender: Node | None, message: Message) -> None:
        body = message.body
        assert isinstance(body, Module)
        if sender is self._ctx.state.myself or body.module_id != MODULE_ID or self._ctx.state.is_in_command:
            return
        if body.type == KEY_MESSAGE and sender is not None:
            self.identities.on_key(sender, body.payload)
            self._ctx.emit(FinishIteration())
            return
        try:
            shard_message = decode_shard_message(body.payload)
        except ValueError:
            return
        self._apply_admin_changes()
        is_done = self.shard.is_halted or self.lineage.intercept(link, sender, message.header, shard_message)
        if not is_done and sender is not None and self._is_for_my_shard(sender, shard_message):
            self._on_shard_message(sender, shard_message, message.header)
            if shard_message.kind is MessageKind.LEADER and sender is self._ctx.state.myself.master:
                self.identities.answer_master(link)
        self._invariants.check()
        self._ctx.emit(FinishIteration())

    def _is_for_my_shard(self, sender: Node, shard_message: ShardMessage) -> bool:
        """Return whether this node is in the sender's shard, or joins it now. Otherwise tell the sender."""
        shard = self.shard
        is_known = shard_message.shard_config.shard_id == shard.shard_config.shard_id
        if is_known and shard.is_active:
            return True
        has_ended = is_known and shard.has_ended
        if has_ended and (
            shard_message.shard_config.mode == "no"
            or shard_message.shard_config.position <= shard.shard_config.position
        ):
            if shard_message.kind is not MessageKind.OUTDATED:
                shard.notify([sender], MessageKind.OUTDATED)
        elif shard_message.kind is MessageKind.LEADER:
            is_called = sender is self._ctx.state.myself.master or (
                has_ended and shard.my_id in shard_message.shard_config.members
            )
            if is_called and not shard.is_bound:
                shard.join(shard_message.shard_config)
                return True
            if is_called:
                self._election.on_declined_lead(sender)
            shard.send([sender], ShardMessage(MessageKind.NOT_MEMBER, shard_message.term, shard_message.shard_config))
        elif shard_message.kind is MessageKind.PRE_VOTE and not (shard.is_active or shard_message.is_manual):
            # A sole member needs no votes, so this is an invitation (Shard.unjoined_replicas).
            if sender is self._ctx.state.myself.master and shard_message.shard_config.members == (sender.node_id,):
                shard.join(shard_message.shard_config)
                self._ctx.todo(Todo.ANNOUNCE)
        return False

    def _on_shard_message(self, sender: Node, shard_message: ShardMessage, header: Header) -> None:
        shard, election = self.shard, self._election
        shard.enter_term(shard_message.term)
        shard.adopt(shard_message.shard_config)
        has_left = shard_message.kind is MessageKind.OUTDATED and Condition.IS_DURABLE not in header.condition
        if has_left and shard.shard_config.mode == shard_message.shard_config.mode == "no":
            shard.end()
            return
        election.takeover.on_shard_message(sender, shard_message)
        match shard_message.kind:
            case MessageKind.LEADER:
                election.on_lead(sender, shard_message, int.from_bytes(header.slots, "little"))
            case MessageKind.PRE_VOTE:
                election.on_pre_vote(sender, shard_message)
            case MessageKind.REQUEST_VOTE:
                election.on_request(sender, shard_message)
            case MessageKind.PRE_VOTE_RESPONSE | MessageKind.VOTE:
                election.on_answer(sender, shard_message)
            case MessageKind.MEMBERS:
                election.on_members(shard_message)
            case MessageKind.STATUS if self._ctx.state.manual.accepts_loss and not shard.leads:
                election.advance()
            case MessageKind.NOT_MEMBER:
                self._shard_configs.on_left(sender)
        if shard.leads:
            if shard_message.kind is MessageKind.PRE_VOTE and shard.position[1]:
                self._lead([sender])
            elif shard_message.kind is MessageKind.LEADER and shard.position[1]:
                shard.notify([sender], MessageKind.OUTDATED)
        elif shard_message.term < shard.term or shard_message.shard_config.position < shard.shard_config.position:
            shard.notify([sender], MessageKind.OUTDATED)
