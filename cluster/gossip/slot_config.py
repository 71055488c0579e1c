"""The owner of each slot when nodes claim different things: the greater config epoch wins.

Role        Applies the slots and roles that peers claim. A master that loses its last slot this way becomes a replica
            of the new owner, and so do its replicas.
Invariants  A slot changes its owner here only for a claim with a greater config epoch than the owner's, or if the owner
            no longer claims it.
Imports     If this node imports the slot, it goes on to do so from the new owner. Redis 7.0.15 ignores claims to such a
            slot. So if its owner fails, the importing node has no working owner for it, and answers CLUSTERDOWN.
Old claims  After a slot was moved to this node, a message from before the move can still claim it for an earlier owner.
            If that owner had a new epoch that this node did not know, the old claim has the greater epoch. Redis 7.0.15
            gives the slot back then and deletes its keys, though no node claims the slot any more. This node keeps the
            slot and takes a greater epoch. All nodes accept that, also those of Redis.
            It does so once for each move, so two nodes cannot go on taking a slot from each other. It does so for a
            node timeout after the move. By then every node has had a ping of the former owner, and sends no UPDATE with
            the old claim any more. It does not do so if the slot is being moved on, or if a replica has replaced this
            node or the former owner: these claims are new.
Spec        Redis Cluster specification, "Hash slots configuration propagation" (rules 1 and 2) and "How nodes change
            their master"; Redis 7.0.15, clusterUpdateSlotsConfigWith(), clusterSetMaster().
"""

from __future__ import annotations

from itertools import takewhile
from operator import itemgetter

from cluster.gossip import open_slots
from cluster.gossip.effects import DeleteKeysInSlots, LogLevel, StartReplication
from cluster.gossip.engine_context import SAVE_FSYNC, SAVE_UPDATE, SAVE_UPDATE_FSYNC, Context
from cluster.gossip.messages import Header
from cluster.gossip.nodes import Extensions, Node
from cluster.gossip.outgoing import broadcast_pong, send_update
from cluster.gossip.state import Backup, Todo
from cluster.slots.ranges import BITMAP_BYTES, bitmap_to_slots, bits_to_slots


def apply_claims(ctx: Context, claimant: Node, config_epoch: int, claimed_slots: bytes) -> None:
    """Process the claim of a master to exactly these slots under this epoch.

    If the shard of this node loses its last slot, this node becomes a replica of ``claimant``.
    """
    state = ctx.state
    myself = state.myself
    assert claimant is not myself
    my_master = myself if myself.is_master else myself.master
    claimed = int.from_bytes(claimed_slots, "little")
    held = int.from_bytes(claimant.slots, "little")
    note_claims(ctx, claimant, config_epoch, claimed_slots)

    has_changes = False
    taken_from_my_master = 0
    slots_with_my_keys = []
    kept_slots = []
    news = claimed & ~held
    if claimant is my_master and config_epoch <= state.given_epoch and ctx.now_ms < state.given_until_ms:
        news &= ~state.given  # The message is older than the grant. A successor would serve the slots without keys.
    former = state.owners[(news & -news).bit_length() - 1] if news else None
    is_durable = bool(state.durable_members)  # Then the shard decides about its roles and slots.
    if is_durable and former is myself:
        former = None
    if former is not None and former.config_epoch < config_epoch and int.from_bytes(former.slots, "little") == news:
        count = former.slot_count
        if ctx.hand_over_slots(former, claimant):  # The usual failover.
            has_changes, news = True, 0
            taken_from_my_master = count if former is my_master else 0
    if news and _is_whole_move(ctx, former, news, config_epoch):
        assert former is not None
        taken_from_my_master = news.bit_count() if former is my_master else 0
        ctx.assign_slots(news, claimant)
        has_changes, news = True, 0
    for slot in bits_to_slots(news):
        owner = state.owners[slot]
        if owner is not None and not state.not_claimed >> slot & 1 and owner.config_epoch >= config_epoch:
            continue
        if owner is myself and is_durable and ctx.hooks.keeps_slot(slot, claimant):
            continue
        if owner is myself and _was_moved_here_lately(ctx, slot) and claimant.shard_id != myself.shard_id:
            kept_slots.append(slot)
            continue
        if owner is myself and ctx.facts.keys_in_slot(slot):
            slots_with_my_keys.append(slot)
        if owner is not None and owner is my_master:
            taken_from_my_master += 1
        ctx.assign_slot(slot, claimant)
        if slot in state.importing:
            state.set_importing(slot, None if claimant is my_master else claimant)
        if myself.is_replica and state.migrating.get(slot) is claimant:
            state.set_migrating(slot, None)
        has_changes = True
    # A replica whose nodes.conf has a master without slots would never replace it after a restart.
    if taken_from_my_master or slots_with_my_keys or (has_changes and claimant is my_master and not held):
        ctx.todo(SAVE_UPDATE)
    elif has_changes:
        # A new epoch causes a save with fsync by itself. Slots that move under a known epoch, as in a resharding, need
        # none: every ping of their owner names them again. Redis syncs each of them on every node.
        ctx.todo(Todo.UPDATE_STATE)
        state.has_unsaved_news = True
    if has_changes and state.migrating:
        open_slots.follow_claims(ctx, claimant)
    if kept_slots:
        _keep_imported_slots(ctx, claimant, kept_slots)
    if is_durable:
        return

    if taken_from_my_master and my_master is not None and (heir := _heir_of(ctx, my_master)) is not None:
        reconfigure_as_replica_of(ctx, heir, is_successor=True)
        return
    # A shard that gives its last slots away in a whole move stays together until the move has ended.
    lost_all = (
        taken_from_my_master
        and my_master is not None
        and not my_master.slot_count
        and not claimed & ~held & state.leaving
    )
    # A successor has only slots of this shard, but so has an empty master that was given all of them at once.
    # cluster-allow-replica-migration decides whether to follow a master of another shard.
    may_be_successor = claimed.bit_count() == taken_from_my_master
    is_successor = may_be_successor and claimant.shard_id == myself.shard_id
    if lost_all and may_be_successor:
        state.possible_successor = claimant
    if lost_all and (is_successor or ctx.settings.cluster_allow_replica_migration):
        reconfigure_as_replica_of(ctx, claimant, is_successor=is_successor)
    elif myself.master is not None and myself.master.master not in {None, myself}:
        _leave_sub_replica_position(ctx, myself.master)
    elif slots_with_my_keys:
        ctx.emit(DeleteKeysInSlots(tuple(slots_with_my_keys)))
    if lost_all and myself.is_master:
        log_last_slot_gone(ctx, claimant)


