"""The account of a slot migration: whether the targets still have the keys that they have received.

A migration survives the restart of its target, so a restart alone means no loss. But a target that restarts after the
source has deleted its keys keeps only what it has saved. The keys of such a target are therefore counted.
"""

from __future__ import annotations

import contextlib
from collections import Counter, defaultdict
from collections.abc import Mapping

from cluster.admin.cli_context import Context
from cluster.admin.connection import read_info
from cluster.admin.errors import ConnectionLost, NodeError
from cluster.admin.nodes.copy_checks import Account, Survey, survey
from cluster.admin.nodes.memory import may_evict_for
from cluster.admin.nodes.view import ClusterNode
from cluster.admin.slots.atomic_migration import Shard
from cluster.admin.slots.slot_costs import keys_by_slot


class ArrivedKeys:
    """For each target, its account, and the number of keys that each of its new slots had at the source."""

    def __init__(self, context: Context, *, may_evict: bool) -> None:
        self._context = context
        self._may_evict = may_evict
        self._accounts: dict[Shard, Account] = defaultdict(lambda: Account(is_target=True))
        self._counts: dict[Shard, Counter[int]] = defaultdict(Counter)
        self._caches: set[Shard] = set()

    def expect(self, source: Shard, target: Shard, counts: Mapping[int, int]) -> None:
        """Note the state of a target before slots with these numbers of keys move to it."""
        with contextlib.suppress(NodeError):  # The migration itself reports that.
            info = self._review(target).info
            if self._may_evict or may_evict_for(info, read_info(source.master.link, "memory")):
                self._caches.add(target)
            self._counts[target].update(counts)

    def settle(self) -> None:
        """Report the keys that the targets have lost as left out."""
        for target, counts in self._counts.items():
            try:
                problem = self._loss(target, counts)
            except NodeError as error:
                cause = " ".join(str(error).split())
                problem = f"It is unknown whether {target.master.address} has kept them. {cause}" if +counts else ""
            if problem:
                self._context.console.left_out("key", "*", problem)
        self._accounts.clear()
        self._counts.clear()

    def _loss(self, target: Shard, counts: Counter[int]) -> str:
        self._review(target)
        account, master = self._accounts[target], target.master
        if account.evicted_keys and target not in self._caches:
            return f"{master.address} has evicted {account.evicted_keys} keys meanwhile"
        if account.doubts and (kept := sum(keys_by_slot(master, +counts).values())) < counts.total():
            return f"{account.doubts[0]}: the moved slots had {counts.total()} keys, and have {kept}."
        return ""

    def _review(self, target: Shard) -> Survey:
        node = target.master
        self._accounts[target].review(node.node_id, now := self._survey(node))
        return now

    def _survey(self, node: ClusterNode) -> Survey:
        try:
            return survey(node.link)
        except ConnectionLost:
            node.link = self._context.connect(node.address, node.node_id)
            return survey(node.link)
