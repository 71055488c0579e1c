"""The start's answer to one question: do the loaded files prove that a data set without keys is right?

An append-only file has every write, so its proof is final. A snapshot proves it only up to its offset, because a crash
can have lost later writes. See cluster/persistence/write_mark.py for the mark in the files.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.machine import MACHINE
from cluster.persistence.write_mark import WRITTEN_ANNOTATION

if TYPE_CHECKING:
    from cluster.node.server import Server

_HEAD_BYTES: Final = 64
"""The annotation follows at most a timestamp."""


def note_load(server: Server) -> None:
    """Take the mark of an append-only file, or the offset of an emptied snapshot, at the end of the start's load."""
    mark, state, cluster = server.saving.saver.write_mark, server.replication.state, server.cluster
    if server.aof_adapter.has_loaded_aof:
        folder = server.aof.folder
        has_commands = any(folder.size(file.name) for file in folder.manifest.incrs)
        mark.is_set |= has_commands or _has_annotation(server) or any(map(len, server.keyspace.databases))
    is_master = not state.is_replica if cluster is None else cluster.myself.is_master and cluster.rules.can_lose_data
    if is_master and is_emptied_snapshot(server) and server.replication.feed.backlog is None:
        # The stream goes on from there, under a new id. From 0, a stale replica would seem to be ahead.
        state.master_repl_offset = mark.loaded_offset


def has_logged_writes(server: Server) -> bool:
    """Return whether the start has loaded an append-only file of a data set that has been written to."""
    return server.aof_adapter.has_loaded_aof and server.saving.saver.write_mark.is_set


def is_emptied_snapshot(server: Server) -> bool:
    """Return whether the start has loaded a snapshot whose keys were all deleted, or have expired.

    A server without save points does not keep its snapshot current, so that file proves nothing.
    """
    settings, is_empty = server.settings, not any(map(len, server.keyspace.databases))
    is_snapshot = not server.aof_adapter.has_loaded_aof
    return bool(settings.save) and is_snapshot and is_empty and server.saving.saver.write_mark.is_set


def _has_annotation(server: Server) -> bool:
    folder = server.aof.folder
    if folder.manifest.base is None:
        return False
    try:
        with MACHINE.files.open_file(folder.path(folder.manifest.base.name), "rb") as file:
            return WRITTEN_ANNOTATION in file.read(_HEAD_BYTES)
    except OSError:
        return False
