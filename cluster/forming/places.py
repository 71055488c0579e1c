"""The place of an empty node: in a new cluster, as the heir of its former self, or as a newcomer.

Role        Each function returns a Place, or the reason for which the node must wait. None changes anything.
Invariants  An heir takes slots only if no replica can have their data, and a majority of the masters works. It never
            does so in a durable shard that has served.
            Newcomers go one at a time, in the order of their entries. So each sees the shards of those before it.
"""

from __future__ import annotations

import random
from collections.abc import Sequence
from typing import Final, NamedTuple

from cluster import placement
from cluster.durability.founding import least_mode
from cluster.forming.cards import Card, Row, Stage
from cluster.forming.survey import Survey
from cluster.placement import NewNode

TAKEOVER: Final = (
    "If their disks cannot return, send CLUSTER FAILOVER TAKEOVER to the shard's node with the most data, "
    "or run redis-cluster-cli fix if there is none"
)
LOST_MASTERS: Final = f"most masters are away or have lost their disks. {TAKEOVER}"
LOST_MEMBERS: Final = f"most members of the durable shard are away or have lost their disks. {TAKEOVER}"
_IF_STUCK: Final = "If it cannot, send it CLUSTER FAILOVER TAKEOVER, or remove it with redis-cluster-cli del-node"
_UNFIT: Final = {
    Stage.OCCUPIED: "has keys or slots, and is in no cluster. Empty its directory, if you do not need them",
    Stage.REMOVED: "was reset. Empty its directory",
    Stage.REPLACED: "was replaced in a cluster. Empty its directory",
}


class Place(NamedTuple):
    """The cluster that a node enters."""

    stage: Stage
    rows: tuple[Row, ...]
    """All nodes, including the one that enters."""
    epoch: int
    mode: str
    gone: tuple[str, ...] = ()
    former_ids: tuple[str, ...] = ()
    """The nodes that it replaces."""
    lost_master_id: str = ""
    """The node whose slots it takes without their data."""


# -- a new cluster --------------------------------------------------------------------------------


def objection_to_founding(survey: Survey, me: Card, replicas: int) -> str:
    """Return why the members cannot found a cluster now, or nothing."""
    count = len(survey.contacts)
    masters = placement.master_count(count, replicas)
    if masters < placement.MINIMUM_MASTERS and least_mode(count, replicas) == "no":
        return (
            f"{count} members with cluster-replicas {replicas} make no cluster. It needs {placement.MINIMUM_MASTERS} "
            "masters, or one master with 2 replicas"
        )
    for entry, answer in survey.answers.items():
        if answer.card.stage is not Stage.EMPTY:
            return f"{entry} {_UNFIT.get(answer.card.stage, 'is in a cluster that has another list')}"
        if answer.card.terms != me.terms:
            return f"{entry} has other values of cluster-members or cluster-replicas, or another number of databases"
    return survey.gaps()


def found(survey: Survey, replicas: int, mode: str) -> Place:
    """Return the cluster that ``redis-cluster-cli create`` makes of the members."""
    nodes = [_new_node(survey, answer.card.node_id) for answer in survey.answers.values()]
    plan = placement.plan_creation(nodes, replicas, random.Random(0))
    rows = []
    for epoch, (entry, node) in enumerate(zip(survey.answers, nodes, strict=True), start=1):
        if share := plan.share_of(node):
            slots = (2 << share.last) - (1 << share.first)
            rows.append(Row(node.node_id, entry, is_master=True, epoch=epoch, slots=slots))
        elif master := plan.master_of(node):
            rows.append(Row(node.node_id, entry, master_id=master.node_id))
    mode = least_mode(len(rows), replicas) if mode == "no" else mode
    return Place(Stage.FOUNDING, tuple(rows), len(rows), mode)


def _new_node(survey: Survey, node_id: str, ip: str = "") -> NewNode:
    answer = next((answer for answer in survey.answers.values() if answer.card.node_id == node_id), None)
    return NewNode(node_id, ip) if answer is None else NewNode(node_id, answer.host, answer.card.zone)


# -- a cluster that exists ------------------------------------------------------------------------


def find_place(survey: Survey, me: Card, replicas: int) -> Place | str:
    """Return the place of this empty node in the cluster that some members are in."""
    members = survey.members()
    source = max(members, key=lambda card: (card.epoch, card.stage is Stage.MEMBER, len(card.rows)))
    for card in members:
        if not set(card.known) & set(source.known):
            return f"{card.entry} and {source.entry} are in different clusters"
    is_named = source.knows(me.node_id)
    if all(card.is_void for card in members) and not (is_named and not survey.gaps() and not _absent(survey, source)):
        return survey.gaps() or "a member has lost its disk during the founding, which begins anew"
    gone = tuple(dict.fromkeys((*source.gone, *sorted(survey.gone))))
    if is_named:
        return Place(Stage.FOUNDING, source.rows, source.epoch, source.mode, gone)
    heirs = survey.heirs(source.rows)
    formers = [row for row in source.rows if heirs.get(row.node_id) == me.node_id]
    if formers:
        mine = _row_of_heir(survey, source, me, formers[-1], heirs)
    else:
        mine = _row_of_newcomer(survey, source, me, replicas, heirs)
    if isinstance(mine, str):
        return mine
    former_ids = tuple(row.node_id for row in formers)
    lost_id = next((row.node_id for row in source.rows if row.slots & mine.slots), "")
    gone += (*former_ids, lost_id) if lost_id and lost_id not in former_ids else former_ids
    rows = [row for row in source.rows if row.node_id not in gone or row.slots & ~mine.slots]
    if mine.is_master:
        rows = [row._replace(master_id=me.node_id) if row.shard_id == mine.shard_id else row for row in rows]
    may_elect = mine.is_master and (not formers or _elects(source, formers[-1]))
    mode = max(card.mode for card in members) if may_elect else "no"  # "no" comes first, and "yes" last.
    return Place(Stage.JOINING, (*rows, mine), max(source.epoch, mine.epoch), mode, gone, former_ids, lost_id)


