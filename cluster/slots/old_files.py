"""The keys of slots that have moved away since the files of this node were written.

Evidence    nodes.conf repeats which slots the ledger has released. If the ledger in the loaded files lacks such a
            release, the files are older than the move, and their keys of these slots are outdated.
Steps       Every node hides these keys. A master adds an entry RELEASED, which deletes them on its replicas too.
            A replica gets the true entry from its master's stream, or other data.
Invariants  Other keys in foreign slots stay, as in Redis: they may be the only copy. So do the keys of slots that no
            other master claims. nodes.conf keeps a release until the ledger has it again, so a second start from the
            same files ends the same way.
Units       Sets of slots are numbers with one bit for each slot.
"""

from __future__ import annotations

from collections.abc import Callable

from cluster.slots.ledger import Entry, Phase
from cluster.slots.move_context import MoveContext
from cluster.slots.move_effects import Log, Record


class OldFiles:
    """The outdated keys of one node, and the record in nodes.conf by which the next start finds such keys."""

    def __init__(self, ctx: MoveContext) -> None:
        self._ctx = ctx
        self.outdated = 0
        """The slots whose keys are outdated, until the ledger has their release."""
        self._has_files = False

    @property
    def has_work(self) -> bool:
        """True while :meth:`advance` has something to do."""
        return self._has_files and bool(self.outdated or self._ctx.ledger.departed != self._ctx.owners.departed())

    def files_loaded(self, may_delete: Callable[[], bool]) -> None:
        """Compare the ledger of the loaded files with nodes.conf."""
        ctx = self._ctx
        missed = ctx.owners.departed() & ~ctx.ledger.departed
        slots = ctx.owners.claimed(missed) & ~ctx.owners.importing() if missed else 0
        self.outdated = slots if slots and ctx.data.size_of(slots).keys and may_delete() else 0
        self._has_files = True

    def advance(self, *, may_record: bool) -> None:
        """Release the outdated keys if this master may add an entry, and keep the record in nodes.conf current."""
        ctx = self._ctx
        if not self.has_work or ctx.data.is_loading():
            return
        self.outdated &= ~(ctx.ledger.departed | ctx.owners.mine())
        if self.outdated and may_record:
            self._release(ctx.owners.claimed(self.outdated) & ~ctx.ledger.slots_in())
            self.outdated = 0
        ctx.owners.note_departed(ctx.ledger.departed | self.outdated)

    def _release(self, slots: int) -> None:
        ctx = self._ctx
        if not slots:
            return
        name, keys = f"{ctx.rng.getrandbits(160):040x}", ctx.data.size_of(slots).keys
        peer, epoch = ctx.owners.owner_of_first(slots), ctx.owners.my_epoch()
        entry = Entry(name, True, Phase.RELEASED, slots, peer, ctx.data.unix_s(), name, epoch=epoch)
        ctx.ledger.put(entry)
        text = f"My data files are older than a slot migration. Deleting {keys} keys of slots that have moved away."
        ctx.effects += [Record(entry), Log("warning", text)]
