"""Reconciles a member's cluster state with what discovery finds.

The reconciler decides when a new node may serve, follows address changes, and retires replaced nodes. A replica whose
master has lost its disk holds the usual election without waiting for the node timeout. If no replica has data,
the replacement nodes stand in that election, and stay in the stage JOINING until one has won. The replaced node is
forgotten only when it has no slots and its durable shard, if any, can do without it.
"""

from __future__ import annotations

from typing import Final

import attrs

from cluster.base.net.hosts import is_loopback
from cluster.extensions.bootstrap import table
from cluster.extensions.bootstrap.discovery_view import PATIENCE_MS, DiscoveryView
from cluster.extensions.bootstrap.node_info import IN_CLUSTER, MemberState, NodeInfo, Stage
from cluster.extensions.bootstrap.waiting import LOST_MASTERS
from cluster.extensions.durability.engine import Durability
from cluster.failover import election, eligibility
from cluster.failover.extensions.newer_data import lead_of
from cluster.gossip import links, membership, outgoing
from cluster.gossip.effects import LogLevel
from cluster.gossip.engine_context import SAVE, SAVE_UPDATE, SAVE_UPDATE_FSYNC, Context
from cluster.gossip.extensions import address_verification, own_address
from cluster.gossip.extensions.causes import Cause
from cluster.gossip.failure_detection import health
from cluster.gossip.failure_detection.failure_detector import is_heard
from cluster.gossip.nodes import Link, Node, NodeFlags
from cluster.gossip.ownership import my_role, peer_roles
from cluster.gossip.wire.messages import Header
from cluster.store.replication.replica import ReplicaState

HEARING_MS: Final = 200
"""The time in which the replicas of a lost master report their offsets."""
TURN_MS: Final = 1000
"""The time that each of them has for its election, before the next one tries."""
SEEKING_MS: Final = 5000
"""The time between two address verifications for a node that answers at a loopback address."""
FORGOTTEN: Final = "the other members have removed this node. Empty its directory to let it join again"


