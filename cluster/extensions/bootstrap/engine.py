"""The bootstrap state machine of one node, which creates or joins a cluster and then runs the reconciler.

The node at the first entry in sorted order, the founder, creates the cluster once all members have responded as empty
in two rounds of discovery. The second round makes each member discard responses in flight, which could carry the table
of an earlier founder that has since lost its disk. The other nodes take their assignments from any node that has the
table. A node serves once all nodes know it and its shard has its replicas. If a disk is lost before any node gets that
far, the bootstrap restarts.

An empty node answers no PING and feeds no replica, so that it is not mistaken for the previous node at its address. A
node that has been replaced gets no answers, so it neither serves nor follows a master that would overwrite its data.
Only an empty node changes clusters, and shortening the list removes no node.

Call :meth:`BootstrapEngine.tick` with each tick, and :meth:`BootstrapEngine.on_node_info` for messages of MODULE_ID.
"""

from __future__ import annotations

import zlib
from typing import Final

from cluster.base.errors import ConfigError
from cluster.extensions.bootstrap import assignments, rejoin, table
from cluster.extensions.bootstrap.assignments import Assignment
from cluster.extensions.bootstrap.cluster_identity import require_own_cluster
from cluster.extensions.bootstrap.discovery import ANSWER, REQUEST, Discovery
from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import (
    GONE_MAX,
    IN_CLUSTER,
    SHORT_ID_LENGTH,
    MemberState,
    NodeInfo,
    Stage,
    decode_node_info,
    parse_record,
)
from cluster.extensions.bootstrap.outages import cause_of_outage
from cluster.extensions.bootstrap.reconciler import FORGOTTEN, Reconciler
from cluster.extensions.bootstrap.spares import SPARE_MS, is_whole_without
from cluster.extensions.bootstrap.waiting import MustWait
from cluster.extensions.durability.engine import Durability
from cluster.failover.eligibility import has_data_of_shard
from cluster.failover.operations import ClusterOperations
from cluster.gossip import links
from cluster.gossip.effects import LogLevel, RefuseReplicas
from cluster.gossip.engine_context import SAVE_UPDATE_FSYNC, Context
from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING
from cluster.gossip.nodes import Link, Node, new_node_id
from cluster.gossip.nodes_conf.parser import CORRUPTED
from cluster.gossip.wire.messages import Header, Message, MessageType, Module
from cluster.slots.placement import master_count

SEARCH_MS: Final = 500
"""The time between two requests to an entry whose node is unresponsive."""
REST_MS: Final = 30_000
"""The same for a node that answers on the bus. These requests correct what an outdated name has shown."""
LOG_MS: Final = 2000
"""The minimum time between two reasons in the log."""

_OUTSIDE: Final = {
    Stage.OCCUPIED: "this node has keys or slots but is not in a cluster. Copy its files if you need them, and empty "
    "its directory",
    Stage.REMOVED: "this node was reset. Add it with redis-cluster-cli add-node, or empty its directory",
    Stage.REPLACED: "an empty node has replaced this one, which keeps its data but serves no clients. Copy its files "
    "if you need them, and empty its directory",
}


