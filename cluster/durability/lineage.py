"""Shards that a takeover relates, and removed members: who joins whom, and who stops.

Parent      A member of the parent that misses its master joins the child if it has nothing later. With more, it stays a
            candidate in the parent until the child has had a second member, and then stops.
Child       A child gives way to a parent whose master proves a majority, and to a sibling of a higher rank. If it has
            never had a second member, it has acknowledged nothing, and its nodes can join the other shard.
Stopped     A stopped node is a replica that does not synchronise. So it keeps its data, claims no slots and redirects.
            It gives no vote. It goes on when a master of its own shard calls it, or an operator gives it a master.
Spec        checks/models/takeover.pml
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.durability import slots
from cluster.durability.commits import Commits
from cluster.durability.records import NOWHERE, PAST_MAX, Charter, Exile, Kind, Note, Position, Slots
from cluster.durability.shard import Shard
from cluster.durability.takeover import Takeover
from cluster.gossip import slot_config
from cluster.gossip.failure_detector import is_answering
from cluster.gossip.messages import Header
from cluster.gossip.nodes import Link, Node, new_node_id
from cluster.slots.ranges import ranges_to_bits

POLL_MS: Final = 500
"""The time between the polls of a stopped node."""
AHEAD_MS: Final = 2000
REMEDIES: Final = {
    Exile.SUPERSEDED: (
        "a takeover has split my shard, and I may have writes that the other part lacks. I keep them, and take no "
        "part. While my CLUSTER INFO shows durable_stopped and my master serves, you can give them up: copy my files, "
        "and send me CLUSTER REPLICATE with the id of the master. If you have removed me, send me CLUSTER RESET "
        "instead, and add me with redis-cluster-cli add-node."
    ),
    Exile.REMOVED: (
        "I was removed from my shard, and take no part. While my CLUSTER INFO shows durable_stopped and the shard "
        "serves, stop me, or send me CLUSTER RESET and add me with redis-cluster-cli add-node."
    ),
}
AHEAD: Final = (
    "node {} has taken over with less data than I have, and serves nobody yet. While my CLUSTER INFO shows "
    "durable_stopped:ahead, you can keep my writes: start the other members, or send CLUSTER FAILOVER TAKEOVER to me."
)


def found(shard: Shard, held: Slots) -> Charter:
    """Return the first charter of the shard that this node founds. A child that has never served is no parent."""
    old = shard.charter
    parents = old.parents if is_unused(old) else ((old.shard_id, shard.position), *old.parents[: PAST_MAX - 1])
    if not shard.has_data:
        parents = tuple((shard_id, _least_position(shard)) for shard_id, _ in parents)
    # Acknowledgements name no shard. In a new term, those that are under way do not count.
    return Charter(new_node_id(shard.ctx.rng), (shard.term + 1, 0), old.mode, (shard.my_id,), held, parents)


def with_past(shard: Shard, first: Charter) -> Charter:
    """Give a first charter the parents and the removed ids of an ended shard that had some of its slots."""
    old = shard.charter
    if not shard.has_ended or not ranges_to_bits(old.slots.owned) & ranges_to_bits(first.slots.owned):
        return first
    parents = ((old.shard_id, (shard.term + 1, 0)), *old.parents[: PAST_MAX - 1]) if old.parents else ()
    return first._replace(parents=parents, removed=old.removed)


def _least_position(shard: Shard) -> Position:
    """Return the position that a node has without a mark. Keys count for more than none, and for less than any mark."""
    return NOWHERE if shard.ctx.facts.is_database_empty() or shard.ctx.has_foreign_data() else (0, 1)


def is_unused(charter: Charter) -> bool:
    """Return whether a takeover has founded this shard, and it cannot have acknowledged a write."""
    return bool(charter.parents) and len(charter.members) == 1 and not charter.removed and charter.mode != "no"


def _rank(charter: Charter, ancestor_id: str) -> tuple[bool, Position, str]:
    """Return whether a shard can have writes of its own since this ancestor, and what it took from there."""
    has_served = not is_unused(charter) or charter.parents[0][0] != ancestor_id
    return has_served, dict(charter.parents)[ancestor_id], charter.shard_id


class Lineage:
    """The part of one node in the notes that cross the border of its shard."""

    def __init__(self, shard: Shard, commits: Commits, takeover: Takeover, misses_master: Callable[[], bool]) -> None:
        self._shard = shard
        self._commits = commits
        self._takeover = takeover
        self._misses_master = misses_master
        self._polled_ms = 0
        self._ahead_ms = 0
        """The last call of a child that has less data than this node, and has not served."""
        self._stopped_ms = 0
        """The last note of another shard that has stopped this node, or would have."""
        self._child = ("", 0)
        """The id of the last child that has polled this master, and the time of its first poll."""

    def status(self, now_ms: int) -> str:
        """Return why this node waits for an operator, or nothing."""
        if self._shard.exile:
            return self._shard.exile.name.lower()
        return "ahead" if self._ahead_ms and now_ms - self._ahead_ms < AHEAD_MS else ""

    def objection(self, is_takeover: bool) -> str:
        """Return the error for CLUSTER FAILOVER, or nothing. A superseded node may take over from a silent shard."""
        exile, ctx = self._shard.exile, self._shard.ctx
        if is_takeover and exile is Exile.SUPERSEDED:
            master, is_recent = ctx.state.myself.master, ctx.age_ms(self._stopped_ms) <= 2 * POLL_MS
            if master is None or not (is_recent and is_answering(ctx, master)):
                return ""
            return f"ERR No takeover while node {master.node_id} answers: {REMEDIES[exile]}"
        return f"ERR {REMEDIES[exile]}" if exile else ""

    def tick(self) -> None:
        """Let a stopped node ask whether its shard wants it back."""
        shard = self._shard
        if shard.exile and shard.ctx.age_ms(self._polled_ms) >= POLL_MS:
            self._polled_ms = shard.ctx.now_ms
            shard.tell(shard.peers(), Kind.POLL)

    def takes(self, link: Link, sender: Node | None, header: Header, note: Note) -> bool:
        """Process a note, also of an unknown node. Return False if the rules inside of a shard go on with it."""
        shard, mine, theirs = self._shard, self._shard.charter, note.charter
        their_ids = (theirs.shard_id, *dict(theirs.parents))
        common_id = next((one for one in (mine.shard_id, *dict(mine.parents)) if one in their_ids), "")
        if note.kind is Kind.POLL:
            self._answer(link, sender, header, note, common_id)
        if sender is None or not shard.is_active:
            return sender is None
        claimed = int.from_bytes(header.slots, "little")
        if note.kind is Kind.LEFT:
            self._takeover.on_outsider(sender)
            self._takeover.slots.on_outsider(sender)
        elif common_id and theirs.shard_id != mine.shard_id:
            return self._on_relative(sender, note, common_id, claimed)
        if note.kind is Kind.REMOVED:
            if shard.my_id in theirs.removed and (theirs.position >= mine.position if common_id else self._is_adrift()):
                self._stop(Exile.REMOVED, sender, claimed)
            return True
        if shard.exile and common_id:
            self._takeover.on_note(sender, note)
            is_end = note.kind is Kind.NEWS and theirs.mode == "no" and shard.exile is Exile.REMOVED
            if is_end or (note.kind is Kind.LEAD and note.term >= shard.term):
                shard.log("my shard has a master, and I take part again.")
                shard.exile = None
                shard.save()
        return shard.exile is not None

    def _answer(self, link: Link, sender: Node | None, header: Header, note: Note, common_id: str) -> None:
        """Answer a poll that no election of this node's shard will see."""
        shard, commits, mine, asking_id = self._shard, self._commits, self._shard.charter, note.charter.shard_id
        is_master = shard.leads and shard.position[1] > 0
        is_descendant = common_id not in ("", mine.shard_id)
        is_removed = sender is None and header.sender in mine.removed and (shard.is_active or shard.has_ended)
        if sender is None and is_master and (is_descendant or is_removed):
            if is_descendant or commits.committed >= mine.position[1]:
                shard.reply(link, Note(Kind.REMOVED, shard.term, mine))
        elif is_descendant and is_master and sender is not None:
            shard.tell([sender], Kind.LEAD)
        elif (is_descendant or is_removed) and shard.has_ended and shard.ctx.state.myself.slot_count:
            shard.reply(link, Note(Kind.REMOVED if sender is None else Kind.NEWS, shard.term, mine))
        elif common_id and asking_id != mine.shard_id and is_master and sender is not None:
            if self._child[0] != asking_id:
                self._child = (asking_id, shard.ctx.now_ms)
            if commits.has_majority_since(max(self._child[1], shard.ctx.now_ms - shard.ctx.node_timeout_ms)):
                shard.tell([sender], Kind.LIVES)
        elif note.is_ordered and not is_removed:  # Without an answer, a removed node takes nothing over.
            self._answer_taker(link, note, common_id)

    def _answer_taker(self, link: Link, note: Note, common_id: str) -> None:
        """Tell a node that wants to take over what this one has, if it has stopped, or that it is an outsider."""
        shard = self._shard
        is_my_shard = note.charter.shard_id == shard.charter.shard_id
        if shard.exile and is_my_shard:
            shard.reply(link, Note(Kind.STATUS, shard.term, shard.charter, shard.position, flag=shard.has_data))
        elif not (shard.is_active and common_id and (is_my_shard or shard.has_data)):
            shard.reply(link, Note(Kind.LEFT, note.term, note.charter))

    def _on_relative(self, sender: Node, note: Note, common_id: str, claimed: int) -> bool:
        """Join the sender's shard, stop, or stay. Return False if this node has joined, and must follow the note."""
        shard, mine, theirs = self._shard, self._shard.charter, note.charter
        if common_id == theirs.shard_id:
            if note.kind is Kind.LEAD:
                shard.tell([sender], Kind.POLL)
            elif note.kind is Kind.LIVES:
                self._give_way_to_parent(sender, note, claimed)
            return True
        if not (note.kind in (Kind.LEAD, Kind.REMOVED) or (note.kind is Kind.NEWS and theirs.mode == "no")):
            return True
        has_served, origin, _ = rank = _rank(theirs, common_id)
        if common_id == mine.shard_id:
            has_more, may_stay = max(shard.position, _least_position(shard)) > origin, not has_served
            if not (self._is_adrift() or sender is shard.ctx.state.myself.master):
                return True
        else:
            have_served, position, _ = my_rank = _rank(mine, common_id)
            is_founder = shard.has_data and mine.members[0] == shard.my_id
            # A node that has joined has no position until it has synchronised, but may have all of its founder's data.
            has_origin = is_founder or _least_position(shard) != NOWHERE
            has_more, may_stay = have_served or (has_origin and position > origin), False
            if my_rank > rank and (have_served or is_founder or not self._is_adrift()):
                return True
        if has_more and may_stay:
            if not self.status(shard.ctx.now_ms):
                shard.log(AHEAD.format(sender.node_id))
            self._ahead_ms = shard.ctx.now_ms
            self._takeover.on_outsider(sender)
            return True
        self._takeover.refuse(f"node {sender.node_id} has taken over already")
        if note.kind is Kind.REMOVED or has_more:
            self._stop(Exile.SUPERSEDED if has_more else Exile.REMOVED, sender, claimed)
        elif not shard.is_loading:
            shard.log(f"node {sender.node_id} has taken over, and has all my data. I join its shard.")
            self._follow(sender, claimed)
            if note.kind is Kind.NEWS:
                shard.want_mode("no")
                shard.leave()
            else:
                shard.join(theirs)
                return False
        return True

    def _give_way_to_parent(self, master: Node, note: Note, claimed: int) -> None:
        shard = self._shard
        if _rank(shard.charter, note.charter.shard_id)[0]:
            self._stop(Exile.SUPERSEDED, master, claimed)
            return
        shard.log(f"the majority around node {master.node_id} lives, so I undo the takeover and return to it.")
        term = shard.term - 1
        self._follow(master, claimed)
        shard.join(note.charter)
        shard.enter_term(term)
        if shard.term == term:
            shard.voted_for = shard.my_id  # This node may have voted in that term.
        shard.save()

    def _is_adrift(self) -> bool:
        """Return whether this node knows no master of its shard that has a majority."""
        shard = self._shard
        return shard.has_resigned if shard.leads else shard.exile is not None or self._misses_master()

    def _stop(self, exile: Exile, master: Node, claimed: int) -> None:
        shard = self._shard
        self._takeover.refuse(f"the shard goes on at node {master.node_id}")
        self._stopped_ms = shard.ctx.now_ms
        if shard.exile is exile and shard.ctx.state.myself.master is master:
            return
        shard.log(REMEDIES[exile])
        shard.exile, shard.leads, shard.is_welcome, shard.heard_ms = exile, False, False, 0
        shard.replication.state.required_replid = ""
        self._follow(master, claimed)

    def _follow(self, master: Node, claimed: int) -> None:
        """Become a replica of a master that is no member of this node's shard."""
        shard = self._shard
        shard.ctx.state.turn_into_master(master)
        slots.assign(shard, master, claimed)
        slot_config.reconfigure_as_replica_of(shard.ctx, master, is_successor=True)
        shard.save()  # The new master has taken this node out of its shard.