def _heir_of(ctx: Context, master: Node) -> Node | None:
    """Return the node that has replaced ``master``, if that has no slots left but those of open whole moves.

    After a move, a successor has other slots than its predecessor. So the shard's id identifies the successor.
    """
    state = ctx.state
    if master.slot_bits & ~state.moving:
        return None
    heirs = [
        node
        for node in state.nodes.values()
        if node.slot_count and node.config_epoch > master.config_epoch and node.shard_id == master.shard_id
    ]
    return max(heirs, key=lambda node: node.config_epoch, default=None) if state.myself not in heirs else None


def _is_whole_move(ctx: Context, former: Node | None, slots: int, config_epoch: int) -> bool:
    """Return whether a claim wins all these slots of one other node, so that no slot needs a look of its own."""
    state = ctx.state
    if former is None or former is state.myself or state.importing or state.migrating:
        return False
    return former.config_epoch < config_epoch and not slots & ~former.slot_bits


def log_last_slot_gone(ctx: Context, heir: Node) -> None:
    """Log that this node stays a master although ``heir`` has got its last slot."""
    if ctx.settings.dialect.logs_empty_master:
        text = f"My last slot was migrated to node {ctx.named(heir)} in shard {heir.shard_id}."
        ctx.log(LogLevel.NOTICE, f"{text} I am now an empty primary.")


def apply_reported_claims(ctx: Context, owner: Node, config_epoch: int, claimed_slots: bytes) -> None:
    """Process the claim of ``owner`` that another node reports. Its epoch is not smaller than the one known here."""
    if ctx.state.turn_into_master(owner):
        ctx.todo(SAVE_UPDATE)
    owner.config_epoch = config_epoch
    ctx.todo(SAVE_FSYNC)
    apply_claims(ctx, owner, config_epoch, claimed_slots)


def finish_import(ctx: Context, slot: int) -> None:
    """End the import of ``slot``, which this node owns now, and remember the move for a node timeout."""
    state = ctx.state
    _forget_old_imports(ctx)
    state.imported[slot] = (state.importing[slot], ctx.now_ms)
    state.set_importing(slot, None)


def note_whole_import(ctx: Context, slots: int, source: Node) -> None:
    """Remember for a node timeout that these slots have come from ``source``."""
    imported = ctx.state.imported
    if imported and ctx.age_ms(max(map(itemgetter(1), imported.values()))) >= ctx.node_timeout_ms:
        imported.clear()  # Writes wait meanwhile, and an earlier move has left thousands of entries.
    _forget_old_imports(ctx)
    imported.update(dict.fromkeys(bits_to_slots(slots), (source, ctx.now_ms)))


def _forget_old_imports(ctx: Context) -> None:
    imported = ctx.state.imported
    for slot in list(takewhile(lambda one: not _was_moved_here_lately(ctx, one), imported)):
        del imported[slot]


