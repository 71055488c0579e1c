"""Reads the data files and their records once, at the start. store/recovery/start_plan.py draws the conclusions."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base.machine import MACHINE
from cluster.node.data_set.records.file_digests import (
    aof_base_by_name,
    aof_paths,
    aof_sidecar_base,
    content_digest,
    inode_checksums,
)
from cluster.node.data_set.records.own_files import record_base, save_of
from cluster.store.persistence.aof_position import end_of_commands, position_of_snapshot, read_aof_head
from cluster.store.persistence.snapshot import AOF_FIELD, LEDGER_FIELD, SAVED_POSITION_FIELD
from cluster.store.persistence.snapshot_head import read_head
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import FileRecord, Stamp, parse_note, parse_record
from cluster.store.recovery.start_plan import FoundAof, FoundSnapshot, Survey

if TYPE_CHECKING:
    from cluster.node.server import Server

_SIGNS_OF_DATA: Final = (
    SAVED_POSITION_FIELD,
    LEDGER_FIELD,
    b"hashslot-written",
)  # The last is of Hashslot 0.3 and 0.4.


def take_survey(server: Server, *, is_aof_of_redis_6: bool) -> Survey:
    """The manifest of the AOF and the list of replicas must have been read, and the files locked."""
    base = record_base(server)
    record = parse_record(sidecars.FILES.read(base))
    snapshot = _snapshot(server, base, record or FileRecord())
    aof = attrs.evolve(_aof(server, base, record or FileRecord()), is_of_redis_6=is_aof_of_redis_6)
    if server.settings.appendonly and snapshot.exists and aof.is_untouched:  # The probe takes a neighbour's lock.
        snapshot = attrs.evolve(snapshot, is_shared=server.data_locks.is_snapshot_shared())
    return Survey(
        snapshot=snapshot,
        aof=aof,
        record=record,
        note=parse_note(sidecars.SNAPSHOTS.read(aof_sidecar_base(server))) if aof.is_listed else None,
        is_declared=record is None and sidecars.is_restore_declared(base),
        is_replica=server.loader.is_replica(),
        is_durable=server.cluster is not None and server.cluster.rules.is_durable,
        unfinished_refills=server.data.refill.replicas.unfinished,
    )


def _snapshot(server: Server, base: str, record: FileRecord) -> FoundSnapshot:
    path = server.saving.path()
    if not MACHINE.files.exists(path):
        return FoundSnapshot()
    digest = content_digest([path])
    try:
        head = read_head(path)
    except OSError:
        return FoundSnapshot(exists=True, digest=digest, is_readable=False)
    stamp = head.aux.get(AOF_FIELD, b"").decode("latin-1").split()
    return FoundSnapshot(
        exists=True,
        digest=digest,
        is_empty=head.is_empty,
        was_copied=record.has_other_inodes(inode_checksums(base, {digest: path})),
        history=position_of_snapshot(head.aux).history,
        is_rdb=head.is_snapshot,
        save=save_of(head),
        made_unix_s=int(made) if (made := head.aux.get(b"ctime", b"")).isdigit() and len(made) < 20 else 0,
        stamp=Stamp(*stamp) if len(stamp) == len(Stamp._fields) else Stamp(),
    )


def _aof(server: Server, base: str, record: FileRecord) -> FoundAof:
    directory, paths = server.aof.directory, aof_paths(server)
    if not paths:
        return FoundAof()
    manifest = directory.manifest
    found = FoundAof(is_listed=True, exists=any(map(MACHINE.files.exists, paths)), digest=content_digest(paths))
    try:
        heads = [read_aof_head(path) for path in paths]
        end = manifest.base_number, manifest.incr_number, end_of_commands(paths[-1])
        last_bytes, is_torn = _tail(paths[-1]) if manifest.incrs else (0, False)
        changed_unix_s = max(int(MACHINE.files.stat(path).st_mtime) for path in paths)
    except OSError:
        return attrs.evolve(found, is_readable=False)
    is_empty = all(head.is_empty for head in heads)
    has_had_data = manifest.base_number > 1 or any(name in head.aux for head in heads for name in _SIGNS_OF_DATA)
    return attrs.evolve(
        found,
        is_empty=is_empty,
        was_copied=record.has_other_inodes(inode_checksums(base, aof_base_by_name(server))),
        history=server.data.history_tracker.position_of_aof.history,
        is_untouched=is_empty and not has_had_data,
        end=end,
        last_bytes=last_bytes,
        changed_unix_s=changed_unix_s,
        is_torn=is_torn,
    )


def _tail(path: str) -> tuple[int, bool]:
    """Return the size of an incr file, and whether it ends inside a line. Raises OSError."""
    with MACHINE.files.open_file(path, "rb") as file:
        size = file.seek(0, os.SEEK_END)
        file.seek(max(size - 2, 0))
        return size, file.read() not in (b"", b"\r\n")
