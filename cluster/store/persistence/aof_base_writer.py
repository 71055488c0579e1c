"""The writer of AOF base files: the whole data set, as a short list of commands or as a snapshot.

:func:`rewrite_file` writes a base file. ``REWRITERS`` maps the class of a value to the function that returns the
commands for it.

The file appears complete or not at all. A command adds at most ITEMS_PER_COMMAND elements, so that no command blocks
the loader for long. Expiry times are always absolute.

See rewriteAppendOnlyFile, rewriteAppendOnlyFileRio in aof.c. Log texts are Redis's.
"""

from __future__ import annotations

import heapq
import os
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, groupby, islice
from typing import TYPE_CHECKING, Any, Final

import hiredis

from cluster.base import clock
from cluster.base.files.atomic_files import Replacement
from cluster.base.machine import MACHINE
from cluster.base.native import snapshots
from cluster.base.native.kernel import id_text
from cluster.base.native.table import PackedValue
from cluster.slots.ledger import line_command
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.hashes import HashValue
from cluster.store.keyspace.lists import ListValue
from cluster.store.keyspace.packed import unpack
from cluster.store.keyspace.sets import SetValue
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.strings import to_bytes
from cluster.store.persistence.added_types import added_type_of
from cluster.store.persistence.dump_payload import dump
from cluster.store.persistence.snapshot import (
    PROGRESS_KEYS,
    Log,
    SnapshotOptions,
    SyncingFile,
    delay_save,
    write_snapshot,
)

if TYPE_CHECKING:
    from cluster.store.keyspace.keyspace import Keyspace

ITEMS_PER_COMMAND: Final = 64
CHUNK_BYTES: Final = 1 << 16

Rewriter = Callable[[bytes, Any], Iterable[Sequence[bytes]]]
"""A function ``rewriter(key, value)`` that returns the commands to create ``value`` at an unused ``key``."""