def _absent(survey: Survey, source: Card) -> list[Row]:
    return [row for row in source.rows if row.node_id not in survey.cards]


def _elects(source: Card, node: Row) -> bool:
    """Return whether the shard of a silent node is durable. A node that has restarted since can only guess."""
    shard = [row for row in source.rows if row.shard_id == node.shard_id]
    return any(row.elects for row in shard) or (source.mode != "no" and len(shard) > 1)


def _row_of_heir(survey: Survey, source: Card, me: Card, former: Row, heirs: dict[str, str]) -> Row | str:
    lost = {*heirs, *survey.gone}
    shard = [row for row in source.rows if row.shard_id == former.shard_id]
    head = max(shard, key=lambda row: (row.slots != 0, row.is_master, row.node_id not in lost, row.epoch))
    others = [row for row in shard if row.node_id not in lost]
    cards = [survey.cards[row.node_id] for row in others if row.node_id in survey.cards]
    for card in cards:
        left = [node_id for node_id in card.voters if node_id not in lost]
        if len(card.voters) > 2 and 2 * len(left) <= len(card.voters) and not card.is_void:
            if head.node_id in lost or head.node_id == card.node_id:
                return LOST_MEMBERS
    if head.node_id not in lost:
        if head.is_master and head.is_heard:
            return Row(me.node_id, me.entry, head.shard_id, master_id=head.node_id)
        return f"waiting for the master of my shard, {head.entry or head.node_id}"
    masters = [row for row in source.rows if row.slots]
    elects = _elects(source, head)
    if head.slots and not elects and 2 * sum(row.is_heard for row in masters) <= len(masters):
        return LOST_MASTERS
    for row in others:
        own = survey.cards.get(row.node_id)
        if own is None or own.has_keys or own.voters or (head.slots and own.has_data and not elects):
            return f"waiting for {row.entry or row.node_id} to take over from my former self. {_IF_STUCK}"
    if head.slots and elects and not (cards and all(card.is_void or card.stage is Stage.EMPTY for card in cards)):
        return LOST_MEMBERS
    first_id = heirs.get(head.node_id) or min(heirs[row.node_id] for row in shard if row.node_id in heirs)
    if first_id != me.node_id:
        return f"waiting for the heir of the master of my shard, {head.entry}"
    return Row(me.node_id, me.entry, head.shard_id, is_master=True, epoch=source.epoch + 1, slots=head.slots)


def _row_of_newcomer(survey: Survey, source: Card, me: Card, replicas: int, heirs: dict[str, str]) -> Row | str:
    rows = [row for row in source.rows if row.node_id not in survey.gone]
    if gaps := survey.gaps(rows):
        return gaps
    if holder := next((row for row in rows if row.entry == me.entry and row.node_id not in survey.cards), None):
        return f"node {holder.node_id} has my entry {me.entry}, and still answers the cluster"
    if missing := [row.node_id for row in survey.missing(rows) if row.node_id not in heirs]:
        return f"node {missing[0]} answers at no entry. Start it, or remove it with redis-cluster-cli del-node"
    placed = {row.node_id for row in rows if row.is_master or row.master_id}
    waiting = survey.empty_nodes(rows)
    before = [entry for entry, node_id in waiting.items() if node_id in heirs.values() or entry < me.entry]
    before += [card.entry for card in survey.members() if card.stage is not Stage.MEMBER or card.node_id not in placed]
    # The cluster already knows such a node, so its answer is outdated, and its row may lack its shard.
    named = [survey.cards[row.node_id] for row in rows if row.node_id in survey.cards]
    before += [card.entry for card in named if card.stage is Stage.EMPTY]
    if before:
        return f"waiting for {before[0]} to join first"
    heads = [row for row in rows if row.is_master and (row.slots or row.is_heard)]
    shards = [[head, *(row for row in rows if row.shard_id == head.shard_id and row is not head)] for head in heads]
    short = [shard for shard in shards if len(shard) <= replicas and shard[0].is_heard]
    spare = len(waiting) - sum(replicas + 1 - len(shard) for shard in shards if len(shard) <= replicas)
    if spare > replicas:
        return Row(me.node_id, me.entry, me.node_id[::-1], is_master=True, epoch=source.epoch + 1)
    if not short:
        return f"a new shard needs {replicas + 1} new members, and the list has {len(waiting)}"
    head = short[placement.choose_master(_new_node(survey, me.node_id), [_as_nodes(survey, one) for one in short])][0]
    return Row(me.node_id, me.entry, head.shard_id, master_id=head.node_id)


def _as_nodes(survey: Survey, shard: Sequence[Row]) -> list[NewNode]:
    return [_new_node(survey, row.node_id, row.ip) for row in shard]