class BootstrapEngine:
    def __init__(self, ctx: Context, operations: ClusterOperations, durability: Durability) -> None:
        """Join the cluster engine of ``ctx``. Raises ConfigError if the record in nodes.conf is damaged."""
        self._ctx = ctx
        self._operations = operations
        self._durability = durability
        self.discovery = Discovery(ctx)
        self.reason = "this node has not yet contacted the members"
        """Why this node waits, or the cluster does; empty if there is none."""
        self._reconciler: Reconciler | None = None
        """The work of a node that is in a cluster, or has been."""
        self._round: tuple[tuple[str, ...], int] | None = None
        """On the founder: the ids of its first complete round of requests, and the end of that round."""
        self._requesters: dict[str, str] = {}
        """For each entry, the id of the cluster node that has last sent a discovery request."""
        self._spare_since_ms: int | None = None
        """On an empty node: the time since which its cluster is complete without it."""
        self._spare_until_ms = 0
        """On a spare that joins: the end of the time in which it stays ready."""
        self._refuses_replicas = False
        self._logged, self._logged_ms = "", ctx.now_ms
        self._removed_ms: int | None = None
        """The time of the start, for as long as this node may be a removed one that comes back."""
        if ctx.state.members_record:
            self._removed_ms = ctx.now_ms
            try:
                self._remember(parse_record(ctx.state.members_record))
            except ValueError as damage:
                raise ConfigError(f"{CORRUPTED} (members: {damage})") from damage
        self._answer_ping = ctx.handlers[MessageType.PING]
        ctx.handlers[MessageType.PING] = self._on_ping

    @property
    def _record(self) -> MemberState:
        return MemberState() if self._reconciler is None else self._reconciler.record

    def _remember(self, record: MemberState) -> Reconciler:
        self._reconciler = Reconciler(self._ctx, self._durability, record)
        return self._reconciler

    @property
    def stage(self) -> Stage:
        state = self._ctx.state
        has_peers = any(not node.is_myself and not node.in_handshake for node in state.nodes.values())
        if self._reconciler is not None:
            return self._reconciler.record.stage if has_peers or state.myself.slot_count else Stage.REMOVED
        if has_peers:
            return Stage.MEMBER  # An operator has made its cluster.
        is_empty = len(state.nodes) == 1 and not state.myself.slot_count and self._ctx.local_node.is_database_empty()
        return Stage.EMPTY if is_empty else Stage.OCCUPIED

    @property
    def entry(self) -> str:
        """The entry of the list that this node is; empty while that is not known."""
        my_id = self._ctx.state.myself.node_id
        if self._reconciler is not None:
            return self._reconciler.record.entries.get(my_id, "")
        found = (
            entry
            for entry, one in self.discovery.contacts.items()
            if one.answer and one.answer.node_info.node_id == my_id
        )
        return next(found, "")

    @property
    def confirmed_entry(self) -> str:
        """The entry by which an operator can name this node; empty while that is in doubt."""
        return "" if self._reconciler is not None and self._reconciler.doubts_entry else self.entry

    @property
    def is_void(self) -> bool:
        """True if this node is in a bootstrap that can begin anew."""
        return self._reconciler is not None and self._reconciler.is_void

    @property
    def is_spare(self) -> bool:
        """True if this node is outside the cluster, and the cluster does not wait for it (spares.py)."""
        stage = self.stage
        if stage is Stage.EMPTY:
            return self._spare_since_ms is not None and self._ctx.age_ms(self._spare_since_ms) >= SPARE_MS
        if self._ctx.now_ms < self._spare_until_ms:
            return True  # Its shard has lost nothing, so a short join needs no break in its readiness.
        is_dropped = stage is Stage.REPLACED or self.reason == FORGOTTEN
        return stage is Stage.REMOVED or (is_dropped and self.entry not in self.discovery.contacts)

    def cause_of_outage(self) -> str:
        """Return the nodes that this member waits for, or another cause of ``cluster_state:fail``, or nothing."""
        return cause_of_outage(self._ctx, self._record, self.discovery.contacts)

    def _node_info(self) -> NodeInfo:
        ctx, state, settings, shard = self._ctx, self._ctx.state, self._ctx.settings, self._durability.shard
        is_one_shard = master_count(len(settings.cluster_members), settings.cluster_replicas) == 1
        databases = settings.database_count() if is_one_shard else 0
        terms = (sorted(settings.cluster_members), settings.cluster_replicas, databases)
        return NodeInfo(
            state.myself.node_id,
            self.stage,
            self.entry,
            f"{zlib.crc32(repr(terms).encode()):x}",
            settings.availability_zone,
            is_confirming=self._round is not None,
            is_void=self.is_void,
            has_keys=not ctx.local_node.is_database_empty(),
            has_data=state.myself.is_master or has_data_of_shard(ctx) or shard.is_loading,
            mode=shard.shard_config.mode if shard.is_active else self._record.mode,
            voters=self._durability.voters,
            epoch=state.current_epoch,
            known=tuple(node_id[:SHORT_ID_LENGTH] for node_id in state.nodes),
            gone=tuple(self._record.gone[-GONE_MAX:]),
            ip="" if settings.cluster_announce_ip else state.myself.ip,
            saves_nothing=state.myself.persistence_level == SAVES_NOTHING,
        )

    # -- messages -----------------------------------------------------------------------------------

    def _on_ping(self, link: Link, sender: Node | None, message: Message) -> None:
        if self._ignores_pings_of(message.header.sender):
            links.close_link(self._ctx, link)
        else:
            self._answer_ping(link, sender, message)

    def _ignores_pings_of(self, node_id: str) -> bool:
        if self._reconciler is None:
            return self.stage is Stage.EMPTY  # The sender would take this node for the one that had its address.
        return node_id in self._reconciler.record.gone  # With an answer, a replaced node would serve, or lose its data.

    def on_node_info(self, link: Link, header: Header, body: Module) -> None:
        """Answer a request, or take the answer to one."""
        try:
            node_info = decode_node_info(body.payload)
        except ValueError:
            return
        if link.is_unproven and self._requires_key_of(node_info):
            return
        is_mine = node_info.node_id == self._ctx.state.myself.node_id
        if body.type == REQUEST:
            self._answer(link, node_info, is_mine=is_mine)
        elif body.type != ANSWER or not self.discovery.note_answer(link, header, node_info):
            return
        if self._reconciler is not None and not is_mine and self.stage in IN_CLUSTER:
            self._reconciler.on_node_info(link, header, node_info)

    def _requires_key_of(self, other: NodeInfo) -> bool:
        """Return whether a node must have proved a password. Only a cluster with a member that has none does without.

        That is so while a rolling update introduces the first password. A member that is merely down is no sign of it,
        although it may be unproven here. Any empty node at its address could otherwise replace it.
        """
        nodes = self._ctx.state.nodes
        if self.stage not in IN_CLUSTER:
            return other.stage is Stage.EMPTY
        return other.node_id not in nodes and not any(node.has_unproven_link for node in nodes.values())

    def _answer(self, link: Link, asker: NodeInfo, *, is_mine: bool) -> None:
        node_info = self._node_info()._replace(lacks_asker=asker.entry not in self._ctx.settings.cluster_members)
        if asker.stage is Stage.EMPTY and node_info.stage in IN_CLUSTER:
            node_info = node_info._replace(rows=table.describe(self._ctx, self._record))
        if node_info.stage is Stage.EMPTY and asker.is_confirming and not is_mine:
            self.discovery.drop_all()  # An answer that is under way may have the table of an earlier founder.
        if asker.stage in IN_CLUSTER and asker.entry in self.discovery.contacts:
            self._requesters[asker.entry] = asker.node_id
        if self._is_news(asker):
            self.discovery.query_soon(asker.entry)
        self.discovery.send(link, ANSWER, node_info)

    def _is_news(self, asker: NodeInfo) -> bool:
        """Return whether a request shows another node, or another stage, than the last answer from its entry."""
        contact = self.discovery.contacts.get(asker.entry)
        if contact is None or contact.answer is None:
            return True
        return (contact.answer.node_info.node_id, contact.answer.node_info.stage) != (asker.node_id, asker.stage)

    # -- time ---------------------------------------------------------------------------------------

    def tick(self) -> None:
        """Take the next step, and make the requests that are due."""
        ctx = self._ctx
        if ctx.state.is_duplicate:
            return  # Its requests would give the members its address as soon as the original is slow to answer.
        self.discovery.follow_settings()
        if self._removed_ms is not None:
            self._rejoin(DiscoveryView(self.discovery, ctx.now_ms), ctx.age_ms(self._removed_ms))
        stage, view = self.stage, DiscoveryView(self.discovery, ctx.now_ms)
        if stage is Stage.EMPTY:
            self.reason = self._seek(view)
        elif stage in IN_CLUSTER:
            reconciler = self._reconciler or self._remember(MemberState())
            self.reason = reconciler.advance(view)
            if reconciler.must_restart_bootstrap(view):
                self._begin_anew()
        elif stage is Stage.REMOVED:
            assert self._reconciler is not None  # Only a node with a record can have left a cluster.
            # For its return by add-node.
            self._reconciler.record.stage, self._reconciler.record.mode = Stage.MEMBER, "no"
        stage = self.stage
        self.reason = _OUTSIDE.get(stage, self.reason)
        if self._reconciler is not None:
            self._reconciler.save()
        if self._refuses_replicas != (stage is Stage.EMPTY):
            self._refuses_replicas = stage is Stage.EMPTY
            ctx.emit(RefuseReplicas(self._refuses_replicas))
        if stage not in _OUTSIDE:
            self._poll_members(stage)
        if self.reason != self._logged and ctx.age_ms(self._logged_ms) >= LOG_MS:
            self._logged, self._logged_ms = self.reason, ctx.now_ms
            if self.reason:
                ctx.log(LogLevel.WARNING, f"Cluster members: {self.reason}.")

    def _poll_members(self, stage: Stage) -> None:
        reconciler, fast_poll_ms = self._reconciler if stage is Stage.MEMBER else None, self.discovery.fast_poll_ms
        if reconciler is None or reconciler.has_vacancy or self.reason == FORGOTTEN:
            # This node, or a replacement node, waits for the answers.
            self.discovery.advance(lambda _entry: fast_poll_ms, self._node_info)
        else:
            heard = set() if reconciler.doubts_entry else reconciler.heard_entries()
            self.discovery.advance(
                lambda entry: max(fast_poll_ms, REST_MS if entry in heard else SEARCH_MS), self._node_info
            )

    def _seek(self, view: DiscoveryView) -> str:
        """Create the cluster or join it. Return why this node waits."""
        try:
            assignment = self._choose_assignment(view)
        except MustWait as reason:
            return str(reason)
        self._enter(assignment, view)
        return "waiting for the other nodes to connect"

    def _choose_assignment(self, view: DiscoveryView) -> Assignment:
        """Return the assignment of this empty node. Raises MustWait."""
        me, replicas = self._node_info(), self._ctx.settings.cluster_replicas
        last_round, self._round = self._round, None  # Each other reason to wait ends the confirmation.
        spare_since_ms, self._spare_since_ms = self._spare_since_ms, None
        has_cluster = any(node_info.rows for node_info in view.members())
        if has_cluster:
            source = assignments.newest_table(view)
            if not source.knows(me.node_id):
                require_own_cluster(view, source, self._requesters.values())
            if is_whole_without(view, source, me):
                self._spare_since_ms = spare_since_ms or self._ctx.now_ms
        entries = view.entries_of(me.node_id)
        if len(entries) > 1:
            raise MustWait(f"{entries[0]} and {entries[1]} both resolve to this node")
        if not entries:
            raise MustWait(view.gaps() or "no entry of cluster-members resolves to this node")
        if has_cluster:
            return assignments.find_assignment(view, me, replicas)

        assignments.require_fit_founders(view, me, replicas)
        founder = min(view.contacts)
        if me.entry != founder:
            raise MustWait(f"waiting for {founder} to bootstrap the cluster; it must reach all members")
        ids = tuple(view.node_infos)
        self._round = last_round if last_round and last_round[0] == ids else (ids, self._ctx.now_ms)
        if any(answer.asked_ms < self._round[1] for answer in view.answers.values()):
            raise MustWait("waiting for all members to confirm the bootstrap")
        return assignments.found(view, replicas, self._durability.shard.wanted_mode)

    def _enter(self, assignment: Assignment, view: DiscoveryView) -> None:
        ctx, myself = self._ctx, self._ctx.state.myself
        entries = {row.node_id: row.entry for row in assignment.rows if row.entry}
        self._spare_until_ms = ctx.now_ms + SPARE_MS if self.is_spare else 0
        self._round = self._spare_since_ms = None
        reconciler = self._remember(MemberState(assignment.stage, assignment.mode, entries, gone=list(assignment.gone)))
        if assignment.former_ids:
            reconciler.doubt_first_entry()
        table.enter(ctx, assignment, view)
        self.discovery.query_all()
        role = f"a replica of {myself.master.node_id}" if myself.master else f"a master with {myself.slot_count} slots"
        formers = "".join(f", in place of {node_id}" for node_id in assignment.former_ids)
        ctx.log(LogLevel.WARNING, f"Cluster members: {assignment.stage.value} as {self.entry}, {role}{formers}.")

    def _rejoin(self, view: DiscoveryView, waited_ms: int) -> None:
        """Turn a node that has started as a removed one into an empty one, if a list has dropped it (rejoin.py)."""
        ctx, state = self._ctx, self._ctx.state
        is_removed = self.stage is Stage.REMOVED and ctx.local_node.is_database_empty()
        if is_removed and rejoin.is_dropped(view, self.entry):
            ctx.log(LogLevel.WARNING, "Cluster members: this node was removed, and starts over as an empty node.")
            state.rename_node(state.myself, new_node_id(ctx.rng))  # The members may still refuse the old id.
            state.myself.own_shard_id = ""
            state.current_epoch = state.last_vote_epoch = state.myself.config_epoch = 0
            self._reconciler, state.members_record, state.is_held = None, "", False
            self.discovery.drop_all()
            ctx.todo(SAVE_UPDATE_FSYNC)
        elif is_removed and rejoin.is_undecided(view, waited_ms):
            self.discovery.advance(lambda _entry: max(self.discovery.fast_poll_ms, SEARCH_MS), self._node_info)
        else:
            self._removed_ms = None

    def _begin_anew(self) -> None:
        ctx = self._ctx
        ctx.log(LogLevel.WARNING, "Cluster members: a member lost its disk during the bootstrap. Starting over.")
        self._operations.leave_cluster()
        self._durability.give_up()
        self._reconciler, ctx.state.members_record, ctx.state.is_held = None, "", False
        self.discovery.drop_all()
        ctx.todo(SAVE_UPDATE_FSYNC)
