"""The migration ledger: a shard's record of its atomic slot migrations, and the phase that each has reached.

The ledger is replicated and saved with the data. A master appends each changed entry to its replication stream and its
append-only file, and snapshots include the entries. A promoted replica or a restarted master therefore finds the phase
that matches its keys.

The phase of a migration is the state of each of its slots, and TRANSITIONS lists the ways in which it can change. The
sets of slots that other modules use, such as the hidden ones, are derived from the phases by :meth:`Ledger.slots_in`.

An entry is one line of ASCII, and the parsers raise only ValueError. Sets of slots are integer bitmasks.
"""

from __future__ import annotations

import enum
from functools import reduce
from operator import or_
from typing import Final, NamedTuple
from urllib.parse import quote, unquote

from cluster.slots.ranges import bits_to_ranges, is_node_id, parse_range, ranges_to_bits

ENDED_MAX: Final = 1000
"""The number of ended migrations that a ledger keeps."""
ENTRY_PREFIX: Final = b"hashslot-move "
"""The beginning of the argument of a PING that carries an entry."""


class Phase(enum.Enum):
    """The phases of a migration. The values are stored in the stream and in files."""

    EXPORTING = "exporting"
    """The source serves the slots, and copies their keys."""
    GRANTED = "granted"
    """The source has given the slots away. It keeps the keys until the target's shard has answered."""
    RELEASED = "released"
    """The source deletes the keys."""
    IMPORTING = "importing"
    """The target has a part of the keys."""
    COMPLETE = "complete"
    """The target has all keys, and takes the slots if the source grants them."""
    DISCARDED = "discarded"
    """The target deletes the keys, and will never take the slots in this migration."""
    SUCCESS = "success"
    FAILED = "failed"
    CANCELLED = "cancelled"


ENDS: Final = frozenset({Phase.SUCCESS, Phase.FAILED, Phase.CANCELLED})

TRANSITIONS: Final = frozenset(
    {
        # At the source. None stands for a migration that the ledger lacks.
        ("export", None, Phase.EXPORTING),  # CLUSTER MIGRATESLOTS.
        ("export", Phase.EXPORTING, Phase.EXPORTING),  # A new attempt begins.
        ("export", Phase.EXPORTING, Phase.GRANTED),  # The target has all keys, and requests the slots.
        ("export", Phase.EXPORTING, Phase.RELEASED),  # Another master has claimed slots that have keys here.
        ("export", Phase.EXPORTING, Phase.FAILED),
        ("export", Phase.EXPORTING, Phase.CANCELLED),
        ("export", Phase.GRANTED, Phase.RELEASED),  # The target has stored the keys, or a third master has the slots.
        ("export", Phase.GRANTED, Phase.GRANTED),  # The master checks that its replicas still follow it.
        ("export", Phase.GRANTED, Phase.EXPORTING),  # The grant was never sent, or the slots are taken back.
        ("export", Phase.GRANTED, Phase.FAILED),  # The same, without another attempt.
        ("export", Phase.GRANTED, Phase.CANCELLED),  # Only before the grant is sent.
        ("export", Phase.RELEASED, Phase.SUCCESS),  # The keys are deleted.
        ("export", Phase.RELEASED, Phase.FAILED),  # The same after a failure, or the slots have returned.
        ("export", Phase.RELEASED, Phase.RELEASED),  # Some slots have returned since an old snapshot.
        ("export", None, Phase.GRANTED),  # The data files are older than a grant (stale_files.py).
        ("export", None, Phase.RELEASED),  # They are older than a release.
        # At the target.
        ("import", None, Phase.IMPORTING),  # ESTABLISH.
        ("import", Phase.IMPORTING, Phase.COMPLETE),  # The source has paused its writes.
        ("import", Phase.IMPORTING, Phase.DISCARDED),  # The attempt has failed.
        ("import", Phase.IMPORTING, Phase.SUCCESS),  # A former master of Valkey has claimed the slots.
        ("import", Phase.IMPORTING, Phase.FAILED),  # The shard owns the slots already, so their keys stay.
        ("import", Phase.COMPLETE, Phase.SUCCESS),  # The replicas and nodes.conf have the claim.
        ("import", Phase.COMPLETE, Phase.COMPLETE),  # The master checks that its replicas still follow it.
        ("import", Phase.COMPLETE, Phase.DISCARDED),  # The attempt has failed, or another master has the slots.
        ("import", Phase.COMPLETE, Phase.IMPORTING),  # A replica has flushed its keys.
        ("import", Phase.DISCARDED, Phase.FAILED),  # The keys are deleted, or the shard owns the slots already.
        ("import", Phase.DISCARDED, Phase.DISCARDED),  # The shard owns some of the slots, whose keys stay.
        ("import", Phase.SUCCESS, Phase.FAILED),  # A claim on the bus has cost the target the keys.
        ("import", Phase.FAILED, Phase.DISCARDED),  # RESUME finds that the shard has the slots without all keys.
        ("import", None, Phase.DISCARDED),  # The same, after a restart from files that predate the import.
    }
)
"""The changes of phase that a node may decide, as (side, old phase, new phase).

Entries from a master's stream or from a file are accepted in any order, because another node has decided them.
"""


