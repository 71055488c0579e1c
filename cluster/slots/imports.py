"""The target's state machine in an atomic slot migration.

The target applies the source's commands, and hides the keys from clients. Once every replica that could succeed it has
the keys and the ledger entry COMPLETE, it asks for the *grant*, the source's permission to claim the slots. It then
claims them, and answers DONE when those replicas know of the claim. DONE lets the source delete its keys, so a master
that persists only through save points first writes a snapshot.

Before its claim, the target may abort at any time, because the source still has the keys. It answers UNKNOWN, which
lets the source take the slots back, only when no successor could still claim them.

Before the grant is requested, a slow replica aborts the attempt. Later the target proceeds without that replica: after
a node timeout if clients are waiting, and after ``repl-timeout`` if it already serves them. A durable shard always
waits for its majority. The wait for the target's own disk is unbounded too, because the source may hold the only
persistent copy.

If B has claimed the slots and then lost its data, it denies the migration only while the slots are empty. Once it has
accepted writes it keeps them, as Redis would, and tells the source to save the former keys before it deletes them.

If target B fails and its promoted replica B1 finds the entry COMPLETE, B1 is *in doubt*, as in two-phase commit: it
cannot know whether the slots were granted. It waits for the source's RESUME, or infers the outcome from the bus
(grant_inference.py).

Times are monotonic milliseconds.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Final

from cluster.slots import migration_effects as wire
from cluster.slots.grant_inference import GrantInference
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import Job, MigrationContext
from cluster.slots.migration_effects import Link

FRESH_MS: Final = 250
"""A grant that arrives this soon after the request is used at once, because no automatic failover is that fast."""
_NEW_MASTER: Final = "The target's master has changed or restarted"


class State(enum.Enum):
    """The states of an import. The first word of a value is the state in CLUSTER GETSLOTMIGRATIONS."""

    # In the ledger: Phase.IMPORTING
    RECEIVING = "receiving-snapshot"
    CATCHING_UP = "waiting-for-replicas"
    WAITING_FOR_PAUSED = "waiting-for-paused"
    # Phase.COMPLETE
    RECORDING_KEYS = "waiting-for-replicas (complete)"
    REQUESTED = "failover-requested"
    IN_DOUBT = "failover-requested (in doubt)"
    CLAIMED = "failover-granted"
    # Phase.SUCCESS
    CONFIRMING = "success"
    # Phase.DISCARDED
    DELETING = "cleaning-up"
    # Phase.FAILED
    DENYING = "failed"


_LINKED: Final = (State.RECEIVING, State.CATCHING_UP, State.WAITING_FOR_PAUSED, State.RECORDING_KEYS, State.REQUESTED)
"""The states that need the link on which the migration began."""


class Import(Job):
    """The migration of some slots from another shard."""

    def __init__(self, ctx: MigrationContext, entry: Entry, link: Link | None = None) -> None:
        """Begin a migration with its link, or resume one from the ledger."""
        super().__init__(ctx, entry)
        self.state = State.RECEIVING
        self.has_only_new_keys = False
        """True if the shard has no trace of this migration, so that clients have written any key of its slots."""
        self._is_granted = self._has_probed = False
        self._inference = GrantInference(ctx, entry)
        self._check_save: Callable[[], bool] | None = None
        self._source_needs_done = bool(entry.peer.node_id) if link is None else link.is_hashslot
        if link is not None:
            self.link, link.takes_data = link, True
            self._record(entry)
            self._log("begins.")
        elif entry.phase is Phase.IMPORTING and not entry.peer.node_id and not entry.slots & ~ctx.owners.mine():
            # A Valkey master has claimed the slots before its FINISH arrived. Its source has deleted the keys.
            self._record(entry._replace(phase=Phase.SUCCESS))
            self.state = State.CONFIRMING
        elif entry.phase in (Phase.IMPORTING, Phase.DISCARDED) and entry.slots & ctx.owners.mine():
            self._spare_own_slots(_NEW_MASTER)
        elif entry.phase is Phase.IMPORTING:
            self._discard(_NEW_MASTER)
        else:
            self.state = _STATE_OF_PHASE.get(entry.phase, State.DENYING)

    def _spare_own_slots(self, cause: str) -> None:
        """End an import, but keep the keys of the slots that this shard already owns, which may be the only copy.

        The entry is from an old snapshot, or a master that does not know the ledger has led the shard meanwhile. A
        source that still has the keys sends RESUME, and then gets the slots back.
        """
        if others := self.entry.slots & ~self._ctx.owners.mine():
            self.entry = self.entry._replace(slots=others)
            self._discard(cause)
        else:
            self._record(self.entry._replace(phase=Phase.FAILED, message=cause))
            self._log("has ended. This shard has the slots, but may lack some of their keys.", is_warning=True)
            self.state = State.DENYING

    @property
    def has_claimed(self) -> bool:
        """True from the claim until the job ends, which waits for the files."""
        return self.state in (State.CLAIMED, State.CONFIRMING)

    def resume(self, link: Link) -> None:
        """Take a link on which the source has sent RESUME."""
        self.close_link()
        self.link, self._is_granted, self._has_probed = link, True, False
        if self.state is State.REQUESTED:
            self._enter(State.IN_DOUBT)
        elif self.state in _LINKED:
            self.failure = "The source has lost its link"
        elif self.state in (State.CONFIRMING, State.DENYING):
            self._entered()  # The answer must be later than the question: this master may have been replaced.

    def lose_keys(self) -> None:
        """Note that the keys are gone, so that the source gets no DONE for them."""
        cause = "Another master has taken the slots"
        self.close_link()
        if self.entry.phase is Phase.COMPLETE:
            self._discard(cause)
        else:
            self._record(self.entry._replace(phase=Phase.FAILED, message=cause))
            self._enter(State.DENYING)

    def advance(self) -> None:
        """Take the next step, if it is due."""
        if self.state in _LINKED:
            if self._handle_interruption():
                return
        elif self._loss_of_link():
            self.close_link()
        _STEPS[self.state](self)
        self._keep_alive()

    def _enter(self, state: State) -> None:
        self.state = state
        self._entered()

    def _patience_ms(self) -> int | None:
        timeout_ms = self._ctx.settings.cluster_node_timeout
        if self.state in (State.CLAIMED, State.CONFIRMING):
            return max(self._ctx.silence_ms, timeout_ms)
        return None if self.state in _LINKED else timeout_ms

    # -- before the claim -------------------------------------------------------------------------------

    def _handle_interruption(self) -> bool:
        """Abort the import, or enter IN_DOUBT, if it cannot continue on its link. Return whether that happened."""
        link = self.link
        assert link is not None
        if failure := self.failure or link.failure:
            self._discard(failure)
        elif self.state is State.REQUESTED and self._has_heard(wire.FAILOVER_GRANTED):
            return False
        elif self.entry.slots & self._ctx.owners.mine():
            self._discard("Slots were unexpectedly assigned to myself during import")
        elif loss := self._loss_of_link():
            self.close_link()
            if self.state is State.REQUESTED and link.is_hashslot:
                self._enter(State.IN_DOUBT)
            else:
                self._discard(loss)
        else:
            return False
        return True

    def _discard(self, cause: str) -> None:
        if not self._is_granted:
            self.close_link(cause)
        self._record(self.entry._replace(phase=Phase.DISCARDED, message=cause))
        self._log(f"has ended, and its keys are dropped. {cause}.", is_warning=True)
        self._enter(State.DELETING)

    def _receiving(self) -> None:
        if self._has_heard(wire.SNAPSHOT_EOF):
            self._enter(State.CATCHING_UP)
            self._catching_up()

    def _catching_up(self) -> None:
        """Let the replicas and the disk catch up before the source pauses its writes."""
        if self._is_stored() and self._ctx.data.has_saved_owners():
            self._send(wire.REQUEST_PAUSE)
            self._enter(State.WAITING_FOR_PAUSED)
        elif self._age_ms() > self._ctx.silence_ms:
            self._discard("A replica of the target does not acknowledge the keys, or its disk is failing")

    def _waiting_for_paused(self) -> None:
        assert self.link is not None
        if self._has_heard(wire.PAUSED):
            self.link.takes_data = False
            self._record(self.entry._replace(phase=Phase.COMPLETE))
            self._enter(State.RECORDING_KEYS)

    def _recording_keys(self) -> None:
        if self._is_stored():  # nodes.conf has the claim at once, and must not have it without the keys.
            self._send(wire.REQUEST_FAILOVER)
            self._enter(State.REQUESTED)

    def _requested(self) -> None:
        if not self._has_heard(wire.FAILOVER_GRANTED):
            return
        if self._age_ms() <= FRESH_MS:
            self._claim()
        else:
            self._is_granted = True
            self._enter(State.IN_DOUBT)

    def _in_doubt(self) -> None:
        if self._inference.refresh():
            self._entered()
        if not self.entry.slots & ~self._ctx.owners.mine():
            self._enter(State.CLAIMED)
        elif self.failure:
            self._spare_own_slots(self.failure)
        elif self._is_granted or self._inference.has_former_master_taken():
            self._claim_late()
        elif self._inference.is_source_down() or self._inference.may_orphans_have_owner():
            self._entered()
        elif self._inference.has_source_kept(self._age_ms()):
            if orphans := self._inference.orphans():
                self._ctx.owners.take(orphans, self.entry.peer)
            self._spare_own_slots("The source has kept the slots")
        elif self._inference.has_source_given(self._age_ms()):
            self._claim()

    def _claim_late(self) -> None:
        """Claim the slots once the replicas acknowledge a new entry, which shows that this node is still their master.

        If it had been replaced, its new epoch would take the shard's slots from its successor.
        """
        if not self._has_probed:
            self._has_probed = True
            self._record(self.entry)
            self._entered()
        elif self._is_safe():
            self._claim()

    def _claim(self) -> None:
        if self._ctx.debug.prevents_claim:
            return
        self._ctx.owners.take(self.entry.slots, self.entry.peer)
        self._enter(State.CLAIMED)

    # -- the outcome ------------------------------------------------------------------------------------

    def _claimed(self) -> None:
        if self.entry.slots & ~self._ctx.owners.mine():
            self._enter(State.IN_DOUBT)
            self._is_granted = False
            self.close_link()  # The source asks again, if it still wants to give the slots.
        elif self._is_safe() and self._ctx.data.has_saved_owners():  # After SUCCESS, no restart repeats the claim.
            self._record(self.entry._replace(phase=Phase.SUCCESS))
            self._log("has ended. This shard has the slots.")
            self._enter(State.CONFIRMING)

    def _confirming(self) -> None:
        if self._source_needs_done if self.link is None else self.link.is_hashslot:
            self._check_save = self._check_save or self._ctx.data.ask_for_save()
            # Also without a link, the job stays until the save, because nodes.conf repeats its claim only that long.
            if not ((self.link is None or self._is_stored()) and self._check_save()):
                return
            self._send(*((wire.DONE, wire.KEYS_LOST) if self.has_only_new_keys else (wire.DONE,)))
        elif self.link is not None and self._age_ms() < self._ctx.settings.cluster_node_timeout:
            return  # Valkey takes a link that ends before the claim arrives for a failure. It closes the link itself.
        self._end()

    def _deleting(self) -> None:
        if not self.entry.slots & ~self._ctx.deleted:
            self._record(self.entry._replace(phase=Phase.FAILED))
            self._enter(State.DENYING)

    def _denying(self) -> None:
        ctx, entry = self._ctx, self.entry
        if self.link is not None:
            if mine := entry.slots & ctx.owners.mine():  # A successor can have the slots without the keys.
                has_keys = ctx.data.size_of(mine).keys
                if has_keys and self.has_only_new_keys:
                    self._log("has ended. This shard keeps the slots, but has lost their former keys.", is_warning=True)
                    self._enter(State.CONFIRMING)
                    return
                if has_keys:
                    self._record(entry._replace(phase=Phase.DISCARDED))
                    self._enter(State.DELETING)
                    return
                ctx.owners.give(mine, entry.peer)
                self._entered()
            if not self._is_safe():
                return
            self._send(wire.UNKNOWN)
        self._end()

    def _end(self) -> None:
        self.close_link()
        self.is_over = True


_STATE_OF_PHASE: Final = {
    Phase.COMPLETE: State.IN_DOUBT,
    Phase.DISCARDED: State.DELETING,
    Phase.SUCCESS: State.CONFIRMING,
}
_STEPS: Final[dict[State, Callable[[Import], None]]] = {
    State.RECEIVING: Import._receiving,
    State.CATCHING_UP: Import._catching_up,
    State.WAITING_FOR_PAUSED: Import._waiting_for_paused,
    State.RECORDING_KEYS: Import._recording_keys,
    State.REQUESTED: Import._requested,
    State.IN_DOUBT: Import._in_doubt,
    State.CLAIMED: Import._claimed,
    State.CONFIRMING: Import._confirming,
    State.DELETING: Import._deleting,
    State.DENYING: Import._denying,
}
