"""Interprets the discovery responses: which nodes are missing, and which empty node replaces which.

Node A has lost its disk if it is unresponsive and an empty node responds at its entry. However, a stale DNS record for
A may point to an address that now belongs to an empty B, in which case B's own entry has no node of its own. The
conclusion therefore waits for PATIENCE_MS, unless every entry is accounted for.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from cluster.extensions.bootstrap.discovery import Discovery
from cluster.extensions.bootstrap.node_info import IN_CLUSTER, NodeInfo, Row, Stage
from cluster.slots.placement import NewNode

PATIENCE_MS: Final = 30_000
"""How long Kubernetes lets resolvers keep an address."""
CHECK_MS: Final = 1500
"""The request of an empty node makes each member ping the others. After this time, it hears only those that run."""
NAMED_MAX: Final = 3
"""The most entries that a reason names."""


def name_some(names: Sequence[str]) -> str:
    """Return the first names, and the number of the others."""
    return ", ".join(names[:NAMED_MAX]) + f" and {len(names) - NAMED_MAX} more" * (len(names) > NAMED_MAX)


class DiscoveryView:
    """The answers that one node has at one moment."""

    def __init__(self, discovery: Discovery, now_ms: int) -> None:
        self.contacts = discovery.contacts
        self.answers = discovery.answers()
        self.node_infos: dict[str, NodeInfo] = {
            answer.node_info.node_id: answer.node_info for answer in self.answers.values()
        }
        """The node infos by node id."""
        self.gone = {node_id for node_info in self.node_infos.values() for node_id in node_info.gone}
        self._now_ms = now_ms

    def members(self) -> list[NodeInfo]:
        """Return the node infos of the nodes that are in a cluster, and are themselves in this node's list."""
        node_infos = [node_info for node_info in self.node_infos.values() if node_info.node_id not in self.gone]
        return [
            node_info for node_info in node_infos if node_info.stage in IN_CLUSTER and node_info.entry in self.contacts
        ]

    def entries_of(self, node_id: str) -> list[str]:
        return [entry for entry, answer in self.answers.items() if answer.node_info.node_id == node_id]

    def as_new_node(self, node_id: str, ip: str = "") -> NewNode:
        """Return a node as the rules of placement take it. Only a node that answers has a zone."""
        answer = next((answer for answer in self.answers.values() if answer.node_info.node_id == node_id), None)
        return NewNode(node_id, ip) if answer is None else NewNode(node_id, answer.host, answer.node_info.zone)

    def gaps(self, rows: Sequence[Row] = ()) -> str:
        """Return why not every entry has a node of its own, or nothing. A node that the cluster hears counts too."""
        empty = [answer for answer in self.answers.values() if answer.node_info.stage is Stage.EMPTY]
        # The cluster still hears a machine that has just lost its power. So its word counts only after CHECK_MS.
        is_checked = all(self._now_ms - answer.since_ms >= CHECK_MS for answer in empty)
        heard = {row.entry for row in rows if row.is_heard and is_checked}
        unresponsive = [entry for entry in self.contacts if entry not in self.answers and entry not in heard]
        if unresponsive:
            return f"waiting for {name_some([f'{entry} ({self.contacts[entry].problem})' for entry in unresponsive])}"
        if len(self.node_infos) < len(self.answers):
            entries = max(map(self.entries_of, self.node_infos), key=len)
            return f"{entries[0]} and {entries[1]} resolve to the same node"
        return ""

    def are_void(self, node_ids: Sequence[str]) -> bool:
        """Return whether all these nodes have reported, since the last disk loss, that bootstrap can safely restart."""
        answers = self.answers.values()
        lost_ms = max((answer.since_ms for answer in answers if answer.node_info.stage is Stage.EMPTY), default=0)
        void = {
            answer.node_info.node_id for answer in answers if answer.node_info.is_void and answer.asked_ms >= lost_ms
        }
        return void.issuperset(node_ids)

    def missing(self, rows: Sequence[Row]) -> list[Row]:
        """Return the nodes of the list that answer nowhere."""
        unresponsive = [row for row in rows if not row.is_heard and row.node_id not in self.node_infos]
        return [row for row in unresponsive if row.entry in self.contacts]

    def empty_nodes(self, rows: Sequence[Row]) -> dict[str, str]:
        """Return the ids of the empty nodes that the cluster does not know, by their sorted entries."""
        known = {row.node_id for row in rows}
        node_infos = sorted((entry, answer.node_info) for entry, answer in self.answers.items())
        return {
            entry: node_info.node_id
            for entry, node_info in node_infos
            if node_info.stage is Stage.EMPTY and node_info.node_id not in known
        }

    def replacements(self, rows: Sequence[Row]) -> dict[str, str]:
        """Return the id of the replacement node for the id of each node that has lost its disk."""
        empty, is_sure = self.empty_nodes(rows), not self.gaps(rows)
        # The usual case: an empty node answers at the entry of a missing one. A master that is gone awaits a
        # replacement node for as long as it has its slots, because an earlier one may have been lost too.
        missing = [row for row in self.missing(rows) if row.slots or row.node_id not in self.gone]
        replacements = {
            row.node_id: empty[row.entry]
            for row in missing
            if row.entry in empty and (is_sure or self._now_ms - self.answers[row.entry].since_ms >= PATIENCE_MS)
        }
        if not is_sure:
            return replacements
        # In a list of addresses, the entries change hands when the addresses do. A known node then answers at the entry
        # of a missing one. Each node sorts both sides, so all of them form the same pairs.
        taken = {entry for row in rows for entry in self.entries_of(row.node_id)}
        displaced = sorted(row.node_id for row in missing if row.entry in taken and row.node_id not in self.gone)
        spare = [node_id for node_id in empty.values() if node_id not in replacements.values()]
        return replacements | dict(zip(displaced, spare, strict=False))
