"""Checks that a takeover in a durable shard, which waives the durability guarantee, loses no write needlessly.

The *initiator* is the node that has received CLUSTER FAILOVER TAKEOVER. It must not take over alone while it can reach
both a master and a majority, or while it can reach a member with a committed write that it lacks. Afterwards, no node
may join another master on its own if that loses a committed write.
"""

from __future__ import annotations

import re
from typing import Final, NamedTuple

from cluster.extensions.durability.records import ShardConfig
from cluster.simulation.checkers.rule import Rule
from cluster.simulation.machines.node import Node

TIMELY_DELAY_MS: Final = 100
"""With smaller delays, each member that runs can answer the initiator's inquiry in time."""
TAKES_OVER_ALONE: Final = "Durable shard: taking over without a majority"
_JOINS: Final = re.compile(r"node (\w+) (?:has taken over, and has all my data|is alive, so I undo)")


class Member(NamedTuple):
    """A member's state before the current event-loop iteration. When it logs a takeover, its own state has changed."""

    shard_config: ShardConfig
    has_data: bool
    is_fenced: bool


class Takeovers(Rule):
    """Tracks which members each initiator can reach, and checks each takeover and join that a node logs."""

    def _init_state(self) -> None:
        self._members: dict[Node, Member] = {}
        self._reached: dict[Node, list[Node]] = {}
        """For each node with a takeover request: the members that it has reached all the time since the request."""

    def after_iteration(self, node: Node) -> None:
        if node.is_durable:
            self._members[node] = Member(
                node.shard.shard_config, node.shard.has_data, node.shard.fence_reason is not None
            )
        if node.is_durable and node.state.manual.accepts_loss:
            self._reached[node] = self._still_reached(node)
        else:
            self._reached.pop(node, None)

    def _still_reached(self, initiator: Node) -> list[Node]:
        return [other for other in self._reached.get(initiator, self.world.nodes) if self._can_answer(other, initiator)]

    def _can_answer(self, member: Node, initiator: Node) -> bool:
        if member is initiator or not (member.is_ready and member.is_awake and member.is_durable):
            return False
        shard_config, network, bus = self._members[initiator].shard_config, self.world.network, self.world.bus
        is_member = (
            member.node_id in shard_config.members and member.shard.shard_config.shard_id == shard_config.shard_id
        )
        know_each_other = member.node_id in initiator.state.nodes and initiator.node_id in member.state.nodes
        delay_ms = max(network.delay_ms[1], bus.uneven_ms, member.disk.sync_ms, *bus.late_ms.values())
        is_timely = delay_ms < TIMELY_DELAY_MS and not network.lost_percent
        return is_member and know_each_other and is_timely and network.is_reachable(member, initiator)

    def on_log(self, node: Node, text: str) -> None:
        if node not in self._members:
            return
        if text.startswith(TAKES_OVER_ALONE):
            self._check_initiator(node, self._still_reached(node))
        elif (found := _JOINS.search(text)) and self._members[node].has_data:
            for master in self.world.nodes:
                if master.leads and master.node_id == found[1]:
                    self._check_loss(node, master, f"{node} joins {master} without an operator's command")

    def _check_initiator(self, initiator: Node, reached: list[Node]) -> None:
        before = self._members[initiator]
        has_majority = len(reached) + 1 >= before.shard_config.quorum
        if has_majority and any(member.leads for member in reached) and not before.is_fenced:
            self.world.fail(f"{initiator} takes over alone although it reaches a master and a majority")
        for member in reached:
            if member.shard.has_data:
                self._check_loss(member, initiator, f"{initiator} takes over although it reaches {member}")

    def _check_loss(self, holder: Node, successor: Node, event: str) -> None:
        """Fail if ``holder`` has a write that was committed before the takeover, and the new master lacks it."""
        replies = self.world.checker.replies
        for item in replies.items_of_shard(holder):
            value = item.value_on(successor)
            is_behind_holder = value not in item.since(item.value_on(holder))
            lacks_committed_write = value not in item.since(item.history[replies.committed_version(item)])
            if is_behind_holder and lacks_committed_write:
                self.world.fail(f"{event}, and a committed write of {item} is lost")
