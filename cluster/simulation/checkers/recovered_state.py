"""Checks the log integrity that a durable shard's member claims after a restart, on which elections rely.

A member that considers its log intact must have everything that it has acknowledged. It must detect a truncated file,
although it cannot detect older files that an operator has restored. A restart never raises the claimed integrity.
"""

from __future__ import annotations

from collections import defaultdict

import attrs

from cluster.extensions.durability.records import LogIntegrity
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node


@attrs.define
class Member:
    """The state of one member when it was last inspected."""

    integrity: LogIntegrity = LogIntegrity.INTACT
    index: int = 0
    promised_until_ms: int = 0
    """Each acknowledgement extends the member's promise to vote for no other master."""
    acknowledged_index: int = 0
    """The index of the last state in its history that is known to precede an acknowledgement."""


class RecoveredState(Rule):
    def _init_state(self) -> None:
        self._members: dict[Node, Member] = defaultdict(Member)

    def after_iteration(self, node: Node) -> None:
        if node.is_durable and node.shard.has_data and not node.is_loading:
            member, shard = self._members[node], node.shard
            if shard.promised_until_ms > member.promised_until_ms:
                member.acknowledged_index = member.index
            member.integrity, member.promised_until_ms = shard.integrity, shard.promised_until_ms
            member.index = self.world.checker.files[node].last_index

    def started(self, node: Node) -> None:
        member, state_history = self._members[node], self.world.checker.files[node]
        if not node.is_durable or (state_history.is_edited and not node.server.aof.was_truncated):
            del self._members[node]
            return
        member.promised_until_ms = node.shard.promised_until_ms
        if node.shard.has_data and node.shard.integrity > member.integrity:
            self.world.fail(f"{node} trusts its data more than before its restart")
        if node.shard.has_data and node.shard.integrity is LogIntegrity.INTACT:
            if state_history.find_loaded(range(member.acknowledged_index, state_history.last_index)) is None:
                self.world.fail(f"{node} trusts a file that lacks writes which it has acknowledged")
