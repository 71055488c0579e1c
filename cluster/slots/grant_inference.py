"""Infers from slot claims on the bus whether the source of an interrupted migration has handed over the slots.

A target that has all keys but has lost its link cannot know whether the source granted it the slots. A Hashslot source
normally reconnects and settles this with RESUME. But Valkey never sends RESUME, and a non-durable shard can lose its
record of the migration (ledger.py), so the target also watches whether another master still claims the slots.
"""

from __future__ import annotations

from typing import Final

from cluster.slots.ledger import Entry
from cluster.slots.migration_context import MigrationContext

UNCLAIMED_MS: Final = 500
"""The time for which no master may claim the slots of a Valkey source, before they count as granted."""


class GrantInference:
    """The claims on the bus to the slots of one import. ``age_ms`` is the time for which they have not changed."""

    def __init__(self, ctx: MigrationContext, entry: Entry) -> None:
        self._ctx, self._slots, self._peer = ctx, entry.slots, entry.peer
        self._is_claimed = True
        self._orphans = 0

    def refresh(self) -> bool:
        """Note whether another master claims any of the slots, and which none claims. Return True after a change."""
        before = self._is_claimed, self._orphans
        self._is_claimed = bool(self._ctx.owners.claimed(self._slots))
        may_have_orphans = self._is_claimed and not self._is_source_durable()
        self._orphans = self._ctx.owners.unclaimed(self._slots) if may_have_orphans else 0
        return (self._is_claimed, self._orphans) != before

    def has_former_master_taken(self) -> bool:
        """Return whether this shard's former master claimed the slots, because a forced failover raced with the grant.

        That master becomes a replica only once it has no slots.
        """
        ctx = self._ctx
        return not ctx.replica_acks.rules().commits_slots and ctx.owners.is_claimed_by_former_master(self._slots)

    def is_source_down(self) -> bool:
        """Return whether the source's shard has no working master, so that its claims prove nothing."""
        source = self._ctx.owners.master_of(self._peer)
        return source is not None and not source.is_working

    def has_source_kept(self, age_ms: int) -> bool:
        return self._is_claimed and age_ms > self._ctx.doubt_ms

    def orphans(self) -> int:
        """Return the slots that no node claims, although another master claims the rest of the import.

        Suppose that replica B1 saves during an import, and that its master B finishes it and passes one slot on. If B1
        takes over with that snapshot, the claim to this one slot must not cost the only keys of all the others.
        """
        return self._orphans

    def may_orphans_have_owner(self) -> bool:
        """Return whether a master that this node does not hear may have received the slots that seem unclaimed.

        Suppose that source A keeps the slots, and later moves one to C. If this node took that slot before it has heard
        C's claim, its new epoch would replace C's keys with those of the abandoned import.
        """
        return bool(self._orphans) and self._ctx.owners.is_any_other_master_silent()

    def _is_source_durable(self) -> bool:
        source = self._ctx.owners.master_of(self._peer)
        return source is not None and source.rules.is_durable

    def has_source_given(self, age_ms: int) -> bool:
        """Return whether the slots have been without a claim for long enough. A durable source always sends RESUME."""
        source = self._ctx.owners.master_of(self._peer)
        if self._is_claimed or self._is_source_durable():
            return False
        return age_ms > (self._ctx.doubt_ms if source is not None and source.is_hashslot else UNCLAIMED_MS)
