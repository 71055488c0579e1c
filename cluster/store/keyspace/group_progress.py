"""The counters ``entries-read`` and ``lag`` of a consumer group.

Any deletion after the group's position makes its counter unreliable. Redis 7.0 overlooks some of these deletions and
reports wrong numbers, so the default has the rules of Redis 8.0. Valkey knows the lag in fewer cases.
"""

from __future__ import annotations

from cluster.base.compat.table import CompatMode
from cluster.store.keyspace.consumer_groups import ENTRIES_READ_UNKNOWN, Group
from cluster.store.keyspace.stream_ids import StreamId
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import as_int64


def read_with(stream: StreamValue, group: Group, entry_id: StreamId) -> int:
    """Return the number of entries that the group has read when it gets this one."""
    is_known = group.entries_read != ENTRIES_READ_UNKNOWN
    if is_known and group.last_id >= stream.first_id and not _has_deletions_ahead(stream, group):
        return group.entries_read + 1
    return _entries_up_to(stream, entry_id) if stream.entries_added else group.entries_read


def _lag_by_counter(stream: StreamValue, group: Group) -> int | None:
    if not stream.entries_added:
        return 0
    read = group.entries_read
    if read == ENTRIES_READ_UNKNOWN or _has_deletions_ahead(stream, group):
        read = _entries_up_to(stream, group.last_id)
    return None if read == ENTRIES_READ_UNKNOWN else as_int64(stream.entries_added - read)


def lag_of(stream: StreamValue, group: Group, compat_mode: CompatMode) -> int | None:
    """Return the number of entries that a group has not read yet, or None if the number is unknown."""
    if compat_mode.lag_needs_counter:
        return _lag_by_counter(stream, group)
    # A group before the first entry has just the remaining entries to read.
    if not stream.length or (stream.entries_added and max(group.last_id, stream.max_deleted_id) < stream.first_id):
        return stream.length
    return _lag_by_counter(stream, group)


def _entries_up_to(stream: StreamValue, entry_id: StreamId) -> int:
    if stream.length and 0 < entry_id < stream.max_deleted_id:
        return ENTRIES_READ_UNKNOWN
    return stream.entries_up_to(entry_id)


def _has_deletions_ahead(stream: StreamValue, group: Group) -> bool:
    return stream.length > 0 and stream.max_deleted_id > 0 and group.last_id <= stream.max_deleted_id
