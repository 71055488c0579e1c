"""Assigns an empty node its shard, role and slots: in a new cluster, as a replacement node, or in a scale-out.

The rules are pure functions that return an Assignment or raise MustWait. replacements.py and scale_out.py choose the
node's own row, and this module adds it to the node table received from a member.
"""

from __future__ import annotations

import random
from typing import Final, NamedTuple

from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import NodeInfo, Row, Stage
from cluster.extensions.bootstrap.replacements import is_durable, row_of_replacement
from cluster.extensions.bootstrap.scale_out import row_of_new_node
from cluster.extensions.bootstrap.waiting import MustWait
from cluster.extensions.durability.records import MODES
from cluster.slots import placement

_UNFIT: Final = {
    Stage.OCCUPIED: "has keys or slots but is not in a cluster. Empty its directory if you do not need them",
    Stage.REMOVED: "was reset. Empty its directory",
    Stage.REPLACED: "was replaced in a cluster. Empty its directory",
}


class Assignment(NamedTuple):
    """The cluster that a node enters."""

    stage: Stage
    rows: tuple[Row, ...]
    """All nodes, including the one that enters."""
    epoch: int
    mode: str
    gone: tuple[str, ...] = ()
    former_ids: tuple[str, ...] = ()
    """The nodes that it replaces."""


# -- a new cluster --------------------------------------------------------------------------------


def require_fit_founders(view: DiscoveryView, me: NodeInfo, replicas: int) -> None:
    """Raise MustWait unless the members can create a cluster now."""
    count = len(view.contacts)
    masters = placement.master_count(count, replicas)
    if masters < placement.MINIMUM_MASTERS and not placement.needs_durable_shards(count, replicas):
        # Neither the masters nor the nodes of a shard could elect a successor.
        raise MustWait(
            f"{count} members with cluster-replicas {replicas} cannot form a cluster. "
            f"It needs {placement.MINIMUM_MASTERS} masters, or one master with 2 replicas"
        )
    for entry, answer in view.answers.items():
        if answer.node_info.stage is not Stage.EMPTY:  # As a replica, it would lose its data.
            raise MustWait(
                f"{entry} {_UNFIT.get(answer.node_info.stage, 'is in a cluster with a different member list')}"
            )
        if answer.node_info.terms != me.terms:  # Another list could have another founder.
            raise MustWait(
                f"{entry} has different values of cluster-members or cluster-replicas, or a different number of "
                "databases"
            )
    if gaps := view.gaps():  # An unresponsive member may be in a cluster that has data.
        raise MustWait(gaps)


def found(view: DiscoveryView, replicas: int, mode: str) -> Assignment:
    """Return the cluster that ``redis-cluster-cli create`` makes of the members."""
    nodes = [view.as_new_node(answer.node_info.node_id) for answer in view.answers.values()]
    plan = placement.plan_creation(nodes, replicas, random.Random(0))
    rows = []
    for epoch, (entry, node) in enumerate(zip(view.answers, nodes, strict=True), start=1):
        if share := plan.share_of(node):
            slots = (2 << share.last) - (1 << share.first)
            rows.append(Row(node.node_id, entry, is_master=True, epoch=epoch, slots=slots))
        else:
            master = plan.master_of(node)
            assert master is not None
            rows.append(Row(node.node_id, entry, master_id=master.node_id))
    if mode == "no" and placement.needs_durable_shards(len(rows), replicas):
        mode = "yes"
    return Assignment(Stage.BOOTSTRAPPING, tuple(rows), len(rows), mode)


# -- a cluster that exists ------------------------------------------------------------------------


def find_assignment(view: DiscoveryView, me: NodeInfo, replicas: int) -> Assignment:
    """Return the assignment of this empty node in the cluster that some members are in. Raises MustWait."""
    source = newest_table(view)
    _require_sound_bootstrap(view, source, me)
    gone = tuple(dict.fromkeys((*source.gone, *sorted(view.gone))))
    if source.knows(me.node_id):  # The founder has given this node its assignment.
        return Assignment(Stage.BOOTSTRAPPING, source.rows, source.epoch, source.mode, gone)

    replacements = view.replacements(source.rows)
    former_ids = tuple(row.node_id for row in source.rows if replacements.get(row.node_id) == me.node_id)
    # A node that was lost before it had announced a role leaves no place in any shard.
    placed = [row for row in source.rows if row.node_id not in replacements or _is_in_a_shard(row)]
    source = source._replace(rows=tuple(placed))
    replacements = {row.node_id: replacements[row.node_id] for row in placed if row.node_id in replacements}
    if formers := [row for row in placed if row.node_id in former_ids]:
        mine = row_of_replacement(view, source, me, formers[-1], replacements)
        if mine.is_master:
            _require_no_other_replacement(view, source, mine)
    else:
        mine = row_of_new_node(view, source, me, replicas, replacements)

    # The master that this node is to succeed is gone too, although another node may be its replacement node.
    succeeded = [row.node_id for row in source.rows if row.slots & mine.slots or row.node_id == mine.master_id]
    gone = tuple(dict.fromkeys((*gone, *former_ids, *filter(replacements.__contains__, succeeded))))
    mode = _mode_of_shard(view, source, mine, is_replacement=bool(formers))
    rows = _table_with(mine, source, gone)
    return Assignment(Stage.JOINING, rows, max(source.epoch, mine.epoch), mode, gone, former_ids)


