"""Keeps one index equal to the keys of a database.

The catalog reports each changed key. A scan adds the keys that were there before, in steps. It finds every key that
exists all the time, and the others are reported, so the index is complete when the scan ends.
After FT.ALTER, another scan fills the new fields. The other fields answer queries meanwhile.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable, Iterator
from typing import Final

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.extensions.search.extraction import Extractor
from cluster.extensions.search.index import Index
from cluster.extensions.search.schema import Definition
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.field_schedule import key_of

_KEYS_AT_ONCE: Final = 64
_EARLIER_KEPT: Final = 8
_FIELD_BYTES: Final = 1024
"""The memory of a field's description and of its empty structures."""


class Follower:
    """An index with its definition, the state of its scan, and its counters."""

    def __init__(self, definition: Definition, database: Database, *, scans: bool = True) -> None:
        """Raises CommandError if a path or the filter is malformed."""
        self.definition = definition
        self._extractor = Extractor(definition)
        self._database = database
        self.index = Index(definition)
        self.earlier: deque[Definition] = deque(maxlen=_EARLIER_KEPT)
        """The definitions before the last FT.ALTERs. A query of another node may have begun with one of them."""
        self._begin_scan(scans)
        self.lacks_keys = self.is_building
        """True until the first scan has ended."""
        self.new_fields: set[bytes] = set()
        """The fields that the present scan fills in documents that the index has already."""
        self.counted_bytes = 0
        """The part of the catalog's memory that belongs to this index."""
        self.waiters: dict[object, Callable[[], None]] = {}
        """The functions to call when the scan ends, or the index is dropped or replaced."""
        self.purged = 0, 0
        """For FT.DROPINDEX DD: how many documents its last step has left, and the monotonic ms of that step."""
        self._expired_counts: dict[bytes, int] = {}
        """For a hash that waits for the sweep: how many of its fields had expired when it was indexed."""
        self.uses = 0
        self.dialects: set[int] = set()
        """Those of the queries that clients have sent to this node."""
        self.failures = 0
        self.last_failure: tuple[bytes, bytes] | None = None
        """The reason and the key."""

    def _begin_scan(self, scans: bool) -> None:
        self.is_building = scans and len(self._database) > 0
        self._cursor: int | None = 0
        """The cursor of the scan; None after its last step."""
        self._scanned: list[bytes] = []
        """The keys of the last step that are still to index, the next one last."""
        self._scanned_count = 0
        self.borrowed_cost = 0
        """The work that commands have done for this scan without a time limit."""
        self._own_bytes = _FIELD_BYTES * len(self.definition.fields) + sum(64 + len(w) for w in self.definition.words)

    def extend(self, definition: Definition) -> bool:
        """Take a definition that only adds fields. Return False for any other. Raises CommandError."""
        old = self.definition
        added = {field.name for field in definition.fields[len(old.fields) :]}
        is_longer = (
            definition.words[: len(old.words)] == old.words and definition.fields[: len(old.fields)] == old.fields
        )
        if not is_longer or not added or self._extractor.filters_by(added):
            return False
        extractor = Extractor(definition)
        self.index.extend(definition)
        self.definition, self._extractor = definition, extractor
        self.earlier.append(old)
        self._begin_scan(True)
        self.new_fields = self.new_fields | added if self.is_building else set()
        self.lacks_keys &= self.is_building
        return True

    @property
    def memory_bytes(self) -> int:
        return self._own_bytes + self.index.memory_bytes

    @property
    def progress(self) -> float:
        """The scanned share of the keys. It is 1 only for a complete index."""
        return min(self._scanned_count / max(len(self._database), 1), 0.99) if self.is_building else 1.0

    def update(self, key: bytes) -> None:
        """Index the present value of a key that has one of the prefixes. Never raises an exception."""
        self._expired_counts.pop(key, None)
        try:
            document = self._extractor.read(self._database, key)
            if document is None:
                self.index.remove(key)
            else:
                self.index.put(key, *document)
        except CommandError as refusal:
            self._fail(key, refusal.message)
        except Exception:
            self._database.keyspace.report_exception()
            self._fail(key, b"Internal error")

    def keys_with_expired_fields(self) -> Iterator[bytes] | None:
        """Return the hashes of the database whose expired fields the sweep has not deleted yet, or None."""
        schedule, now_ms = self._database.field_schedule, self._database.keyspace.now_ms
        if schedule is None or self.definition.is_json or not (due := schedule.below_score(float(now_ms), False)):
            return None
        return map(key_of, schedule.window(0, due)[0])

    def hide_expired_fields(self, key: bytes, now_ms: int) -> None:
        """Index a hash anew if further fields of it have expired at this Unix time."""
        if key.startswith(self.definition.prefixes) and type(value := self._database.peek(key)) is ExpiringHash:
            count = len(value.due(now_ms, len(value)))
            if count != self._expired_counts.get(key, 0):
                keyspace = self._database.keyspace
                own_ms, keyspace.now_ms = keyspace.now_ms, now_ms
                self.update(key)
                keyspace.now_ms = own_ms
                self._expired_counts[key] = count

    def _fail(self, key: bytes, reason: bytes) -> None:
        self.failures += 1
        self.last_failure = reason, key
        try:
            self.index.remove(key)
        except Exception:
            self._database.keyspace.report_exception()

    def build(self, deadline_us: int) -> bool:
        """Scan until the index is complete or the monotonic clock reaches the deadline; return if it is complete."""
        while self.is_building:
            if self._scanned:
                key = self._scanned.pop()
                if self._must_read(key):
                    self.update(key)
            elif self._cursor is None:
                self.is_building = self.lacks_keys = False
                self.new_fields = set()
            else:
                cursor, keys = self._database.table.scan(self._cursor, _KEYS_AT_ONCE)  # With the hidden slots.
                self._cursor = cursor or None
                self._scanned_count += len(keys)
                self._scanned = [key for key in reversed(keys) if key.startswith(self.definition.prefixes)]
            if clock.monotonic_us() >= deadline_us:
                break
        return not self.is_building

    def _must_read(self, key: bytes) -> bool:
        if key in self.index:
            return bool(self.new_fields)
        return self.lacks_keys or self.definition.skips_initial_scan

    def covered_keys(self) -> Iterator[bytes]:
        """Yield the keys of the index, and those that its first scan would still add. Indexes nothing."""
        yield from self.index.keys()
        cursor = 0
        while self.lacks_keys:
            cursor, keys = self._database.table.scan(cursor, _KEYS_AT_ONCE)
            for key in keys:
                if key.startswith(self.definition.prefixes) and key not in self.index:
                    if self._extractor.accepts(self._database, key):
                        yield key
            if not cursor:
                return