class Peer(NamedTuple):
    """The other end of a migration: its master at the beginning, and its shard.

    Empty in entries of Valkey's masters.
    """

    node_id: str = ""
    shard_id: str = ""


class Entry(NamedTuple):
    """One migration, as one of its two shards knows it."""

    name: str
    is_export: bool
    phase: Phase
    slots: int
    peer: Peer
    created_s: int
    """Unix time."""
    attempt: str = ""
    """At the source: the name under which the target knows the current attempt. Only this attempt can be granted."""
    message: str = ""
    """The cause of a failure."""
    epoch: int = 0
    """At the source: its config epoch at the grant, and then at the release."""

    @property
    def side(self) -> str:
        return "export" if self.is_export else "import"


def format_entry(entry: Entry) -> str:
    """Return the entry as one line."""
    ranges = ",".join(map(str, bits_to_ranges(entry.slots)))
    words = (entry.name, entry.side, entry.phase.value, ranges, *entry.peer, str(entry.created_s), entry.attempt)
    return " ".join([*words, quote(entry.message), str(entry.epoch)])


def line_command(line: str) -> list[bytes]:
    """Return the command that carries a line, such as an entry, in the stream and in the append-only file."""
    return [b"PING", ENTRY_PREFIX + line.encode()]


def parse_entry(text: str) -> Entry:
    """Read the result of :func:`format_entry`. Further words are ignored, so that a later release can add some."""
    name, side, phase, ranges, node_id, shard_id, created_s, attempt, message, epoch, *_ = text.split(" ")
    if len(name) != 40 or not all(is_node_id(word) for word in (node_id, shard_id, attempt) if word):
        raise ValueError("invalid name")
    slots = ranges_to_bits(map(parse_range, ranges.split(",")))
    peer = Peer(node_id, shard_id)
    is_export = side == "export"
    return Entry(name, is_export, Phase(phase), slots, peer, int(created_s), attempt, unquote(message), int(epoch))


def _departed_after(departed: int, entry: Entry) -> int:
    if entry.phase not in (Phase.RELEASED, Phase.SUCCESS):
        return departed
    return departed | entry.slots if entry.is_export else departed & ~entry.slots


class Ledger:
    """The entries of one node, by name."""

    def __init__(self) -> None:
        self.open: dict[str, Entry] = {}
        self.ended: dict[str, Entry] = {}
        """The oldest is first."""
        self.departed = 0
        """The slots whose last migration has released them, as far as a snapshot of this ledger tells."""

    def find(self, name: str) -> Entry | None:
        return self.open.get(name) or self.ended.get(name)

    def check_transition(self, entry: Entry) -> None:
        """Assert that TRANSITIONS lets ``entry`` replace the one with its name."""
        former = self.find(entry.name)
        transition = entry.side, None if former is None else former.phase, entry.phase
        assert transition in TRANSITIONS, f"unlisted transition of a slot migration: {transition}"

    def put(self, entry: Entry) -> None:
        """Add an entry, or replace the one with its name."""
        self._note_departure(entry)
        self.ended.pop(entry.name, None)
        if entry.phase not in ENDS:
            self.open[entry.name] = entry
            return
        self.open.pop(entry.name, None)
        self.ended[entry.name] = entry
        if len(self.ended) > ENDED_MAX:
            oldest = self.ended.pop(next(iter(self.ended)))
            if oldest.is_export and oldest.phase is Phase.SUCCESS:
                self.departed = self._departed_by_entries()

    def _note_departure(self, entry: Entry) -> None:
        if (former := self.open.get(entry.name)) is not None and former.phase is Phase.RELEASED:
            self.departed &= ~former.slots
        self.departed = _departed_after(self.departed, entry)

    def _departed_by_entries(self) -> int:
        return reduce(_departed_after, self.to_save(), 0)

    def slots_in(self, *phases: Phase) -> int:
        """Return the slots of the open migrations in these phases; without a phase, of all open migrations."""
        slots = 0
        for entry in self.open.values():
            if not phases or entry.phase in phases:
                slots |= entry.slots
        return slots

    def released_by_failures(self) -> int:
        """Return the slots whose keys the source deletes although their migration has failed."""
        failed = (entry for entry in self.open.values() if entry.phase is Phase.RELEASED and entry.message)
        return reduce(or_, [entry.slots for entry in failed], 0)

    def to_save(self) -> list[Entry]:
        """Return the entries for a snapshot. A source that was away may still ask about a finished import."""
        return [*(entry for entry in self.ended.values() if entry.phase is Phase.SUCCESS), *self.open.values()]

    def imported(self) -> int:
        """Return the slots whose last finished migration has brought them here."""
        slots = 0
        for entry in self.ended.values():
            if entry.phase is Phase.SUCCESS:
                slots = slots & ~entry.slots if entry.is_export else slots | entry.slots
        return slots