def _is_in_a_shard(row: Row) -> bool:
    return row.is_master or bool(row.master_id) or row.shard_id != row.node_id[::-1]  # As Node.shard_id derives it.


def newest_table(view: DiscoveryView) -> NodeInfo:
    """Return the node info whose table this node takes. Raises MustWait if the list leads into two clusters."""
    members = view.members()
    # The greater epoch has seen more failovers. A node that still joins, or knows fewer nodes, may have missed some.
    source = max(members, key=lambda node_info: (node_info.epoch, node_info.stage is Stage.MEMBER, len(node_info.rows)))
    for node_info in members:
        if not set(node_info.known) & set(source.known):
            raise MustWait(f"{node_info.entry} and {source.entry} are in different clusters")
    # The first pings of a new master lack the id of its shard, so a table may have a made-up one. Its own row is right.
    shards = {node_id: row.shard_id for node_id, row in _own_rows(view).items()}

    def corrected(row: Row) -> Row:
        # A real id also derives from a node, which may be in another shard now. So the row's master must agree.
        announced = shards.get(row.shard_id[::-1])
        is_made_up = announced == shards.get(row.master_id or row.node_id)
        return row._replace(shard_id=announced) if announced and is_made_up else row

    return source._replace(rows=tuple(map(corrected, source.rows)))


def _own_rows(view: DiscoveryView) -> dict[str, Row]:
    """Return the row that each member has for itself, by its id."""
    return {
        row.node_id: row for node_info in view.members() for row in node_info.rows if row.node_id == node_info.node_id
    }


def _require_no_other_replacement(view: DiscoveryView, source: NodeInfo, mine: Row) -> None:
    """Wait while another replacement node may have become this shard's master, since the shard would split in two."""
    own_rows, lost = _own_rows(view), {*view.gone, *view.replacements(source.rows)}
    for entry, node_id in view.empty_nodes((mine,)).items():
        if any(member.knows(node_id) for member in view.members()):  # The answer of that node is outdated.
            raise MustWait(f"waiting for {entry} to report its shard, which may be this node's")
    for row in source.rows:
        # If the shard has had slots, their new master has a made-up id for it in this table.
        may_have_my_slots = not mine.slots and bool(row.slots) and row.shard_id == row.node_id[::-1]
        can_tell = row.entry in view.contacts and row.node_id not in lost
        if may_have_my_slots and can_tell and row.node_id not in own_rows:
            raise MustWait(f"waiting for {row.entry} to report its shard, which may be this node's")
    # The source can have the epoch of a new master before it has that master's row, role or slots.
    masters = {(row.node_id, bool(row.slots)) for row in source.rows if row.is_master}
    for row in own_rows.values():
        if row.is_master and row.shard_id == mine.shard_id and (row.node_id, bool(row.slots)) not in masters:
            raise MustWait(f"waiting for the cluster to know {row.entry or row.node_id} as this shard's master")


def _require_sound_bootstrap(view: DiscoveryView, source: NodeInfo, me: NodeInfo) -> None:
    """Stay out of a bootstrap that may begin anew. Its table would outlive it in this node, as a second cluster."""
    if not all(node_info.is_void for node_info in view.members()):
        return  # A member has got too far, so the bootstrap stands.
    if gaps := view.gaps():
        raise MustWait(gaps)
    is_complete = all(row.node_id in view.node_infos for row in source.rows)
    if not (is_complete and source.knows(me.node_id)):
        raise MustWait("a member lost its disk during the bootstrap, which starts over")


def _table_with(mine: Row, source: NodeInfo, gone: tuple[str, ...]) -> tuple[Row, ...]:
    """Return the table of ``source`` as it is when this node has entered."""
    # A replaced node stays while it has slots, or they would have no owner.
    rows = [row for row in source.rows if row.node_id not in gone or row.slots & ~mine.slots]
    if mine.is_master:
        rows = [row._replace(master_id=mine.node_id) if row.shard_id == mine.shard_id else row for row in rows]
    return (*rows, mine)


def _mode_of_shard(view: DiscoveryView, source: NodeInfo, mine: Row, *, is_replacement: bool) -> str:
    """Return the value of ``durable-writes`` that this node must give its shard."""
    if not mine.is_master:
        return "no"  # A replica gets the value from its master.
    if is_replacement and not is_durable(source, mine.shard_id):
        return "no"  # An ordinary shard stays one, also beside durable shards.
    # The shard is new, or has lost its value with its disks. It promises no less than any other shard.
    return max((node_info.mode for node_info in view.members()), key=MODES.index)
