"""Reads ``<appendfilename>.origin``, in which releases up to 0.9 name the replication history of the AOF.

    <CRC-32> <fingerprint of the base> <size of all files> <replication history>

It counts only if the files have exactly that size, as after a shutdown. The first heading replaces it.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.files.atomic_files import remove_quietly
from cluster.base.machine import MACHINE
from cluster.node.data_set.records.file_digests import aof_paths, aof_sidecar_base
from cluster.store.persistence.aof_position import base_fingerprint
from cluster.store.recovery import sidecars
from cluster.store.replication.history import ReplicationHistory, parse_history

if TYPE_CHECKING:
    from cluster.node.server import Server


def read(server: Server) -> ReplicationHistory:
    """Return the history, or an empty one. Raises OSError."""
    words = sidecars.ORIGIN.read(aof_sidecar_base(server))
    is_exact = words and words[:2] == [base_fingerprint(server.aof.directory), str(_size_bytes(server))]
    return parse_history(" ".join(words[2:])) if is_exact else ReplicationHistory()


def remove(server: Server) -> None:
    """Remove the record, as soon as the heading that replaces it is on the disk."""
    path = aof_sidecar_base(server) + sidecars.ORIGIN.suffix
    if MACHINE.files.exists(path):
        server.aof.make_durable()
        if server.aof.last_write_ok and not server.aof.marks.is_outdated:
            remove_quietly(path)


def _size_bytes(server: Server) -> int:
    return sum(MACHINE.files.stat(path).st_size for path in aof_paths(server))
