"""The records of one kind, with versions that order all changes without a clock.

Of two records with one name, the greater version wins on every node. So all nodes end with equal records, in whatever
order the changes arrive.

A deletion and a new creation each begin a generation. If node A deletes a user while B, unaware of that, changes the
user's password, B's change stays in the earlier generation and loses. A deleted name therefore keeps a tombstone, a
record without a value.

A value from a node's own configuration or data files is a *proposal*, which has the lowest version. It counts only if
the cluster has no record of that name.
"""

from __future__ import annotations

from collections.abc import Mapping
from hashlib import sha256
from typing import Final, NamedTuple, TypeAlias

RECORDS_MAX: Final = 10_000
VALUE_BYTES_MAX: Final = 1 << 20
TOTAL_BYTES_MAX: Final = 8 << 20
RECORD_BYTES: Final = 100
"""The bytes that a record counts besides its name and value, also after its deletion."""

PROPOSED: Final = 0
ADOPTED: Final = 1
"""The counter of a proposal that a master with slots has. It wins against the proposals of nodes that join."""
ACKNOWLEDGED_STEP: Final = 1 << 20
"""More than the number of changes that a partitioned node makes to one name."""

Changes: TypeAlias = Mapping[bytes, bytes | None]
"""New values by name; None deletes."""


class LimitError(Exception):
    """A change that exceeds a limit."""


class Version(NamedTuple):
    """The rank of a record among those with its name."""

    generation: int
    """An odd number while the name exists, and an even number once it is deleted."""
    counter: int
    origin: str
    """The id of the node that made the change."""
    checksum: str
    """The checksum of the value. A node that starts from old files can use a counter twice."""


class SharedRecord(NamedTuple):
    """A value with its version."""

    version: Version
    value: bytes | None


def new_record(generation: int, counter: int, origin: str, value: bytes | None) -> SharedRecord:
    """Return a record whose version has the checksum of ``value``."""
    return SharedRecord(
        Version(generation, counter, origin, "" if value is None else sha256(value).hexdigest()[:16]), value
    )


def acknowledged(record: SharedRecord) -> SharedRecord:
    """Return the record with a version that wins against the unacknowledged changes of its generation."""
    return record._replace(version=record.version._replace(counter=record.version.counter + ACKNOWLEDGED_STEP))


class Records:
    """The records of one kind on one node."""

    def __init__(self) -> None:
        self.by_name: dict[bytes, SharedRecord] = {}
        self.revision = 1
        """A number that grows with each change in this process."""
        self._digest = 0

    @property
    def digest(self) -> str:
        """A text that is equal on nodes with equal records."""
        return f"{self._digest:032x}"

    def versions(self) -> dict[bytes, Version]:
        return {name: record.version for name, record in self.by_name.items()}

    def values(self) -> dict[bytes, bytes]:
        """Return the values of the names that exist."""
        return {name: record.value for name, record in self.by_name.items() if record.value is not None}

    def put(self, records: Mapping[bytes, SharedRecord]) -> None:
        """Store records, whatever their versions."""
        for name, record in records.items():
            if (old := self.by_name.get(name)) is not None:
                self._digest ^= _record_hash(name, old)
            self._digest ^= _record_hash(name, record)
            self.by_name[name] = record
        self.revision += bool(records)

    def lacks(self, name: bytes, version: Version) -> bool:
        """Return whether a record with this version would replace the present one."""
        return name not in self.by_name or self.by_name[name].version < version

    def newer_than(self, versions: Mapping[bytes, Version]) -> dict[bytes, SharedRecord]:
        """Return the records that a node with these versions lacks."""
        return {name: one for name, one in self.by_name.items() if name not in versions or versions[name] < one.version}

    def changed(self, changes: Changes, origin: str) -> dict[bytes, SharedRecord]:
        """Return the records for a client's changes, without storing them. Raises LimitError."""
        self._check_limits(changes)
        records = {}
        for name, value in changes.items():
            generation, counter = self.by_name[name].version[:2] if name in self.by_name else (1, PROPOSED)
            generation += generation % 2 == (value is None)
            records[name] = new_record(generation, max(counter, ADOPTED) + 1, origin, value)
        return records

    def proposed(self, values: Changes, origin: str) -> dict[bytes, SharedRecord]:
        """Return the records with the lowest versions for these values, without storing them."""
        return {name: new_record(int(value is not None), PROPOSED, origin, value) for name, value in values.items()}

    def adopted(self, origin: str) -> dict[bytes, SharedRecord]:
        """Return the records that replace the proposals, without storing them."""
        return {
            name: new_record(version.generation, ADOPTED, origin, value)
            for name, (version, value) in self.by_name.items()
            if version.counter == PROPOSED
        }

    def _check_limits(self, changes: Changes) -> None:
        new = [value for value in changes.values() if value is not None]
        if not new:
            return
        values = {name: record.value for name, record in self.by_name.items()} | dict(changes)
        check_size(max(map(len, new)))
        if sum(value is not None for value in values.values()) > RECORDS_MAX:
            raise LimitError(f"there may be {RECORDS_MAX}")
        if sum(RECORD_BYTES + len(name) + len(value or b"") for name, value in values.items()) > TOTAL_BYTES_MAX:
            raise LimitError(f"together they may take {TOTAL_BYTES_MAX} bytes")


def check_size(size_bytes: int) -> None:
    """Raise LimitError if one value cannot have this size."""
    if size_bytes > VALUE_BYTES_MAX:
        raise LimitError(f"one of them may take {VALUE_BYTES_MAX} bytes")


def _record_hash(name: bytes, record: SharedRecord) -> int:
    return int.from_bytes(sha256(repr((name, *record.version)).encode()).digest()[:16])
