"""The windows of loss: the only events after which a master may lack an acknowledged write.

Each window names the state that must remain. It never reaches a write that a durable shard has committed, unless a
takeover or the loss of a majority's files has ended that promise (replies.py). A file in which a node has kept erased
keys counts for nothing.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.simulation.swarm.machines.node import Node

if TYPE_CHECKING:
    from cluster.simulation.swarm.judge.judge import Judge


class Succession(NamedTuple):
    """A node that becomes the master in place of another one of its shard."""

    judge: Judge
    former: Node
    heir: Node

    @property
    def has_complete_data(self) -> bool:
        return self.judge.roles[self.heir].has_complete_data

    @property
    def was_agreed(self) -> bool:
        """True if the former master has handed its stream over: in a planned failover, or in an orderly stop."""
        roles, role = self.judge.roles, self.judge.roles[self.heir]
        is_planned = roles.is_planned(self.heir) and self.former.started_ms <= role.planned_ms
        return is_planned or role.left_by == (self.former, self.former.incarnation)


def _is_backup(change: Succession) -> bool:
    heir = change.heir
    is_lent = heir.started_ms - heir.ended_ms <= 2 * heir.settings.cluster_node_timeout
    return change.judge.files[heir].is_edited and is_lent and heir.key_count > 0


def _is_lost_cache(change: Succession) -> bool:
    world, heir = change.judge.world, change.heir
    others = [node for node in world.shard_of(heir) if node.is_ready and node.is_awake and node is not heir]
    reached = [node for node in others if world.network.is_reachable(heir, node)]
    return heir.saves_nothing and not any(
        node.key_count and world.judge.roles[node].has_complete_data for node in reached
    )


AT_SUCCESSION: Final[dict[str, Callable[[Succession], bool]]] = {
    # An operator or a Sentinel has promoted a replica without asking its master.
    "forced": lambda change: change.judge.roles.is_forced(change.heir),
    # A master that has lent its role returns in time with other files, which an operator has restored.
    "backup": _is_backup,
    # The master has failed, and its last writes have not reached the successor.
    "failover": lambda change: change.has_complete_data and not change.was_agreed,
    # The master has started without its last writes, and yields to a replica.
    "yield": lambda change: change.has_complete_data and not change.judge.files[change.former].is_whole,
    # A cache has lost all its copies.
    "lost cache": _is_lost_cache,
}
"""The windows of a new master. All must remain that it has had since it last loaded a data set."""

AT_START: Final[dict[str, Callable[[Judge, Node], bool]]] = {
    # An operator has replaced, deleted or cut off its files.
    "other files": lambda judge, node: judge.files[node].is_edited,
    # It has no append-only file, and has ended without a snapshot.
    "unsaved": lambda judge, node: not judge.files[node].is_whole and not node.settings.appendonly,
    # The last writes have not reached its append-only file, or were not synced at a power cut.
    "unsynced": lambda judge, node: not judge.files[node].is_whole,
}
"""The windows of a master that starts again. All must remain that it has loaded, which files.py has checked."""


def window_of_succession(change: Succession) -> str | None:
    """Return the window that a new master opens, or None if it must have every write."""
    return next((name for name, applies in AT_SUCCESSION.items() if applies(change)), None)


def window_of_move(judge: Judge, slot: int, former: Node, heir: Node) -> str | None:
    """Return the window of a slot that passes to another shard, or None. All must remain that ``heir`` has."""
    if (grant := judge.moves.grants.get(slot)) is not None and grant.is_shaken:
        return "shaken move"  # A master has failed while both shards had the keys, and either copy can win.
    # An operator has given both masters files from before the move.
    return "other files" if judge.files[former].is_edited and judge.files[heir].is_edited else None


def window_of_start(judge: Judge, node: Node) -> str | None:
    """Return the window that the start of a master opens, or None if it must have every write."""
    return next((name for name, applies in AT_START.items() if applies(judge, node)), None)
