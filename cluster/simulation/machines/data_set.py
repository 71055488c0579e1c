"""The data of a simulated server, and the disk that keeps it.

Role        A data set is a list of writes for each slot. Every write has a number of its own, so that a lost, doubled
            or invented write can be recognised. :class:`Disk` has what survives the end of a process, and apart from
            that what survives a power cut.
"""

from __future__ import annotations

from typing import Final, TypeAlias

import attrs

from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ledger import Ledger, format_entry, parse_entry

Command: TypeAlias = tuple[bytes, ...]
"""``ADD slot number``, ``DEL slot``, ``PUT slot number,number,…`` (a slot that was moved here), ``FLUSHALL``.

``ADD`` with a negative number is a client's delete. The key is gone for the engines, but the checks see its past.
``MOVE text`` is an entry of the ledger. moves/adapter.py runs it.
"""

SLOTS_WITH_KEYS: Final = range(0, SLOT_COUNT, 700)
"""The slots to which clients write."""


class DataSet:
    """The writes of each slot, in the order in which they were executed."""

    def __init__(self) -> None:
        self.writes: dict[int, list[int]] = {}
        self.ledger = Ledger()

    def run(self, argv: Command) -> None:
        """Execute a command."""
        match argv:
            case (b"ADD", slot, number):
                self.writes.setdefault(int(slot), []).append(int(number))
            case (b"DEL", slot):
                self.writes.pop(int(slot), None)
            case (b"PUT", slot, numbers):
                self.writes[int(slot)] = [int(number) for number in numbers.split(b",")]
            case (b"FLUSHALL",):
                self.writes.clear()

    @property
    def slots_with_keys(self) -> set[int]:
        return {slot for slot, numbers in self.writes.items() if numbers[-1] > 0}

    def as_commands(self) -> list[Command]:
        """Return the commands that make this data set, as an append-only file begins."""
        commands: list[Command] = [(b"PUT", b"%d" % slot, _joined(numbers)) for slot, numbers in self.writes.items()]
        return commands + [(b"MOVE", format_entry(entry).encode()) for entry in self.ledger.to_save()]

    def encode(self, bookmark: str = "") -> bytes:
        """Return the data set as the content of a snapshot. ``bookmark`` is its position in a durable shard."""
        lines = [b"%d:%b\n" % (slot, _joined(numbers)) for slot, numbers in self.writes.items()]
        lines += [b"MOVE:%b\n" % format_entry(entry).encode() for entry in self.ledger.to_save()]
        return b"DATA%b\n%b" % (bookmark.encode(), b"".join(lines))


def bookmark_of(snapshot: bytes) -> str:
    """Return the position that a snapshot has in a durable shard, or nothing."""
    return snapshot.partition(b"\n")[0].removeprefix(b"DATA").decode()


def decode(snapshot: bytes) -> DataSet:
    """Return the data set of a snapshot."""
    data = DataSet()
    head, *lines, rest = snapshot.split(b"\n")
    assert head.startswith(b"DATA") and not rest, "a part of a snapshot was taken for all of it"
    for line in lines:
        slot, _, numbers = line.partition(b":")
        if slot == b"MOVE":
            data.ledger.put(parse_entry(numbers.decode()))
        else:
            data.run((b"PUT", slot, numbers))
    return data


def _joined(numbers: list[int]) -> bytes:
    return b",".join([b"%d" % number for number in numbers])


@attrs.frozen
class SavedSnapshot:
    """A snapshot file, with the position in the replication stream that it names."""

    data: bytes
    replid: str
    """Empty if the server knew no position."""
    offset: int

    def data_set(self) -> DataSet:
        return decode(self.data)


@attrs.define
class Disk:
    """The files of a server."""

    nodes_conf: str = ""
    synced_nodes_conf: str = ""
    """The content at the last fsync, which survives a power cut."""
    log: list[Command] = attrs.field(factory=list)
    """The append-only file."""
    synced_commands: int = 0
    """The number of its commands at the last fsync."""
    is_complete: bool = False
    """True if the append-only file has had a complete data set once."""
    snapshot: SavedSnapshot | None = None
    """The last snapshot. A server without an append-only file starts from it."""
    copied_ms: int = 0
    """The time at which an operator last put data files in place."""
    is_failing: bool = False
    """True while every write fails, because the disk is full or read-only."""

    def copy(self) -> Disk:
        """Return a copy, as a backup has it."""
        return attrs.evolve(self, log=list(self.log), is_failing=False)

    def lose_power(self) -> None:
        """Forget all that was not synced."""
        self.nodes_conf = self.synced_nodes_conf
        del self.log[self.synced_commands :]

    def sync_log(self) -> None:
        """Sync the append-only file, if the disk works."""
        if not self.is_failing:
            self.synced_commands = len(self.log)

    def rewrite_log(self, data: DataSet) -> bool:
        """Replace the append-only file by a new one for ``data``. Return False if the disk fails."""
        if self.is_failing:
            return False
        self.log = data.as_commands()
        self.synced_commands = len(self.log)
        self.is_complete = True
        return True