_encode: Callable[[tuple[bytes, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]


def _portions(elements: Iterable[bytes], size: int = ITEMS_PER_COMMAND) -> Iterator[list[bytes]]:
    remaining = iter(elements)
    while portion := list(islice(remaining, size)):
        yield portion


def _rewrite_list(key: bytes, value: ListValue) -> Iterator[Sequence[bytes]]:
    for portion in _portions(value):
        yield b"RPUSH", key, *portion


def _rewrite_set(key: bytes, value: SetValue) -> Iterator[Sequence[bytes]]:
    for portion in _portions(value):
        yield b"SADD", key, *portion


def _rewrite_hash(key: bytes, value: HashValue) -> Iterator[Sequence[bytes]]:
    for portion in _portions(chain.from_iterable(value.fields.items()), 2 * ITEMS_PER_COMMAND):
        yield b"HMSET", key, *portion


def _rewrite_expiring_hash(key: bytes, value: ExpiringHash) -> Iterator[Sequence[bytes]]:
    return chain(_rewrite_hash(key, value), field_time_commands(key, value))


def field_time_commands(key: bytes, value: ExpiringHash) -> Iterator[list[bytes]]:
    """Yield the commands that give the fields of a hash their expiry times."""
    for at_ms, fields in groupby(value.times, value.times.__getitem__):
        for portion in _portions(fields):
            yield [b"HPEXPIREAT", key, b"%d" % at_ms, b"FIELDS", b"%d" % len(portion), *portion]


def _rewrite_sorted_set(key: bytes, value: SortedSetValue) -> Iterator[Sequence[bytes]]:
    words = ((b"%.17g" % score, member) for member, score in value.scores.items())
    for portion in _portions(chain.from_iterable(words), 2 * ITEMS_PER_COMMAND):
        yield b"ZADD", key, *portion


def _rewrite_stream(key: bytes, value: StreamValue) -> Iterator[Sequence[bytes]]:
    """XCLAIM ignores a pending id whose entry is deleted. Such ids get placeholder entries until they are claimed."""
    pending_ids = {pending.entry_id for group in value.groups.values() for pending in group.pending.ascending()}
    deleted = sorted(entry_id for entry_id in pending_ids if value.find(entry_id) is None)
    placeholders: Iterable[tuple[int, Sequence[bytes]]] = ((entry_id, (b"", b"")) for entry_id in deleted)
    for entry_id, pairs in heapq.merge(value.entries(), placeholders):
        yield b"XADD", key, id_text(entry_id), *pairs
    if deleted:
        # Newer servers limit a group's ENTRIESREAD to ENTRIESADDED.
        added = max(value.entries_added, value.length + len(deleted))
        yield b"XSETID", key, id_text(max(value.last_id, deleted[-1])), b"ENTRIESADDED", b"%d" % added
        yield from _rewrite_groups(key, value)
        yield from _remove_placeholders(key, value, deleted)
    elif not value.length:
        # An entry that is trimmed at once creates an empty stream.
        yield b"XADD", key, b"MAXLEN", b"0", b"0-1", b"x", b"y"
    yield (
        *(b"XSETID", key, id_text(value.last_id)),
        *(b"ENTRIESADDED", b"%d" % value.entries_added, b"MAXDELETEDID", id_text(value.max_deleted_id)),
    )
    if not deleted:
        yield from _rewrite_groups(key, value)


def _remove_placeholders(key: bytes, value: StreamValue, ids: list[int]) -> Iterator[Sequence[bytes]]:
    # Unlike XDEL, trimming leaves the greatest deleted id as it is. XSETID cannot set that id back to 0-0.
    first_id = next((entry_id for entry_id, _pairs in value.entries()), None)
    yield (b"XTRIM", key, b"MAXLEN", b"0") if first_id is None else (b"XTRIM", key, b"MINID", id_text(first_id))
    for entry_id in ids:
        if first_id is not None and entry_id > first_id:
            yield b"XDEL", key, id_text(entry_id)


def _rewrite_groups(key: bytes, value: StreamValue) -> Iterator[Sequence[bytes]]:
    for name, group in sorted(value.groups.items()):
        yield b"XGROUP", b"CREATE", key, name, id_text(group.last_id), b"ENTRIESREAD", b"%d" % group.entries_read
        for consumer in sorted(group.consumers.values(), key=lambda each: each.name):
            if not len(consumer.pending):
                yield b"XGROUP", b"CREATECONSUMER", key, name, consumer.name
            for pending in consumer.pending.ascending():
                yield (
                    *(b"XCLAIM", key, name, consumer.name, b"0", id_text(pending.entry_id)),
                    *(b"TIME", b"%d" % pending.delivered_ms, b"RETRYCOUNT", b"%d" % pending.delivery_count),
                    *(b"JUSTID", b"FORCE"),
                )


REWRITERS: Final[dict[type, Rewriter]] = {
    ListValue: _rewrite_list,
    SetValue: _rewrite_set,
    HashValue: _rewrite_hash,
    ExpiringHash: _rewrite_expiring_hash,
    SortedSetValue: _rewrite_sorted_set,
    StreamValue: _rewrite_stream,
}
"""The functions for the collections of Redis 7.0. Other values need a single command."""


def commands_of(key: bytes, value: Any, expire_ms: int | None) -> Iterator[Sequence[bytes]]:
    """Yield the commands that create ``key`` with its value and expiry."""
    if type(value) is PackedValue:
        value = unpack(value)
    rewriter = REWRITERS.get(type(value))
    if rewriter is not None:
        yield from rewriter(key, value)
    elif (kind := added_type_of(value)) is None:
        yield b"SET", key, to_bytes(value)
    else:
        yield (b"RESTORE", key, b"0", dump(value)) if kind.command is None else kind.command(key, value)
    if expire_ms is not None:
        yield b"PEXPIREAT", key, b"%d" % expire_ms


def write_commands(
    keyspace: Keyspace,
    write: Callable[[bytes], object],
    options: SnapshotOptions,
    timestamp_unix_s: int | None = None,
    progress: Callable[[int], None] | None = None,
) -> None:
    """Write the data set as commands, with an annotation of the time at the beginning if one is given."""
    if timestamp_unix_s is not None:
        write(b"#TS:%d\r\n" % timestamp_unix_s)
    for line in options.ledger:
        write(_encode(tuple(line_command(line))))
    for words in options.indexes:  # Before the keys, so that SKIPINITIALSCAN skips none.
        write(_encode(tuple(words)))
    for source in options.functions:
        write(_encode((b"FUNCTION", b"LOAD", source)))
    count = 0
    for database in filter(len, keyspace.databases):
        write(_encode((b"SELECT", b"%d" % database.index)))
        next_progress = count
        for values, expires in database.parts():
            for written in write_table(values, expires, write, one_by_one=bool(options.key_save_delay_us)):
                if options.key_save_delay_us:
                    delay_save(options.key_save_delay_us, count)
                if progress is not None and count >= next_progress:
                    next_progress = count + PROGRESS_KEYS
                    progress(count)
                count += written
    if options.saved_position:
        write(_encode((b"REPLCONF", b"GETACK", options.saved_position.encode())))


def write_table(
    values: dict[bytes, Any], expires: dict[bytes, int], write: Callable[[bytes], object], *, one_by_one: bool = False
) -> Iterator[int]:
    """Write the commands for a dict of keys. Yield the number of written keys now and then, or after each key.

    Do not change the dict meanwhile.
    """
    runs = snapshots.one_by_one if one_by_one else snapshots.command_runs
    for chunk, count, other_key, other_value in runs(values, expires, CHUNK_BYTES):
        if chunk:
            write(chunk)
        if other_key is not None:
            _write_key(other_key, other_value, expires.get(other_key), write)
        yield count + (other_key is not None)


def _write_key(key: bytes, value: Any, expire_ms: int | None, write: Callable[[bytes], object]) -> None:
    pieces: list[bytes] = []
    size = 0
    for words in commands_of(key, value, expire_ms):
        piece = _encode(tuple(words))
        pieces.append(piece)
        size += len(piece)
        if size >= CHUNK_BYTES:
            write(b"".join(pieces))
            pieces.clear()
            size = 0
    write(b"".join(pieces))


# Files --------------------------------------------------------------------------------------------------------


def temporary_names(pid: int) -> tuple[str, str]:
    """Return the names of a process's temporary files: the file being written, and the complete one."""
    return f"temp-rewriteaof-{pid}.aof", f"temp-rewriteaof-bg-{pid}.aof"


def rewrite_file(
    keyspace: Keyspace,
    path: str,
    options: SnapshotOptions,
    *,
    as_rdb: bool,
    log: Log,
    progress: Callable[[int], None] | None = None,
    on_error: Callable[[int | None], None] = lambda _error_number: None,
) -> bool:
    """Write a base to ``path`` through a temporary file in ``dir``; on an error, log it and return False."""
    settings, unix_s = options.settings, clock.system_unix_ms() // 1000
    temporary = os.path.join(settings.dir, temporary_names(MACHINE.process.pid())[0])
    replacement = Replacement(path, temporary)
    try:
        with replacement as file:
            write = SyncingFile(file).write if options.incremental_fsync else file.write
            if as_rdb:
                write_snapshot(keyspace, write, options, unix_s, progress)
            else:
                write_commands(keyspace, write, options, unix_s if settings.aof_timestamp_enabled else None, progress)
    except OSError as problem:
        match replacement.step:
            case "open":
                failed = "Opening the temp file for AOF rewrite in rewriteAppendOnlyFile()"
            case "rename":
                failed = "Error moving temp append only file on the final destination"
            case _:
                failed = "Write error writing append only file on disk"
        log("warning", f"{failed}: {problem.strerror}")
        on_error(problem.errno)
        return False
    return True