def _was_moved_here_lately(ctx: Context, slot: int) -> bool:
    """Return whether another master's claim to ``slot`` counts as one from before the slot was moved to this node."""
    _, moved_ms = ctx.state.imported.get(slot, (None, 0))
    return ctx.age_ms(moved_ms) < ctx.node_timeout_ms


def _keep_imported_slots(ctx: Context, claimant: Node, slots: list[int]) -> None:
    """Claim slots that were moved to this node under a greater epoch than the claimant's."""
    for slot in slots:
        del ctx.state.imported[slot]
    ctx.take_next_epoch()
    ctx.log(
        LogLevel.WARNING,
        f"Node {claimant.node_id} claims slot {slots[0]}, which was moved to this node. "
        f"New configEpoch set to {ctx.state.myself.config_epoch}",
    )
    ctx.todo(Todo.ANNOUNCE)


def note_claims(ctx: Context, owner: Node, config_epoch: int, claimed_slots: bytes) -> None:
    """Note which of its slots ``owner`` still claims, and which it does not.

    A slot that its owner no longer claims stays with it: a wrong redirection is better than a cluster that is down. But
    the first claim of another master takes the slot. Redis 7.0.15 updates this only while the claims differ from the
    table. So after an outdated message that came late, any master can take the slot there.
    """
    state = ctx.state
    claimed = int.from_bytes(claimed_slots, "little")
    held = int.from_bytes(owner.slots, "little")
    state.given &= state.not_claimed
    if config_epoch >= owner.config_epoch:  # Otherwise it is an old message.
        state.not_claimed |= held & ~claimed
    state.not_claimed &= ~(claimed & held)


def correct_stale_claims(ctx: Context, sender: Node, config_epoch: int, claimed_slots: bytes) -> None:
    """Send an UPDATE to ``sender`` if another master serves some of these slots under a greater epoch.

    Otherwise ``sender`` would go on serving them while it cannot reach the new owner.
    """
    found = newer_owner(ctx, config_epoch, claimed_slots, besides=sender)
    if found is not None:
        _, owner = found
        ctx.log(
            LogLevel.VERBOSE,
            f"Node {sender.node_id} has old slots configuration, sending an UPDATE message about {owner.node_id}",
        )
        send_update(ctx, sender, owner)


def remind_of_epoch(ctx: Context, sender: Node, header: Header) -> None:
    """Send a master an UPDATE about itself, because it names a smaller epoch than it had. Its nodes.conf may be old.

    A node of Redis gets none: if it has become a replica meanwhile, the UPDATE would make it a master.
    """
    if sender.is_master and header.master_id is None and sender.members:
        send_update(ctx, sender, sender)


def recall_epoch(ctx: Context, config_epoch: int, known_slots: bytes) -> None:
    """Take the greater epoch that a peer knows for this master, whose nodes.conf was replaced by an older one.

    Until then, peers ignore its claims. The epoch must not win slots that have moved away since the old file. So this
    master waits until UPDATE messages about their owners have taken those. Redis would also make a replica a master.
    """
    myself = ctx.state.myself
    moved_away = int.from_bytes(myself.slots, "little") & ~int.from_bytes(known_slots, "little")
    if not myself.is_master or moved_away or ctx.state.durable_members:
        ctx.log(LogLevel.WARNING, "Discarding UPDATE message about myself.")
        return
    myself.config_epoch = config_epoch
    ctx.log(LogLevel.WARNING, f"My nodes.conf is older than the cluster's state. configEpoch set to {config_epoch}")
    ctx.todo(SAVE_FSYNC | Todo.ANNOUNCE)


def newer_owner(
    ctx: Context, config_epoch: int, claimed_slots: bytes, besides: Node | None = None
) -> tuple[int, Node] | None:
    """Return the first of these slots that another node serves under a greater epoch, and that node.

    ``besides`` does not count as such a node.
    """
    disputable = int.from_bytes(claimed_slots, "little") & ~ctx.state.not_claimed
    best: tuple[int, Node] | None = None
    for node in ctx.state.nodes.values():
        if node.config_epoch <= config_epoch or node is besides or not node.slot_count:
            continue
        contested = int.from_bytes(node.slots, "little") & disputable
        if contested:
            slot = (contested & -contested).bit_length() - 1
            if best is None or slot < best[0]:
                best = (slot, node)
    return best


