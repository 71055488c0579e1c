"""Lists the only events after which a master may lack an acknowledged write, such as an asynchronous failover.

Each of these loss windows specifies the state that must survive. None covers a write that a durable shard has
committed, except after a takeover or the loss of a majority's files (replies.py). A key that survives only in a safety
snapshot counts as lost.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.simulation.machines.node import Node

if TYPE_CHECKING:
    from cluster.simulation.checkers.invariant_checker import InvariantChecker


class Succession(NamedTuple):
    """A node that becomes the master in place of another one of its shard."""

    checker: InvariantChecker
    former: Node
    successor: Node

    @property
    def has_complete_data(self) -> bool:
        return self.checker.roles[self.successor].has_complete_data

    @property
    def was_agreed(self) -> bool:
        """True if the former master has given its role up: in a manual failover or a graceful shutdown."""
        roles, role = self.checker.roles, self.checker.roles[self.successor]
        is_planned = roles.is_planned(self.successor) and self.former.started_ms <= role.planned_ms
        return is_planned or role.left_by == (self.former, self.former.incarnation)


def _is_forced(change: Succession) -> bool:
    """Return whether an operator has promoted the successor.

    The choice of elected Sentinels looks the same in its log.
    """
    return change.checker.roles.is_forced(change.successor) and change.successor not in change.checker.sentinels.choices


def _is_backup(change: Succession) -> bool:
    """Return whether the successor has started with a declared restore."""
    role = change.checker.roles[change.successor]
    return role.is_declared and role.has_loaded_keys and role.synced_with is None


def _is_failover(change: Succession) -> bool:
    """Return whether a replica with the shard's data replaces a master that has failed.

    Sentinels also replace a master that runs but refuses their commands. Without a fault, that is the master's bug. In
    a cluster, failures.py checks the cause of a failover. A durable shard also elects a member that has only its files.
    """
    world = change.checker.world
    has_cause = not world.sentinels or world.now_ms - change.checker.reach.last_fault_ms <= world.patience_ms
    return has_cause and (change.has_complete_data or change.successor.is_durable) and not change.was_agreed


def _is_lost_disk(change: Succession) -> bool:
    """Return whether a replica with the shard's data replaces a member that has returned as an empty node."""
    former = change.former
    is_replacement = former.settings.cluster_members and former in change.checker.owners.restored
    return bool(is_replacement) and not former.key_count and change.has_complete_data


def _is_lost_cache(change: Succession) -> bool:
    """Return whether the successor has no persistence, and reaches no fully synced node of its shard with keys."""
    world, successor = change.checker.world, change.successor
    others = [node for node in world.shard_of(successor) if node.is_ready and node.is_awake and node is not successor]
    reached = [node for node in others if world.network.is_reachable(successor, node)]
    return successor.saves_nothing and not any(
        node.key_count and world.checker.roles[node].has_complete_data for node in reached
    )


AT_SUCCESSION: Final[dict[str, Callable[[Succession], bool]]] = {
    # An operator has promoted a replica without asking its master, perhaps through a Sentinel.
    "forced": _is_forced,
    # A node has started with a declared restore.
    "backup": _is_backup,
    # The master has failed, and its last writes have not reached the successor.
    "failover": _is_failover,
    # A master of ``cluster-members`` has lost its disk, and its last writes have not reached the successor.
    "lost disk": _is_lost_disk,
    # Every node of a shard without persistence has lost its data.
    "lost cache": _is_lost_cache,
    # The Sentinels have waited for ``failover-timeout``, and promote a replica without data.
    "last resort": lambda change: change.checker.sentinels.choices.get(change.successor) == "last resort",
}
"""The loss windows of a new master, of which the first match applies.

Everything that the new master has had since it last loaded a data set or changed its shard must survive.
"""

AT_START: Final[dict[str, Callable[[InvariantChecker, Node], bool]]] = {
    # An operator has replaced, deleted or truncated its files.
    "other files": lambda checker, node: checker.files[node].is_edited,
    # It has no append-only file, and has ended without a snapshot.
    "unsaved": lambda checker, node: not checker.files[node].is_whole and not node.settings.appendonly,
    # The last writes have not reached its append-only file, or were not synced at a power cut.
    "unsynced": lambda checker, node: not checker.files[node].is_whole,
}
"""The loss windows of a restarted master. Everything that it has loaded, as checked by files.py, must survive."""


def window_of_succession(change: Succession) -> str | None:
    """Return the loss window that a new master opens, or None if it must have every write."""
    return next((name for name, applies in AT_SUCCESSION.items() if applies(change)), None)


def _is_taken_back(checker: InvariantChecker, slot: int, target: Node, source: Node) -> bool:
    """Return whether the source of a move has only files from before it, and the target has lost all its items.

    A power cut can take the release from the source's nodes.conf. The source then asks the target about its grant.
    """
    has_lost_all = target in checker.owners.started_in_window and all(
        item.value_on(target) is None for item in checker.world.clients.items if item.slot == slot
    )
    return has_lost_all and bool(checker.migrations.older_than_grant.get(source, 0) >> slot & 1)


def window_of_migration(checker: InvariantChecker, slot: int, former: Node, successor: Node) -> str | None:
    """Return the loss window of a slot that passes to another shard, or None. The new owner's data must survive."""
    if (grant := checker.migrations.grants.get(slot)) is not None and grant.is_interrupted:
        return "shaken move"  # A master has failed while both shards had the keys, and either copy can win.
    if _is_taken_back(checker, slot, former, successor):
        return "taken back"
    # An operator has given both shards files from before the move.
    are_restored = (checker.owners.restored.intersection(checker.world.shard_of(node)) for node in (former, successor))
    return "other files" if all(are_restored) else None


def window_of_start(checker: InvariantChecker, node: Node) -> str | None:
    """Return the loss window that a master's restart opens, or None if it must have every write."""
    return next((name for name, applies in AT_START.items() if applies(checker, node)), None)
