"""Rolls back a ``hand-over`` whose new nodes cannot sync. They would request full syncs, and so forks, endlessly."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final

from cluster.admin.cli_context import Context
from cluster.admin.connection import call
from cluster.admin.errors import AdminError, Refused
from cluster.admin.membership.forget import forget
from cluster.admin.nodes import durable_shards
from cluster.admin.nodes.node_table import NodeRow
from cluster.admin.nodes.view import ClusterNode, read_myself, read_nodes

_ROUNDS: Final = 3
_POLL_MS: Final = 100
_HANDSHAKE_TIMEOUT_MS: Final = 20_000
"""A node gives a handshake up after its node timeout, which is 15 seconds by default."""
_STAYS: Final = "*** {} stays in the cluster, because its shard may depend on it."


def withdraw(context: Context, leaving: Sequence[ClusterNode], staying: Sequence[ClusterNode]) -> bool:
    """Make new nodes empty again, and let the others forget them. Return whether all of them are gone.

    They get new ids: the cluster ignores a forgotten id for a minute, which would delay the next attempt.
    """
    needed_ids = _needed_ids([*staying, *leaving])
    needed = [node for node in leaving if node.node_id in needed_ids]
    for node in needed:
        context.console.complain(_STAYS.format(node.address))
    leaving, staying = [node for node in leaving if node not in needed], [*staying, *needed]
    if not leaving:
        return False
    context.console.info(f">>> Removing {', '.join(str(node.address) for node in leaving)} from the cluster again")
    undo = _Undo(context, staying)
    masters = []
    for node in staying:
        with undo.noting_failure():
            masters += [node] if read_myself(node.link).slots else []
    for node in leaving:
        with undo.noting_failure():
            undo.require_unneeded(node)  # Removing the previous node may have taken seconds.
            durable_shards.remove_member(context, masters, node.node_id)
            undo.remove(node)
    for text in undo.complaints:
        context.console.error(text)
    return not (undo.complaints or needed)


def _needed_ids(nodes: Sequence[ClusterNode]) -> set[str]:
    """Return the nodes that have slots in any table, or may soon be elected because their master does not answer.

    Suppose that master A fails just after the new node B has synced. A reset of B could erase the only remaining data,
    and once B is elected, the nodes that forget it have no master for its slots.
    """
    tables = {}
    for other in nodes:
        with contextlib.suppress(AdminError):
            tables[other.node_id] = read_nodes(other.link)
    rows = [row for table in tables.values() for row in table]
    return {row.node_id for row in rows if row.slot_ranges or (row.master_id and row.master_id not in tables)}


class _Undo:
    """The remaining nodes, and the errors so far. An error on one node does not stop the rollback on the others."""

    def __init__(self, context: Context, staying: Sequence[ClusterNode]) -> None:
        self._context = context
        self._staying = list(staying)
        self._removed_ids: list[str] = []
        self.complaints: dict[str, None] = {}

    @contextlib.contextmanager
    def noting_failure(self) -> Iterator[None]:
        try:
            yield
        except AdminError as error:
            self.complaints[str(error)] = None

    def require_unneeded(self, node: ClusterNode) -> None:
        """Raise Refused if a node has to stay after all. Like the others, it then forgets the removed nodes."""
        if node.node_id in _needed_ids([node, *self._staying]):
            self._staying.append(node)
            with self.noting_failure():
                for node_id in self._removed_ids:
                    forget(node, node_id)
            raise Refused(_STAYS.format(node.address))

    def remove(self, node: ClusterNode) -> None:
        """Reset a node, until no other node knows it by any of its ids. Raises AdminError.

        A handshake that ends after the reset brings the new id into the cluster. Gossip can bring an old id back to a
        node that had nothing to forget.
        """
        ids = [node.node_id]
        for _ in range(_ROUNDS):
            try:
                call(node.link, "CLUSTER", "RESET", "HARD")
            except AdminError as error:
                self.require_unneeded(node)  # It may have been elected just now.
                self.complaints[str(error)] = None
            self._removed_ids.append(ids[-1])
            for other in self._staying:
                with self.noting_failure():
                    for node_id in ids:
                        forget(other, node_id)
            ids.append(read_myself(node.link).node_id)
            if not self._context.wait_until(lambda: not self._has_handshake(node), _HANDSHAKE_TIMEOUT_MS, _POLL_MS):
                break
            if not any(row.node_id in ids for row in self._rows()):
                return
        raise Refused(f"[ERR] Some nodes may still know {node.address}.")

    def _has_handshake(self, node: ClusterNode) -> bool:
        """Return whether a handshake may lead to a node. The others can know its host by another name."""
        return any(
            row.is_in_handshake and (row.port == node.address.port or row.bus_port == node.bus_port)
            for row in self._rows()
        )

    def _rows(self) -> list[NodeRow]:
        rows = []
        for other in self._staying:
            with self.noting_failure():
                rows += read_nodes(other.link)
        return rows