def reconfigure_as_replica_of(ctx: Context, master: Node, *, is_successor: bool) -> None:
    """Make this node a replica of the master that took its shard's last slot.

    ``is_successor``: that master was elected in this shard, and has its data.
    """
    name = ctx.settings.dialect.new_master_in_log.format(node=ctx.named(master), shard=master.shard_id)
    ctx.log(LogLevel.WARNING, f"Configuration change detected. Reconfiguring myself as a replica of {name}")
    set_my_master(ctx, master, is_successor=is_successor)
    ctx.todo(SAVE_UPDATE_FSYNC)
    # Redis announces the new role with the next pings. Until then the new master ignores a CLUSTER FAILOVER here.
    broadcast_pong(ctx)


def set_my_master(ctx: Context, master: Node, *, is_successor: bool = False) -> None:
    """Make this node, which serves no slot, a replica of ``master``.

    ``is_successor``: the master is of this node's shard, and has the same data.
    """
    state, myself = ctx.state, ctx.state.myself
    assert master is not myself
    state.possible_successor = None
    if master.node_id not in state.durable_members:
        state.durable_members = ()
    # Redis lets a replica that has just changed its shard be elected with the keys of the old shard.
    state.has_foreign_data = ctx.has_foreign_data() or (not is_successor and myself.master is not master)
    # This node has slots here only if CLUSTER ADDSLOTS was sent to a replica. Redis fails an assertion then.
    for slot in bitmap_to_slots(myself.slots):
        ctx.unassign_slot(slot)
    if not myself.is_replica:
        state.turn_into_replica(myself)
        state.imported.clear()
        # A successor of Redis would never say that the slots are closed.
        if not is_successor or master.reads is not Extensions.VALKEY:
            state.close_slots()
    elif not is_successor and myself.master is not master:
        state.close_slots()  # Those that the former master had open.
    if myself.master is not None and myself.master is not master:
        ctx.freed_slots.extend(bitmap_to_slots(myself.master.slots))
    state.set_replica_of(myself, master)
    if state.backup is Backup.NONE:
        ctx.emit(StartReplication(master.ip, master.port))
    for hook in ctx.hooks.on_new_master:
        hook()


def release_slots(ctx: Context, node: Node) -> None:
    """Leave every slot of ``node`` without an owner."""
    for slot in bitmap_to_slots(node.slots):
        ctx.unassign_slot(slot)


def learn_role(ctx: Context, node: Node, header: Header) -> None:
    """Store the role that ``node`` has according to its message: a master, or a replica of another node.

    A master that was replaced can be heard before its successor. Its message has the successor's slots and epoch. Redis
    leaves the slots without an owner until the successor is heard, and the cluster is down for that time.
    """
    state = ctx.state
    if header.master_id is None:
        if state.turn_into_master(node):
            ctx.todo(SAVE_UPDATE)
        return
    master = state.find(header.master_id)
    if not node.is_replica:
        if node.slot_count and master is not None and master not in {node, state.myself}:
            _hand_over_slots(ctx, node, master, header)
        if node.is_master:
            release_slots(ctx, node)
        state.turn_into_replica(node)
        ctx.todo(SAVE_UPDATE)
    if master is None or master is node:
        return
    is_new = node.master is not master
    if is_new:
        state.set_replica_of(node, master)
        ctx.todo(SAVE_UPDATE)
    # At the change, this node may have been in a durable shard. Replicas that follow each other in a circle stay so.
    is_due = (is_new or master.is_master) and not state.durable_members
    if is_due and node is state.myself.master and master is not state.myself:
        _leave_sub_replica_position(ctx, node)


def _hand_over_slots(ctx: Context, node: Node, successor: Node, header: Header) -> None:
    """Give the slots of a replaced master to its successor, according to the message of the replaced one."""
    state = ctx.state
    if header.config_epoch < successor.config_epoch:
        return
    given = int.from_bytes(node.slots, "little") & int.from_bytes(header.slots, "little")
    held = int.from_bytes(successor.slots, "little") & ~state.not_claimed
    state.not_claimed |= given  # The former owner is a replica now.
    apply_reported_claims(ctx, successor, header.config_epoch, (given | held).to_bytes(BITMAP_BYTES, "little"))


def _leave_sub_replica_position(ctx: Context, my_master: Node) -> None:
    """Become a replica of my master's master, because my master lost its last slot and became a replica.

    Not called if that master replicates this node, as can happen after CLUSTER FAILOVER TAKEOVER. An operator has to
    resolve that case.
    """
    grandmaster = my_master.master
    assert grandmaster is not None
    ctx.log(
        LogLevel.WARNING,
        f"I'm a sub-replica! Reconfiguring myself as a replica of grandmaster {ctx.named(grandmaster)}",
    )
    is_moving = bool(ctx.state.importing) or ctx.state.has_open_move  # See succession.py.
    has_replaced = my_master in (grandmaster.master, grandmaster.former_master)
    set_my_master(ctx, grandmaster, is_successor=is_moving and has_replaced)
    ctx.todo(SAVE_UPDATE_FSYNC)
