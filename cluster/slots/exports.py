"""The source's state machine in an atomic slot migration.

Source A sends target B a snapshot of the slots, streams later writes, and pauses those writes when B asks. A then
*grants* the slots, that is, permits B to claim them. It first records the grant in its ledger and waits until every
replica that could succeed it has the entry; otherwise a promoted A1 would serve the slots alongside B. When B's shard
answers DONE, A *releases* the slots, which deletes their keys.

After the grant, A serves the slots again only if B's shard answers UNKNOWN or leaves the cluster. Each attempt has a
unique name, so a late message cannot affect a later attempt. If A releases slots after a failure, for example because a
third master has claimed them, the new owner may lack the keys, so A first writes them to a safety snapshot.

Before the grant, a slow replica aborts the attempt. After it, clients are waiting, so A proceeds without that replica
after a node timeout. There is no time limit on waiting for B's answer, for the majority of a durable shard, or for
nodes.conf to be saved when A takes the slots back.

A Valkey target sends neither answer: its claim on the bus counts as DONE, and GRANT_MS without a claim as UNKNOWN.
Valkey also does not wait for its own replicas, so the source does that before the pause.

Times are monotonic milliseconds.
"""

from __future__ import annotations

import enum
from collections.abc import Callable
from typing import Final

from cluster.slots import migration_effects as wire
from cluster.slots.ledger import Entry, Phase
from cluster.slots.migration_context import Job, MigrationContext
from cluster.slots.migration_effects import Connect, Link, SendSnapshot
from cluster.slots.migration_errors import MigrationError
from cluster.slots.ranges import bits_to_ranges

RETRY_MS: Final = 100
CONNECT_MS: Final = 5000
PAUSE_MS: Final = 5000
"""The longest pause of writes before the grant. Then the attempt is given up."""
GRANT_MS: Final = 10_000
ATTEMPTS_MAX: Final = 10
"""The maximum number of attempts, each with a new snapshot, that one master makes for a migration."""
UNSENT_BYTES_MAX: Final = 65536
"""Writes are paused only when no more than this waits for the socket, unless a setting allows more."""
CANCELLED: Final = "Cancelled by the operator"
NOT_OWNED: Final = "Slots are no longer owned by this node"
_KEYS_LOST: Final = "The target has lost the keys, and has accepted writes to the slots since"


class State(enum.Enum):
    """The states of an export. The first word of a value is the state in CLUSTER GETSLOTMIGRATIONS."""

    # In the ledger: Phase.EXPORTING
    CONNECTING = "connecting"
    SNAPSHOTTING = "snapshotting"
    REPLICATING = "replicating"
    WAITING_TO_PAUSE = "waiting-to-pause"
    PAUSED = "failover-paused"
    # Phase.GRANTED
    RECORDING_GRANT = "failover-paused (recording)"
    GRANTED = "failover-granted"
    RESUMING = "failover-granted (resuming)"
    TAKING_BACK = "failover-granted (taking back)"
    # Phase.RELEASED
    DELETING = "cleaning-up"


_BEFORE_GRANT: Final = (
    State.CONNECTING,
    State.SNAPSHOTTING,
    State.REPLICATING,
    State.WAITING_TO_PAUSE,
    State.PAUSED,
    State.RECORDING_GRANT,
)
"""The states in which the grant has not been sent, so that the source may still abort on its own."""


