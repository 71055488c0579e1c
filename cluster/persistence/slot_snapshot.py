"""The snapshot of some slots for an atomic slot migration: their keys as commands.

The commands begin and end in database 0, and select another database only if it has keys. Redis and Valkey both know
them, except for those of added types. Expired keys are included: their deletions follow as writes.
"""

from __future__ import annotations

import heapq
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import groupby
from typing import Any

import attrs
import hiredis

from cluster.errors import HashslotError
from cluster.keyspace.keyspace import Keyspace
from cluster.keyspace.streams import StreamValue
from cluster.native.kernel import id_text
from cluster.persistence.added_types import AddedType, added_type_of
from cluster.persistence.aof_base_writer import commands_of, write_table
from cluster.persistence.slot_parts import parts_of_slots
from cluster.slots.ranges import bits_to_slots

_encode: Callable[[tuple[bytes, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]


class UnfitValue(HashslotError):
    """The target cannot hold a value. The text names the key."""


def type_refusal(key: bytes, kind: AddedType) -> str:
    """Return the reason why a migration to Valkey fails at this key."""
    remark = " without its module" if kind.is_portable else ""
    return f"Key '{key[:100].decode('utf-8', 'replace')}' is {kind.noun}, which Valkey cannot hold{remark}"


@attrs.frozen
class SlotSnapshotRequest:
    """The content of a snapshot."""

    slots: int
    """One bit for each slot."""
    lacked_types: frozenset[AddedType] = frozenset()
    """The types that the target cannot hold."""
    key_save_delay_us: int = 0


def write_slots(keyspace: Keyspace, order: SlotSnapshotRequest, write: Callable[[bytes], object]) -> Iterator[int]:
    """Give whole commands to ``write``. Yield the number of new keys now and then. Raises UnfitValue."""
    slots, selected = bits_to_slots(order.slots), 0
    # The last database comes first, so that a target without it refuses before much is sent.
    for index, database in sorted(keyspace.used.items(), reverse=True):
        for values, expiries in parts_of_slots(database, slots):
            if index != selected:
                selected = index
                write(_encode((b"SELECT", b"%d" % index)))
            if order.lacked_types or StreamValue in map(type, values.values()):
                yield from _write_rare_types(values, expiries, order, write)
            yield from write_table(values, expiries, write, one_by_one=bool(order.key_save_delay_us))
    if selected:
        write(_encode((b"SELECT", b"0")))


def _write_rare_types(
    values: dict[bytes, Any], expiries: dict[bytes, int], order: SlotSnapshotRequest, write: Callable[[bytes], object]
) -> Iterator[int]:
    """Write and remove the values for which the commands of an append-only file do not suffice."""
    for key, value in list(values.items()):
        if (kind := added_type_of(value)) is not None and kind in order.lacked_types:
            raise UnfitValue(type_refusal(key, kind))
        if type(value) is StreamValue and (deleted := _deleted_but_pending(value)):
            for words in _stream_commands(key, values.pop(key), expiries.get(key), deleted):
                write(_encode(tuple(words)))
            yield 1


def _deleted_but_pending(stream: StreamValue) -> list[int]:
    """Return the ids that a group has pending, and whose entries are deleted."""
    ids = sorted(pending.entry_id for group in stream.groups.values() for pending in group.pending.ascending())
    return [entry_id for entry_id, _repeats in groupby(ids) if stream.find(entry_id) is None]


def _stream_commands(
    key: bytes, stream: StreamValue, expire_ms: int | None, deleted: list[int]
) -> Iterator[Sequence[bytes]]:
    """Yield the commands for a stream with deleted entries that are pending.

    XCLAIM ignores such ids. They therefore get entries, which are removed after the claims.
    """
    stand_ins: Iterable[tuple[int, Sequence[bytes]]] = ((entry_id, (b"", b"")) for entry_id in deleted)
    for entry_id, pairs in heapq.merge(stream.entries(), stand_ins):
        yield b"XADD", key, id_text(entry_id), *pairs
    set_id: Sequence[bytes] = ()
    for words in commands_of(key, stream, expire_ms):
        if words[0] == b"XSETID":
            set_id = words
        elif words[0] != b"XADD":
            yield words
    # Unlike XDEL, trimming leaves the greatest deleted id as it is. XSETID cannot set that id back to 0-0.
    first_id = next((entry_id for entry_id, _pairs in stream.entries()), None)
    yield (b"XTRIM", key, b"MAXLEN", b"0") if first_id is None else (b"XTRIM", key, b"MINID", id_text(first_id))
    for entry_id in deleted:
        if first_id is not None and entry_id > first_id:
            yield b"XDEL", key, id_text(entry_id)
    yield set_id
