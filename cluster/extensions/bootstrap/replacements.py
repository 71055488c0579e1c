"""Assigns the role of a replacement node: an empty node at the entry of a node that has lost its disk.

The replacement joins its predecessor's shard, normally as a replica. If it took the slots of master A while replica B
was merely down, B would return and replicate the empty data set. Nor can it tell a lost disk from an unmounted one. It
therefore succeeds A only if no file can have the keys: the shard had no persistence, or has never served.

Even then it joins as a replica of the lost A, and needs the votes of the masters (reconciler.py). Two replacement nodes
that cannot reach each other thus never both get the slots. It joins as a master only where the masters hold no
election: in place of a master without slots, or in a durable shard that has never served.

In doubt the node waits, because an operator can end a wait but cannot undo a full sync.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.extensions.bootstrap.discovery_view import DiscoveryView
from cluster.extensions.bootstrap.node_info import NodeInfo, Row, Stage
from cluster.extensions.bootstrap.waiting import LOST_FILES, LOST_MASTERS, LOST_MEMBERS, MustWait
from cluster.gossip.extensions.persistence_levels import SAVES_NOTHING, UNKNOWN

_IF_STUCK: Final = "If it cannot, send it CLUSTER FAILOVER TAKEOVER, or remove it with redis-cluster-cli del-node"


class _Shard:
    """The shard of the replacement node's predecessor, in the table of ``source``."""

    def __init__(self, view: DiscoveryView, source: NodeInfo, former: Row, replacements: Mapping[str, str]) -> None:
        self.lost = {*replacements, *view.gone}
        """The ids of the nodes that have lost their disks, whether or not a replacement node has replaced them yet."""
        self.rows = [row for row in source.rows if row.shard_id == former.shard_id]
        # A table can show two masters after a failover. The slots tell the real one, or else the disk, or the epoch.
        self.master = max(
            self.rows, key=lambda row: (bool(row.slots), row.is_master, row.node_id not in self.lost, row.epoch)
        )
        self.survivors = [row for row in self.rows if row.node_id not in self.lost]
        self.node_infos = [view.node_infos[row.node_id] for row in self.survivors if row.node_id in view.node_infos]
        """The node infos of the survivors that answer."""
        self.is_durable = is_durable(source, former.shard_id)

    @property
    def has_lost_master(self) -> bool:
        return self.master.node_id in self.lost


def is_durable(source: NodeInfo, shard_id: str) -> bool:
    """Return whether a shard is durable, in the view of ``source``."""
    rows = [row for row in source.rows if row.shard_id == shard_id]
    # After a restart, the source does not know an unresponsive node's mode. For a shard with replicas, it assumes
    # its own.
    is_assumed = source.mode != "no" and len(rows) > 1
    return is_assumed or any(row.elects for row in rows)


def row_of_replacement(
    view: DiscoveryView, source: NodeInfo, me: NodeInfo, former: Row, replacements: Mapping[str, str]
) -> Row:
    """Return the node-table row with which this node replaces ``former``. Raises MustWait."""
    shard = _Shard(view, source, former, replacements)
    master = shard.master
    if _has_lost_most_members(shard):
        raise MustWait(LOST_MEMBERS)
    if not shard.has_lost_master:
        return _as_replica(me, master)

    # The master has lost its disk. Each of the following cases keeps the replacement node from succeeding it.
    if master.slots and not shard.is_durable and not _hears_most_masters(source):
        # This side may be the minority of a partition, while the majority has given the slots to another node.
        raise MustWait(LOST_MASTERS)
    for row in shard.survivors:
        if _may_succeed(view.node_infos.get(row.node_id), shard):
            raise MustWait(
                f"waiting for {row.entry or row.node_id} to take over from the node that this one replaces. {_IF_STUCK}"
            )
    if master.slots and not _has_never_served(shard) and (shard.is_durable or _had_files(shard, me)):
        raise MustWait(LOST_MEMBERS if shard.is_durable else LOST_FILES)  # Only an operator may give the keys up.
    if master.slots and not shard.is_durable:
        return Row(me.node_id, me.entry, master.shard_id, master_id=master.node_id)
    if _first_replacement(shard, replacements) != me.node_id:
        raise MustWait(f"waiting for the replacement of this shard's master, {master.entry}")
    return Row(me.node_id, me.entry, master.shard_id, is_master=True, epoch=source.epoch + 1, slots=master.slots)


def _as_replica(me: NodeInfo, master: Row) -> Row:
    """Follow a master that works. The table may lack the master, or a failover may soon replace an unresponsive one."""
    if not (master.is_master and master.is_heard):
        raise MustWait(f"waiting for this shard's master, {master.entry or master.node_id}")
    return Row(me.node_id, me.entry, master.shard_id, master_id=master.node_id)


def _has_lost_most_members(shard: _Shard) -> bool:
    """Return whether a durable shard can neither elect a master nor admit a member, so that it needs TAKEOVER."""
    # The master changes the members. While it has its disk, the node info of a replica may be outdated.
    node_infos = [
        node_info
        for node_info in shard.node_infos
        if shard.has_lost_master or node_info.node_id == shard.master.node_id
    ]
    return any(_lacks_majority(node_info, shard.lost) for node_info in node_infos)


def _lacks_majority(node_info: NodeInfo, lost: set[str]) -> bool:
    if node_info.is_void:
        return False  # The shard has never served, and can begin anew.
    if len(node_info.voters) <= 2:
        return False  # An ordinary shard has no voters. In a shard of two, the master alone replaces its replica.
    return 2 * len([node_id for node_id in node_info.voters if node_id not in lost]) <= len(node_info.voters)


def _hears_most_masters(source: NodeInfo) -> bool:
    masters = [row for row in source.rows if row.slots]
    return 2 * sum(row.is_heard for row in masters) > len(masters)


def _may_succeed(node_info: NodeInfo | None, shard: _Shard) -> bool:
    """Return whether a survivor with this node info has a better claim to the shard than an empty node."""
    if node_info is None:
        return True  # It is away, and may have all keys. At its return it would copy the empty master.
    if node_info.has_keys:
        return True  # Even a part of the keys is more than none.
    if node_info.voters:
        return True  # It is a member of a durable shard, which elects its master by itself.
    # Its copy has no key yet, but is complete or under way. The masters elect it, and two claims would compete.
    return node_info.has_data and bool(shard.master.slots) and not shard.is_durable


def _had_files(shard: _Shard, me: NodeInfo) -> bool:
    """Return whether a lost node of the shard had persistence.

    A source that has restarted since does not know. The replacement node then goes by its own configuration.
    """
    return any(
        not me.saves_nothing if row.persistence_level == UNKNOWN else row.persistence_level != SAVES_NOTHING
        for row in shard.rows
        if row.node_id in shard.lost
    )


def _has_never_served(shard: _Shard) -> bool:
    """Return whether the survivors show that a shard has acknowledged no write. That takes at least one."""
    return bool(shard.node_infos) and all(
        node_info.is_void or node_info.stage is Stage.EMPTY for node_info in shard.node_infos
    )


def _first_replacement(shard: _Shard, replacements: Mapping[str, str]) -> str:
    """Return the one replacement node that becomes the master: that of the master, or else the one with the least
    id.
    """
    return replacements.get(shard.master.node_id) or min(
        replacements[row.node_id] for row in shard.rows if row.node_id in replacements
    )
