"""Recovers from a restart with data files that are older than an atomic slot migration.

Suppose that A saves a snapshot, migrates a slot to B, and crashes. The snapshot has the slot's old keys, and its ledger
knows nothing of the migration. To detect this, nodes.conf duplicates three kinds of ledger entries, which are compared
with the loaded ledger at startup:

* A missing *release* (the source was to delete the keys) means that the keys are stale. Every node hides them. A master
  adds a RELEASED entry, which deletes them on its replicas too; a replica waits for its master's stream or a full sync.
  nodes.conf keeps the release until the ledger has it again, so a second restart ends the same way.
* A missing *grant* (the source had handed over the slots, but not released them) also hides the keys. A master adds the
  entry again, and the target's answer decides whether they are deleted.
* A missing *import* means that a target with only snapshots claimed the slots before it saved their keys. The source
  will take the slots back, and writes would be lost, so until then they are neither served nor migrated. Requests wait
  for a node timeout after the start, and then fail as if the shard were down. If a working source does not ask for the
  outcome within ``doubt_ms`` (two node timeouts and ten seconds), it has forgotten the migration, and the slots stay.
  The target's replicas record the import too, until they have saved it, because one of them may replace the target.

Keys that may be the only copy are never deleted. That covers slots that no other master claims, and other keys in
foreign slots, as in Redis.

Sets of slots are integer bitmasks.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from functools import reduce
from operator import or_
from urllib.parse import quote, unquote

from cluster.slots.ledger import Entry, Phase, format_entry, parse_entry
from cluster.slots.migration_context import MigrationContext
from cluster.slots.migration_effects import AppendToLedger, Log
from cluster.slots.ranges import bits_to_ranges


class StaleFiles:
    """The outdated keys of one node, and the record in nodes.conf by which the next start finds such keys."""

    def __init__(self, ctx: MigrationContext) -> None:
        self._ctx = ctx
        self.outdated = 0
        """The slots whose keys are outdated, until the ledger has their release."""
        self.grants: list[Entry] = []
        """The grants that only nodes.conf has."""
        self.claims: dict[str, Entry] = {}
        """The imports that only nodes.conf has, by name."""
        self._unsaved: dict[Entry, Callable[[], bool]] = {}
        """The imports that this replica has followed, each with the test of whether its snapshot has them."""
        self._source_works_since_ms: dict[str, int] = {}
        """For each entry of ``claims``, the time since which its source's shard has had a working master."""
        self._started_ms: int | None = None
        """The time of the first step after the load."""
        self._has_files = False

    @property
    def slots(self) -> int:
        """The slots whose keys must be hidden, although the ledger does not say so."""
        return reduce(or_, [entry.slots for entry in self.grants], self.outdated)

    @property
    def unfilled(self) -> int:
        """The slots that the shard has claimed, and whose keys the files lack."""
        claimed = reduce(or_, [entry.slots for entry in self.claims.values()], 0)
        return claimed and claimed & self._ctx.owners.mine()

    @property
    def overdue(self) -> int:
        """The unfilled slots, once their requests have waited long enough."""
        ctx, started_ms = self._ctx, self._started_ms
        return 0 if started_ms is None or ctx.now_ms - started_ms < ctx.settings.cluster_node_timeout else self.unfilled

    @property
    def has_work(self) -> bool:
        """True while :meth:`advance` has something to do."""
        owners = self._ctx.owners
        return self._has_files and bool(
            self.outdated or self.claims or owners.grants() or self._ctx.ledger.departed != owners.departed()
        )

    def files_loaded(self, may_delete: Callable[[], bool]) -> None:
        """Compare the ledger of the loaded files with nodes.conf."""
        ctx = self._ctx
        missed = ctx.owners.departed() & ~ctx.ledger.departed
        slots = ctx.owners.claimed(missed) & ~ctx.owners.importing() if missed else 0
        self.outdated = slots if slots and ctx.data.size_of(slots).keys else 0
        entries = _parse_grants(ctx.owners.grants())
        self.claims = {entry.name: entry for entry in entries if not entry.is_export and self._lacks_keys(entry)}
        grants = (entry for entry in entries if entry.is_export and self._is_missed(entry))
        self.grants = [entry for entry in grants if ctx.data.size_of(entry.slots).keys]
        if self.slots and not may_delete():
            self.outdated, self.grants = 0, []
        for claim in self.claims.values():
            if lacking := claim.slots & ctx.owners.mine():
                ctx.effects.append(Log("warning", _wait_notice(lacking, claim.peer.node_id)))
        self._has_files = True

    def follow(self, entry: Entry) -> None:
        """Note an entry of the master's stream, which brings the keys that the files lack, or of the AOF."""
        self.claims = {name: claim for name, claim in self.claims.items() if not claim.slots & entry.slots}
        if entry.phase is Phase.COMPLETE and self._has_files:
            self._unsaved[entry] = self._ctx.data.ask_for_save()

    def data_replaced(self) -> None:
        """Note another data set. That of a master which has restarted too can lack the same keys."""
        self.outdated, self.grants, imported = 0, [], self._ctx.ledger.imported()
        self.claims = {
            name: one for name, one in self.claims.items() if self._lacks_keys(one) and one.slots & ~imported
        }

    def advance(self, imports: Iterable[Entry], *, may_record: bool) -> None:
        """Release the outdated keys if this master may add an entry, and keep the record in nodes.conf current.

        ``imports`` are those that have claimed their slots, and have not ended.
        """
        ctx = self._ctx
        if not self._has_files or ctx.data.is_loading():
            return
        if self._started_ms is None:
            self._started_ms = ctx.now_ms
        self.grants = list(filter(self._is_missed, self.grants))
        while self.grants and may_record:
            self._add(self.grants.pop(), "Asking the target whether it has the keys.")
        self.outdated &= ~(ctx.ledger.departed | ctx.owners.mine())
        if self.outdated and may_record:
            self._release(ctx.owners.claimed(self.outdated) & ~ctx.ledger.slots_in())
            self.outdated = 0
        granted = (entry for entry in ctx.ledger.open.values() if entry.phase is Phase.GRANTED)
        given = [format_entry(entry) for entry in (*granted, *self.grants) if not entry.slots & ctx.owners.mine()]
        self.claims = {name: claim for name, claim in self.claims.items() if self._awaits_source(claim)}
        # The test starts a save, whose fork must not delay the switch.
        self._unsaved = {one: test for one, test in self._unsaved.items() if one.name in ctx.ledger.open or not test()}
        if ctx.settings.save and not ctx.settings.appendonly:
            claims = (
                entry for entry in (*imports, *self._unsaved, *self.claims.values()) if entry.slots & ctx.owners.mine()
            )
            given += [format_entry(entry._replace(phase=Phase.COMPLETE)) for entry in claims]
        ctx.owners.note_departed(ctx.ledger.departed | self.outdated, quote("\n".join(given)))

    def _lacks_keys(self, claim: Entry) -> bool:
        known = self._ctx.ledger.find(claim.name)
        return known is None or known.phase not in (Phase.COMPLETE, Phase.SUCCESS)

    def _awaits_source(self, claim: Entry) -> bool:
        """Return whether the source may still take the slots back. The time counts only while it can ask."""
        ctx, since_ms = self._ctx, self._source_works_since_ms
        source = ctx.owners.master_of(claim.peer)
        if claim.name not in since_ms or (source is not None and not source.is_working):
            since_ms[claim.name] = ctx.now_ms
        return bool(claim.slots & ctx.owners.mine()) and ctx.now_ms - since_ms[claim.name] < ctx.doubt_ms

    def _is_missed(self, grant: Entry) -> bool:
        """Return whether the ledger is from before a grant, and nothing else has happened to its slots."""
        ctx, known = self._ctx, self._ctx.ledger.find(grant.name)
        others = ctx.ledger.slots_in() & ~(0 if known is None else known.slots)
        is_older = known is None or known.phase is Phase.EXPORTING
        return is_older and not grant.slots & (others | ctx.owners.mine() | ctx.owners.importing())

    def _release(self, slots: int) -> None:
        ctx = self._ctx
        if not slots:
            return
        name, keys = f"{ctx.rng.getrandbits(160):040x}", ctx.data.size_of(slots).keys
        peer, epoch = ctx.owners.owner_of_first(slots), ctx.owners.my_epoch()
        entry = Entry(name, True, Phase.RELEASED, slots, peer, ctx.data.unix_s(), name, epoch=epoch)
        self._add(entry, f"Deleting {keys} keys of slots that have moved away.")

    def _add(self, entry: Entry, text: str) -> None:
        self._ctx.change_phase(entry)
        self._ctx.effects += [
            AppendToLedger(entry),
            Log("warning", f"My data files are older than a slot migration. {text}"),
        ]


def _wait_notice(slots: int, source_id: str) -> str:
    """Return the line for the log.

    No report lists the migration, so only this line explains why requests wait or fail.
    """
    ranges = bits_to_ranges(slots)
    names = " ".join(map(str, ranges[:8])) + (" ..." if len(ranges) > 8 else "")
    return (
        f"My data files lack the keys of the slots {names}, which came from {source_id}. These slots serve no request "
        "until that node's shard takes them back. If that shard is gone for good, send CLUSTER FORGET for its nodes."
    )


def _parse_grants(word: str) -> list[Entry]:
    try:
        return [parse_entry(line) for line in unquote(word).splitlines()]
    except ValueError:
        return []