class Export(Job):
    """The migration of some slots to another shard."""

    def __init__(self, ctx: MigrationContext, entry: Entry) -> None:
        """Begin a migration, or resume one from the ledger."""
        super().__init__(ctx, entry)
        self.state = State.CONNECTING
        self.copies = 0
        self.problem = ""
        """The reason why the last link has ended."""
        self._connect_ms = 0
        self._paused_ms = self._granted_ms = ctx.now_ms
        self._goes_by_claims = self._has_probed = False
        self._taken_back = 0
        if entry.name not in ctx.ledger.open:
            self._record(entry)
            self._log("begins.")
        elif entry.phase is Phase.EXPORTING:
            self._try_again("This master has resumed the migration")
        elif entry.slots & ctx.owners.mine() and ctx.owners.my_epoch() > entry.epoch:
            # The entry is from an old snapshot. Slots return only with a new epoch.
            if moved := ctx.owners.claimed(entry.slots):
                self._release(moved, "Some slots have returned to this node")
            else:
                self._fail("The slots have returned to this node")
        else:
            ctx.owners.give(entry.slots, entry.peer)  # After a power cut, nodes.conf can be older than the grant.
            self.state = State.DELETING if entry.phase is Phase.RELEASED else State.RESUMING

    @property
    def paused(self) -> int:
        """The slots whose writes must wait."""
        return self.entry.slots if self.state in (State.PAUSED, State.RECORDING_GRANT) else 0

    @property
    def closed(self) -> int:
        """The slots whose requests must wait. The target would redirect clients back until it has claimed them."""
        ctx, slots = self._ctx, self.entry.slots
        if self.state in _BEFORE_GRANT:
            return 0
        if self.state is State.DELETING or ctx.now_ms - self._granted_ms > ctx.doubt_ms:
            return slots & ctx.owners.mine()
        return slots & ~ctx.owners.claimed(slots)

    def advance(self) -> None:
        """Take the next step, if it is due."""
        if self.state in _BEFORE_GRANT and self._handle_interruption():
            return
        _STEPS[self.state](self)
        if self.link is not None and self.link.reply:
            self._keep_alive()

    def _enter(self, state: State) -> None:
        self.state, self._has_probed = state, False
        self._entered()

    def _patience_ms(self) -> int | None:
        return None if self.state in _BEFORE_GRANT else self._ctx.settings.cluster_node_timeout

    # -- before the grant -------------------------------------------------------------------------------

    def _handle_interruption(self) -> bool:
        """End the migration or the attempt if it cannot go on. Return whether that has happened."""
        ctx, link = self._ctx, self.link
        failure = self.failure or (link.failure if link is not None else "")
        if lost := self.entry.slots & ~ctx.owners.mine():
            self._end_without(lost)
        elif failure:
            self._fail(failure)
        elif self.state is State.CONNECTING:
            return False
        elif loss := self._loss_of_link():
            self._try_again(loss)
        elif self.paused and ctx.now_ms - self._paused_ms > PAUSE_MS:
            self._try_again("Writes were paused for too long, because the target or a replica is slow")
        else:
            return False
        return True

    def _end_without(self, lost: int) -> None:
        """End a migration whose source has lost slots. Delete its keys of those that another master claims."""
        ctx = self._ctx
        if (taken := ctx.owners.claimed(lost)) and ctx.data.size_of(taken).keys:
            # A replica that has missed the grant keeps the keys when it hears the claim.
            is_moved = ctx.owners.claimed(lost, self.entry.peer) == self.entry.slots
            self._release(taken, "" if is_moved else NOT_OWNED)
        else:
            self._fail(NOT_OWNED)

    def _fail(self, cause: str) -> None:
        self.close_link(cause)
        is_cancelled = cause == CANCELLED
        phase = Phase.CANCELLED if is_cancelled else Phase.FAILED
        self._record(self.entry._replace(phase=phase, message="" if is_cancelled else cause))
        self._log(f"has ended, and the slots have not moved. {cause}.", is_warning=not is_cancelled)
        self.is_over = True

    def _try_again(self, cause: str) -> None:
        if self.copies >= ATTEMPTS_MAX:
            self._fail(f"Gave up after {ATTEMPTS_MAX} attempts. {cause}")
            return
        self.close_link(cause)
        self._name_new_attempt()
        self._log(f"is being retried. {cause}.")
        self.problem, self._connect_ms = cause, self._ctx.now_ms + RETRY_MS * self.copies
        self._goes_by_claims = False
        self._enter(State.CONNECTING)

    def _name_new_attempt(self) -> None:
        attempt = f"{self.entry.name[:28]}{self._ctx.rng.getrandbits(48):012x}"
        self._record(self.entry._replace(phase=Phase.EXPORTING, attempt=attempt))

    def _connecting(self) -> None:
        ctx, link = self._ctx, self.link
        reply = self._greet(wire.ESTABLISH)
        if link is not None and self.link is None and link.sent_ms and not reply:
            self._name_new_attempt()  # The target may have accepted the name, and then refuses it for good.
        if reply == b"+OK":
            assert self.link is not None
            self.link.takes_data = True
            self._send(wire.ACK)
            ctx.effects.append(SendSnapshot(self.link))
            self.copies, self.began_ms, self.problem = self.copies + 1, ctx.now_ms, ""
            self._enter(State.SNAPSHOTTING)
        elif reply and not MigrationError.TARGET_NOT_READY.matches(reply):
            self._fail(self.problem)
        elif ctx.owners.master_of(self.entry.peer) is None:
            self._fail("The target has left the cluster")
        elif self._age_ms() > ctx.doubt_ms:
            self._fail(self.problem or "The target's shard has no working master")

    def _greet(self, word: bytes) -> bytes:
        """Connect to the target's master, and send ESTABLISH or RESUME. Return the reply, or nothing so far."""
        ctx, link, entry = self._ctx, self.link, self.entry
        if link is None:
            master = ctx.owners.master_of(entry.peer)
            if master is not None and master.is_working and ctx.now_ms >= self._connect_ms:
                self.link = Link(entry.attempt, entry.slots, master.node_id, master.is_hashslot, heard_ms=ctx.now_ms)
                self.link.is_resumed = word == wire.RESUME
                ctx.effects.append(Connect(self.link))
            return b""
        if link.reply == b"+OK":
            return link.reply
        is_late = ctx.now_ms - link.heard_ms > CONNECT_MS
        problem = link.failure or self._loss_of_link() or ("The target does not answer" if is_late else "")
        if link.reply:
            problem = f"The target refuses: {link.reply[1:300].decode('utf-8', 'replace')}"
            if MigrationError.TARGET_WANTS_LOGIN.matches(link.reply):
                problem = f"{problem.rstrip('.')}. Set masterauth at the source"
        if problem:
            self.problem, self._connect_ms = problem, ctx.now_ms + RETRY_MS
            self.close_link()
        elif link.is_connected and not link.sent_ms:
            self._send(word, *self._greeting(link))
        return link.reply

    def _greeting(self, link: Link) -> list[bytes]:
        ctx = self._ctx
        self.size = size = ctx.data.size_of(link.slots)
        words = [b"SOURCE", ctx.owners.my_id().encode(), b"NAME", link.name.encode(), b"SLOTSRANGE"]
        words += [b"%d" % slot for one in bits_to_ranges(link.slots) for slot in one]
        if link.is_hashslot:
            words += [b"KEYS", b"%d" % size.keys, b"BYTES", b"%d" % size.memory_bytes]
            words += [b"DATABASES", b"%d" % size.databases]
        return words

    def _snapshotting(self) -> None:
        assert self.link is not None
        if self.link.is_snapshot_sent:
            self._send(wire.SNAPSHOT_EOF)
            self._enter(State.REPLICATING)

    def _replicating(self) -> None:
        if self._has_heard(wire.REQUEST_PAUSE):
            self._enter(State.WAITING_TO_PAUSE)
            self._waiting_to_pause()

    def _waiting_to_pause(self) -> None:
        """Pause when link and replicas have caught up, and a restart would find the migration in the AOF."""
        assert self.link is not None
        # In the pause, the target would not hear that a MIGRATE deletes its keys.
        is_quiescent = not self._ctx.owners.slots_under_way() & self.entry.slots and not self.link.awaits_replicas
        unsent_bytes, allowed_bytes = self.link.unsent_bytes, self._ctx.settings.slot_migration_max_failover_repl_bytes
        is_drained = allowed_bytes < 0 or unsent_bytes <= max(allowed_bytes, UNSENT_BYTES_MAX)
        if self._ctx.debug.prevents_pause:
            self._entered()
        elif self._is_stored() and is_drained and is_quiescent:
            self._log(f"Pausing writes (remaining_repl_size is {unsent_bytes}) to allow slot migration to finish.")
            self._send(wire.PAUSED)
            self.link.takes_data, self._paused_ms = False, self._ctx.now_ms
            self._enter(State.PAUSED)
        elif self._age_ms() > self._ctx.silence_ms:
            self._fail("The target, or a replica of either side, does not catch up with the writes")

    def _paused(self) -> None:
        if self._has_heard(wire.REQUEST_FAILOVER):
            self._record(self.entry._replace(phase=Phase.GRANTED, epoch=self._ctx.owners.my_epoch()))
            self._enter(State.RECORDING_GRANT)

    def _recording_grant(self) -> None:
        assert self.link is not None
        if self._is_safe():
            self._ctx.owners.give(self.entry.slots, self.entry.peer)
            self._send(wire.FAILOVER_GRANTED)
            self._granted_ms, self._goes_by_claims = self._ctx.now_ms, not self.link.is_hashslot
            self._enter(State.GRANTED)

    # -- after the grant --------------------------------------------------------------------------------

    def _granted(self) -> None:
        link = self.link
        if self._has_heard(wire.DONE):
            self._release(self.entry.slots, _KEYS_LOST if self._has_heard(wire.KEYS_LOST) else "")
        elif self._has_heard(wire.UNKNOWN):
            self._take_back("The target's shard has lost the keys")
        elif self._goes_by_claims:
            self._follow_claims()
        elif link is None or link.failure or self._loss_of_link():
            self.close_link()
            self._connect_ms = self._ctx.now_ms + RETRY_MS
            self._enter(State.RESUMING)

    def _resuming(self) -> None:
        """Ask the target's shard for the outcome. A successor first makes sure that the grant is final."""
        ctx = self._ctx
        master = ctx.owners.master_of(self.entry.peer)
        if not self._is_safe():
            return
        if master is None:
            if self._age_ms() > ctx.settings.cluster_node_timeout:
                self.failure = "The target has left the cluster"
                self._take_back(self.failure)
            return
        is_foreign = master.is_working and not master.is_hashslot
        reply = b"" if is_foreign else self._greet(wire.RESUME)
        if is_foreign or reply == b"+OK" or MigrationError.TARGET_LACKS_RESUME.matches(reply):
            self._goes_by_claims = reply != b"+OK"
            self._enter(State.GRANTED)

    def _follow_claims(self) -> None:
        entry = self.entry
        if self._ctx.owners.claimed(entry.slots, entry.peer) == entry.slots:
            self._release(entry.slots)
        elif self._age_ms() > GRANT_MS:
            self._take_back("The target has not claimed the slots")

    def _take_back(self, cause: str) -> None:
        """Claim the slots again, except for those that a third master has meanwhile. Call this until that is done.

        The replicas must first acknowledge a new ledger entry, which shows that this node is still their master. If it
        had been replaced, its new epoch would take the shard's slots from its successor.
        """
        owners, entry = self._ctx.owners, self.entry
        if not self._has_probed:
            self._has_probed, self._is_copied = True, None
            self._record(entry)
        if not self._is_safe():
            return
        self.close_link()
        moved_on = owners.claimed(entry.slots) & ~owners.claimed(entry.slots, entry.peer)
        self._taken_back, self.problem = entry.slots & ~moved_on, cause
        if self._taken_back:
            owners.take(self._taken_back, None)
        self._enter(State.TAKING_BACK)

    def _taking_back(self) -> None:
        """Leave the phase GRANTED only when every successor has the slots again, and so has nodes.conf."""
        if not self._is_safe() or not self._ctx.data.has_saved_owners():
            return
        moved_on = self.entry.slots & ~self._taken_back
        if moved_on:
            self._release(moved_on, f"{'Some' if self._taken_back else 'The'} slots have gone to a third node")
        else:
            self._try_again(self.problem)

    def _release(self, slots: int, message: str = "") -> None:
        self.close_link()
        epoch = self._ctx.owners.my_epoch()
        self._record(self.entry._replace(phase=Phase.RELEASED, slots=slots, message=message, epoch=epoch))
        if message:
            self._log(f"deletes keys that their new owner may lack. {message}.", is_warning=True)
        self._enter(State.DELETING)

    def _deleting(self) -> None:
        ctx, entry = self._ctx, self.entry
        if self._awaits_majority():
            return  # Without an open entry, a successor would claim the slots of an older shard configuration.
        if not entry.slots & ~ctx.deleted:
            self._record(entry._replace(phase=Phase.FAILED if entry.message else Phase.SUCCESS))
            self._log(f"has ended. {entry.message or 'The target has the slots'}.")
            self.is_over = True


_STEPS: Final[dict[State, Callable[[Export], None]]] = {
    State.CONNECTING: Export._connecting,
    State.SNAPSHOTTING: Export._snapshotting,
    State.REPLICATING: Export._replicating,
    State.WAITING_TO_PAUSE: Export._waiting_to_pause,
    State.PAUSED: Export._paused,
    State.RECORDING_GRANT: Export._recording_grant,
    State.GRANTED: Export._granted,
    State.RESUMING: Export._resuming,
    State.TAKING_BACK: Export._taking_back,
    State.DELETING: Export._deleting,
}