class Reconciler:
    """The part of one node in keeping its cluster together."""

    def __init__(self, ctx: Context, durability: Durability, record: MemberState) -> None:
        self._ctx = ctx
        self._durability = durability
        self.record = record
        self.has_vacancy = False
        """True while a node of the list is unresponsive, and an empty one answers."""
        self._confirmed_entry = self._my_entry
        self._entry_changed_ms = self._orphaned_ms = self._forced_ms = self._settled_ms = 0
        self._hold()

    def save(self) -> None:
        """Let the next ``before_sleep`` save the record, if it has changed."""
        self._hold()
        state, record = self._ctx.state, self.record
        if self.doubts_entry and self._confirmed_entry:  # Otherwise a restart would end the doubt.
            record = attrs.evolve(record, entries=record.entries | {state.myself.node_id: self._confirmed_entry})
        word = str(record)
        if word != state.members_record:
            state.members_record = word
            self._ctx.todo(SAVE_UPDATE_FSYNC)

    def _hold(self) -> None:
        """Keep the cluster down for clients. A durable shard can only begin on a master that serves."""
        stage, state = self.record.stage, self._ctx.state
        is_held = stage is Stage.REPLACED or (stage is not Stage.MEMBER and not self._durability.must_begin)
        stream = self._durability.shard.replication.state
        stream.is_bootstrapping, stream.is_replaced = stage is Stage.BOOTSTRAPPING, stage is Stage.REPLACED
        if is_held != state.is_held:
            state.is_held = is_held
            self._ctx.todo(SAVE_UPDATE)

    @property
    def _my_entry(self) -> str:
        return self.record.entries.get(self._ctx.state.myself.node_id, "")

    @property
    def doubts_entry(self) -> bool:
        """True while a stale DNS record may be the reason why this node answers at another entry than before.

        If A and B have swapped addresses, the name of B leads to A until its record expires. Were A to report that
        entry as its own, ``shrink B`` would remove A. No time ends that doubt, since a node cannot know the TTL.
        """
        return self._my_entry not in ("", self._confirmed_entry)

    def doubt_first_entry(self) -> None:
        """Doubt the entry of a replacement node, whose disk cannot tell whether it has swapped addresses."""
        self._confirmed_entry, self._entry_changed_ms = "", self._ctx.now_ms

    def heard_entries(self) -> set[str]:
        """Return the entries whose nodes all answer on the bus."""
        heard: dict[str, bool] = {}
        for node_id, entry in self.record.entries.items():
            node = self._ctx.state.find(node_id)
            heard[entry] = heard.get(entry, True) and node is not None and is_heard(self._ctx, node)
        return {entry for entry, answers in heard.items() if answers}

    # -- node infos --------------------------------------------------------------------------------------

    def on_node_info(self, link: Link, header: Header, node_info: NodeInfo) -> None:
        """Use the node info of another node, from a request or from an answer."""
        if self._ctx.state.myself.node_id in node_info.gone:
            self.record.stage = Stage.REPLACED
            self.save()
        elif node_info.stage is Stage.EMPTY:
            self._on_empty_node(node_info.node_id, (membership.sender_address(link, header), header.bus_port))
        elif self._is_of_my_cluster(node_info):
            self._on_peer(link, header, node_info)

    def _is_of_my_cluster(self, node_info: NodeInfo) -> bool:
        """Return whether a node info counts. A replaced node has an outdated view, and a foreign node another one."""
        is_replaced = node_info.node_id in self.record.gone
        return node_info.stage in IN_CLUSTER and not is_replaced and node_info.knows(self._ctx.state.myself.node_id)

    def _on_peer(self, link: Link, header: Header, node_info: NodeInfo) -> None:
        ctx, state, record = self._ctx, self._ctx.state, self.record
        gone = [node_id for node_id in node_info.gone if node_id in state.nodes and node_id not in record.gone]
        node = state.find(node_info.node_id)
        if node is None:
            # Only a new or a replacement node adds itself. An operator may have removed any other unknown node.
            is_new = node_info.stage is Stage.JOINING or bool(gone)
            if not is_new or membership.is_forgotten(ctx, node_info.node_id):
                return
            node = Node(node_info.node_id, NodeFlags.NOADDR, created_ms=ctx.now_ms)
            state.add_node(node)
        # Behind a proxy, a new replica syncs before this master can ping it. If durable writes began without it in that
        # time, the other masters could still elect it, although it lacks the committed writes.
        if header.master_id == state.myself.node_id and node.master is None and not node.is_master:
            peer_roles.learn_role(ctx, node, header)
        record.gone += gone
        self._note_lost_disks()  # Before the request for votes that may follow.
        # For an entry of this node's list, its own requests are the better evidence (_note_entries).
        if node_info.entry and (
            node_info.entry not in ctx.settings.cluster_members or node.node_id not in record.entries
        ):
            record.entries[node.node_id] = node_info.entry
        if not is_heard(ctx, node):
            self._seek(node, link, header, node_info)

    def _seek(self, node: Node, link: Link, header: Header, node_info: NodeInfo) -> None:
        """Find the address of an unresponsive peer.

        If a proxy hides it and the list lacks it, only its node info has that.
        """
        ctx = self._ctx
        is_hidden = node_info.ip not in ("", membership.sender_address(link, header)) and not is_loopback(node_info.ip)
        if is_hidden and node_info.entry not in ctx.settings.cluster_members:
            address_verification.begin(ctx, node, node_info.ip, header.bus_port, link.created_ms)
        elif membership.update_address(ctx, node, link, header):
            links.open_link(ctx, node)
            ctx.todo(SAVE)

    def _on_empty_node(self, node_id: str, address: tuple[str, int]) -> None:
        """Find out which nodes are unresponsive: a machine that has lost its power closes no link."""
        ctx = self._ctx
        for node in filter(None, map(ctx.state.find, self.record.entries)):
            if (node.ip, node.bus_port) == address and node.node_id != node_id and not is_heard(ctx, node):
                membership.lose_address(ctx, node)  # The empty node has that address now.
                links.close_link(ctx, node.link)
                ctx.todo(SAVE)
            elif ctx.age_ms(node.data_received_ms) >= HEARING_MS:
                outgoing.ping_unless_pending(ctx, node)

    # -- time ---------------------------------------------------------------------------------------

    def advance(self, view: DiscoveryView) -> str:
        """Do the work of a tick. Return the cause for which this node or the cluster waits, or nothing."""
        former = self._my_entry
        self._note_entries(view)
        self._review_my_entry(view, former)
        own_address.review(self._ctx)  # Behind a proxy, no peer can ping this node before it has told its address.
        self._try_my_address_for_neighbours()
        reasons = (self._take_over(view), self._forget_replaced(), self._settle(view), self._list_mismatch(view))
        self._set_mode()  # In the tick in which the node joins, or the next would undo an operator's CONFIG SET.
        return next(filter(None, reasons), "")

    def _note_entries(self, view: DiscoveryView) -> None:
        ctx, record = self._ctx, self.record
        for node_id in view.node_infos:
            found = {entry: view.answers[entry].asked_ms for entry in view.entries_of(node_id)}
            if record.entries.get(node_id) not in found:
                record.entries[node_id] = max(found, key=found.__getitem__)
        record.entries = {node_id: entry for node_id, entry in record.entries.items() if node_id in ctx.state.nodes}
        record.shards = {node_id: table.shard_of(ctx, record, ctx.state.nodes[node_id]) for node_id in record.entries}

    def _review_my_entry(self, view: DiscoveryView, former: str) -> None:
        """Drop a new entry when another node answers there. Confirm it in time if the list lacks the former one."""
        ctx, entry, my_id = self._ctx, self._my_entry, self._ctx.state.myself.node_id
        if entry != former:
            self._entry_changed_ms = ctx.now_ms
        if not self.doubts_entry:
            return
        is_address = entry in view.contacts and not view.contacts[entry].is_name
        is_renamed = self._confirmed_entry not in view.contacts and ctx.age_ms(self._entry_changed_ms) >= PATIENCE_MS
        if entry in view.answers and view.answers[entry].node_info.node_id != my_id:
            self.record.entries[my_id] = self._confirmed_entry
        elif is_address or is_renamed or not (former or self._confirmed_entry):
            self._confirmed_entry = entry

    def _try_my_address_for_neighbours(self) -> None:
        """Seek the nodes of this machine at its outer address. On Debian, a machine's own name leads to loopback."""
        ctx, my_ip = self._ctx, self._ctx.state.myself.ip
        if my_ip and not is_loopback(my_ip):
            for node in ctx.state.nodes.values():
                if is_loopback(node.ip) and is_heard(ctx, node):
                    address_verification.begin(ctx, node, my_ip, node.bus_port, ctx.now_ms - SEEKING_MS)

    def _set_mode(self) -> None:
        shard, record = self._durability.shard, self.record
        if shard.is_active and record.stage is Stage.MEMBER:
            record.mode = "no"
        elif record.mode != "no" and shard.wanted_mode == "no" and self._ctx.state.myself.is_master:
            shard.want_mode(record.mode)

    def _list_mismatch(self, view: DiscoveryView) -> str:
        """Return the way in which the list does not fit this cluster, or nothing."""
        state, entries = self._ctx.state, set(view.contacts)
        for entry, answer in view.answers.items():
            node_info = answer.node_info
            if node_info.stage is Stage.MEMBER and not any(map(node_info.knows, state.nodes)):
                return f"{entry} is in another cluster"
        my_id = state.myself.node_id
        # A node info from before this node has joined cannot know it.
        recent = {answer.node_info.node_id for answer in view.answers.values() if answer.asked_ms >= self._settled_ms}
        peers = [
            node_info for node_info in view.members() if node_info.node_id in (recent & state.nodes.keys()) - {my_id}
        ]
        if peers and not any(node_info.knows(my_id) for node_info in peers):
            return FORGOTTEN
        is_unlisted = self._my_entry not in entries and entries <= self.heard_entries()
        return "no entry of cluster-members resolves to this node" if is_unlisted else ""

    # -- the beginning ------------------------------------------------------------------------------

    def _settle(self, view: DiscoveryView) -> str:
        """Let a new node serve when that is safe."""
        ctx, record, myself = self._ctx, self.record, self._ctx.state.myself
        if record.stage not in (Stage.BOOTSTRAPPING, Stage.JOINING):
            return ""
        if self._succeeds_lost_master:
            return "waiting for the masters to elect a successor of this shard's master, which has lost its disk"
        peers = [node for node in ctx.state.nodes.values() if not node.is_myself and not node.in_handshake]
        serves = any(
            node_info.stage is Stage.MEMBER and node_info.knows(myself.node_id)
            for node_info in view.node_infos.values()
        )
        if record.stage is Stage.JOINING or serves:
            # A running cluster may have unresponsive nodes. At least one must connect.
            peers = [node for node in peers if is_heard(ctx, node)] or peers
        lacking = [node for node in peers if node.inbound_link is None]
        copies = self._pending_full_syncs() if record.stage is Stage.BOOTSTRAPPING else ""
        if lacking:
            return f"waiting for {record.entries.get(lacking[0].node_id, lacking[0].node_id)} to connect"
        if not copies:
            record.stage, self._settled_ms = Stage.MEMBER, ctx.now_ms
            ctx.log(LogLevel.NOTICE, "Cluster members: this node has joined the cluster.")
        return copies

    def _pending_full_syncs(self) -> str:
        ctx, shard, myself = self._ctx, self._durability.shard, self._ctx.state.myself
        replicas = [node for node in (myself.master or myself).replicas if node.node_id not in self.record.gone]
        if self.record.mode != "no" or shard.is_active:
            is_done = len(self._durability.voters) > len(replicas) or not replicas
        elif myself.is_replica:
            is_done = ctx.local_node.is_in_sync()
        else:
            needed = sum(not node.is_suspected for node in replicas)
            links = shard.replication.feed.counted_replicas()
            is_done = sum(link.state is ReplicaState.ONLINE for link in links) >= needed
        if is_done:
            return ""
        return "waiting for the first full sync of each replica in this shard. Passwords need masterauth"

    @property
    def is_void(self) -> bool:
        """True in a bootstrap, while this node has no key and its shard cannot elect a master by itself."""
        myself = self._ctx.state.myself
        is_complete = len(self._durability.voters) > len((myself.master or myself).replicas)
        return self.record.stage is Stage.BOOTSTRAPPING and not is_complete and self._ctx.local_node.is_database_empty()

    def must_restart_bootstrap(self, view: DiscoveryView) -> bool:
        """Return whether a node was lost during the bootstrap, and all others can safely bootstrap again."""
        if not self.is_void or view.gaps():
            return False
        is_broken = any(node_id not in view.node_infos for node_id in self.record.entries)
        return is_broken and view.are_void([node_info.node_id for node_info in view.members()])

    # -- lost disks ---------------------------------------------------------------------------------

    def _note_lost_disks(self) -> None:
        for node in filter(None, map(self._ctx.state.find, self.record.gone)):
            node.has_lost_disk = True

    @property
    def _succeeds_lost_master(self) -> bool:
        """True for a replacement node that has found no data in its shard, until the shard has a new master."""
        master = self._ctx.state.myself.master
        is_lost = master is not None and master.node_id in self.record.gone and master.slot_count > 0
        return is_lost and self.record.stage is Stage.JOINING

    def _take_over(self, view: DiscoveryView) -> str:
        """Replace this replica's master, if that has lost its disk."""
        ctx, master = self._ctx, self._ctx.state.myself.master
        has_empty = any(node_info.stage is Stage.EMPTY for node_info in view.node_infos.values())
        rows = table.describe(ctx, self.record) if has_empty else ()
        self.has_vacancy = bool(view.missing(rows))
        self._note_lost_disks()
        if master is None:
            return ""
        master.has_lost_disk = master.node_id in self.record.gone or master.node_id in view.replacements(rows)
        if not master.has_lost_disk or not master.slot_count:  # Without slots, the replacement node becomes the master.
            self._orphaned_ms = 0
            return ""
        if ctx.state.rules.is_durable:  # A durable shard holds its own election.
            if self.is_void and view.are_void([node.node_id for node in master.replicas]):
                self._durability.give_up()  # The shard has never served. The replacement node begins it anew.
            return ""
        if master.rules.is_durable:
            return ""  # This replica is no member yet, so it may lack acknowledged writes.
        if not eligibility.has_data_of_shard(ctx) and not self._succeeds_lost_master:
            return ""  # Another replica may have a complete copy.
        if not health.has_heard_majority(ctx):
            return LOST_MASTERS  # The votes could not arrive.
        self._stand_for_election(master)
        return ""

    def _stand_for_election(self, master: Node) -> None:
        """Begin an election in this replica's turn. Those that may fail over go first, then those with more data."""
        ctx, myself = self._ctx, self._ctx.state.myself
        if not self._orphaned_ms:
            self._orphaned_ms = ctx.now_ms
            outgoing.pong_replicas_of_my_shard(ctx)
        mine = (myself.is_nofailover, 0, myself.replica_priority, myself.node_id)
        rivals = [node for node in master.replicas if not node.is_myself and is_heard(ctx, node)]
        rank = sum(
            (node.is_nofailover, -lead_of(ctx, node), node.replica_priority, node.node_id) < mine for node in rivals
        )
        is_due = ctx.age_ms(self._orphaned_ms) >= HEARING_MS + rank * TURN_MS
        if is_due and ctx.age_ms(self._forced_ms) >= (len(rivals) + 2) * TURN_MS:
            self._forced_ms = ctx.now_ms - ctx.rng.randrange(TURN_MS)  # Elections of several shards spoil each other.
            ctx.log(LogLevel.WARNING, "Cluster members: my master has lost its disk. Replacing it.")
            election.force(ctx, Cause.EMPTY_MASTER)
            if not eligibility.has_data_of_shard(ctx):
                text = f"master {master.node_id} has lost its disk, and no replica has its data. All its keys are lost."
                ctx.log(LogLevel.WARNING, f"Cluster members: {text}")
                ctx.state.manual.accepts_loss = True

    def _forget_replaced(self) -> str:
        """Forget the replaced nodes that the cluster can do without. Return the objection of a durable shard."""
        ctx, myself = self._ctx, self._ctx.state.myself
        reason = ""
        for node in filter(None, map(ctx.state.find, self.record.gone)):
            if node is myself.master and not node.slot_count:
                self._follow_replacement(node)
            if node.slot_count or node is myself.master or node is myself:
                continue  # Slots must keep an owner, and a replica its master, until a successor has taken over.
            if objection := ctx.hooks.removal_refusal(node):
                reason = objection.removeprefix("ERR ")
                continue
            ctx.log(LogLevel.WARNING, f"Cluster members: forgetting node {node.node_id}, which an empty node replaces.")
            membership.forget(ctx, node.node_id, ctx.settings.cluster_blacklist_ttl)
            membership.delete_node(ctx, node)
            ctx.todo(SAVE_UPDATE_FSYNC)
        return reason

    def _follow_replacement(self, master: Node) -> None:
        """Leave a replaced master without slots for the new master of its shard."""
        ctx = self._ctx
        heads = [node for node in ctx.state.nodes.values() if node.is_master and node.shard_id == master.shard_id]
        replacement = next((node for node in heads if node.node_id not in self.record.gone), None)
        # A master without slots may be empty. A replica with keys does not copy it.
        if replacement is not None and (replacement.slot_count or ctx.local_node.is_database_empty()):
            my_role.follow_successor(ctx, replacement, is_successor=True)
