"""Assigns the role of a new node after ``cluster-members`` has grown.

An empty node counts as new only if it cannot be a replacement node. It becomes a replica in a shard that lacks one, and
starts a shard without slots only if there are enough new nodes to complete all shards, including that one. New nodes
join one at a time in the order of their entries, so each sees the choices of those before it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import NodeInfo, Row, Stage
from cluster.extensions.bootstrap.waiting import MustWait
from cluster.slots import placement


def row_of_new_node(
    view: DiscoveryView, source: NodeInfo, me: NodeInfo, replicas: int, replacements: Mapping[str, str]
) -> Row:
    """Return the node-table row with which this node enlarges the cluster. Raises MustWait."""
    rows = [row for row in source.rows if row.node_id not in view.gone]
    _rule_out_replacement(view, rows, me, replacements)
    if predecessors := _predecessors(view, rows, me, replacements):
        raise MustWait(f"waiting for {predecessors[0]} to join first")

    incomplete = [shard for shard in _shards(rows) if len(shard) <= replicas]
    vacancies = sum(replicas + 1 - len(shard) for shard in incomplete)
    newcomers = len(view.empty_nodes(rows))
    if newcomers - vacancies > replicas:  # The new nodes suffice for all vacancies, and for a whole shard besides.
        shard_id = me.node_id[::-1]  # As Node.shard_id derives it.
        return Row(me.node_id, me.entry, shard_id, is_master=True, epoch=source.epoch + 1)
    # The vacancies of an unresponsive master stay reserved, but it cannot serve a full sync now.
    reachable = [shard for shard in incomplete if shard[0].is_heard]
    if not reachable:
        raise MustWait(f"a new shard needs {replicas + 1} new members, and the list has {newcomers}")
    nodes = [[view.as_new_node(row.node_id, row.ip) for row in shard] for shard in reachable]
    master = reachable[placement.choose_master(view.as_new_node(me.node_id), nodes)][0]
    return Row(me.node_id, me.entry, master.shard_id, master_id=master.node_id)


def _rule_out_replacement(
    view: DiscoveryView, rows: Sequence[Row], me: NodeInfo, replacements: Mapping[str, str]
) -> None:
    """Raise MustWait while this node may still prove to replace a node that has lost its disk.

    As a new node, it would leave the lost node's shard incomplete.
    """
    if reason := view.gaps(rows):
        raise MustWait(reason)  # A name may be outdated, so the unresponsive entry may be this node's.
    for row in rows:
        # The bus link to this entry's former node may stay open for a moment after its machine has failed.
        if row.entry == me.entry and row.node_id not in view.node_infos:
            raise MustWait(f"node {row.node_id} has my entry {me.entry}, and still answers the cluster")
    for row in view.missing(rows):
        if row.node_id not in replacements:
            raise MustWait(
                f"node {row.node_id} does not answer at any entry of cluster-members. "
                "Start it, or remove it with redis-cluster-cli del-node"
            )


def _predecessors(view: DiscoveryView, rows: Sequence[Row], me: NodeInfo, replacements: Mapping[str, str]) -> list[str]:
    """Return the entries of the nodes that the table must show before this node can count the vacancies."""
    empty = view.empty_nodes(rows)
    earlier = [entry for entry, node_id in empty.items() if node_id in replacements.values() or entry < me.entry]
    placed = {row.node_id for row in rows if row.is_master or row.master_id}
    joining = [
        node_info.entry
        for node_info in view.members()
        if node_info.stage is not Stage.MEMBER or node_info.node_id not in placed
    ]
    # The cluster already knows such a node, so its answer is outdated, and its row may lack its shard.
    known = [view.node_infos[row.node_id] for row in rows if row.node_id in view.node_infos]
    just_joined = [node_info.entry for node_info in known if node_info.stage is Stage.EMPTY]
    return earlier + joining + just_joined


def _shards(rows: Sequence[Row]) -> list[list[Row]]:
    """Return the rows of each shard, its master first.

    An unresponsive master without slots was replaced, and has no shard.
    """
    masters = [row for row in rows if row.is_master and (row.slots or row.is_heard)]
    return [[one, *(row for row in rows if row.shard_id == one.shard_id and row is not one)] for one in masters]
