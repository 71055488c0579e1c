"""Digests of the snapshot and of the append-only file, by which a start notices that an operator has replaced them.

A digest covers the size and both ends of each file, so its cost does not depend on the data. A snapshot has its time at
the beginning and its checksum at the end.
"""

from __future__ import annotations

import hashlib
import os
import re
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

from cluster.failover.failback import Files
from cluster.machine import MACHINE
from cluster.node.persistence.emptied_files import has_logged_writes, was_emptied

if TYPE_CHECKING:
    from cluster.node.server import Server

END_BYTES: Final = 4096
DIGEST_BYTES: Final = 8
COPY_S: Final = 0.1
"""Files that were written within this time count as copied together."""
SAVE_S: Final = 2
SAVE_BYTES_PER_S: Final = 1_000_000
"""A slow save takes SAVE_S, and a second for this many bytes."""
_CREATION_TIME: Final = re.compile(rb"\xfa\x05ctime\xc2(.{4})", re.DOTALL)
"""The auxiliary field of a snapshot that has the start of its save, in seconds since 1970."""


def left_files(server: Server, *, has_saved: bool) -> list[Files]:
    """Return the files that a shutdown leaves. ``has_saved``: it has written a snapshot.

    A snapshot that an operator has put in place is left out, so the next start takes it for a backup.
    """
    is_foreign = not server.settings.appendonly and server.saving.saver.was_file_replaced()
    return [
        Files(*_digests([] if is_foreign else [server.saving.path()]), is_current=has_saved),
        Files(*_digests(_aof_paths(server)), is_current=server.settings.appendonly),
    ]


def loaded_files(server: Server) -> Files:
    """Return the files that the start has loaded."""
    if not server.aof_adapter.has_loaded_aof:
        paths, is_leftover = [server.saving.path()], _is_snapshot_older_than_nodes_conf(server)
        is_copy, has_lost_aof = _is_copy(paths[0]), server.ignored_files.has_snapshot_lost_its_aof()
        is_never_renewed = server.settings.appendonly and not server.settings.save
        return Files(
            *_digests(paths),
            was_emptied=was_emptied(server),
            is_leftover=is_leftover or (has_lost_aof and not is_copy),
            lacks_later_writes=is_never_renewed or has_lost_aof,
            is_copy=is_copy,
        )
    paths = _aof_paths(server)
    return Files(
        *_digests(paths),
        has_writes=has_logged_writes(server),
        was_emptied=was_emptied(server),
        is_copy=any(map(_is_copy, paths[:1])),
    )


def content_digest(paths: Iterable[str]) -> str:
    """Return a digest that a copy of the files has too. Missing files count as empty ones."""
    return _digests(paths)[0]


def _is_copy(path: str) -> bool:
    """Return whether a snapshot was copied into place, which shows in a timestamp later than its save."""
    try:
        with MACHINE.files.open_file(path, "rb") as file:
            status, found = MACHINE.files.fstat(file.fileno()), _CREATION_TIME.search(file.read(END_BYTES))
    except OSError:
        return False
    if found is None:
        return False
    return status.st_ctime > int.from_bytes(found[1], "little") + SAVE_S + status.st_size / SAVE_BYTES_PER_S


def _is_snapshot_older_than_nodes_conf(server: Server) -> bool:
    nodes_conf = os.path.join(server.settings.dir, server.settings.cluster_config_file)
    try:
        # A copy can keep the time of modification, but not the time of the last change of status.
        stat = MACHINE.files.stat
        return stat(server.saving.path()).st_ctime + COPY_S < stat(nodes_conf).st_mtime
    except OSError:
        return False


def _aof_paths(server: Server) -> list[str]:
    directory = server.aof.directory
    return [directory.path(file.name) for file in directory.manifest.files]


def _digests(paths: Iterable[str]) -> tuple[str, str]:
    """Return a digest of the content, and one that includes the times of change. Empty files add nothing."""
    content, times = hashlib.blake2b(digest_size=DIGEST_BYTES), []
    for path in paths:
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                status = MACHINE.files.fstat(file.fileno())
                head = file.read(END_BYTES)
                file.seek(max(status.st_size - END_BYTES, 0))
                tail = file.read(END_BYTES)
        except OSError:
            continue
        if head:
            content.update(b"%d:%b%b" % (status.st_size, head, tail))
            times.append(status.st_mtime_ns)
    stamp = content.copy()
    stamp.update(repr(times).encode())
    return content.hexdigest(), stamp.hexdigest()
