"""Digests of the snapshot and of the append-only file, by which a start notices that an operator has replaced them.

A digest covers the size and both ends of each file, so its cost does not depend on the data. A snapshot has its time at
the beginning and its checksum at the end.
"""

from __future__ import annotations

import contextlib
import hashlib
import zlib
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import DIGEST_BYTES

if TYPE_CHECKING:
    from cluster.node.server import Server

END_BYTES: Final = 4096
_EDIT_OF_0_4: Final = b"hashslot-stop\x11aiekfihldkeidoncn", b"hashslot-stop\x11aaaaaaaaaaaaaaaaa"
"""Hashslot 0.4 changed this field of a snapshot at shutdown, and recorded the digest of the unchanged file."""


def aof_paths(server: Server) -> list[str]:
    """Return the files in the manifest of the append-only file."""
    directory = server.aof.directory
    return [directory.path(file.name) for file in directory.manifest.files]


def aof_sidecar_base(server: Server) -> str:
    return server.aof.directory.path(server.settings.appendfilename)


def aof_base_by_name(server: Server) -> dict[str, str]:
    """Return the base of the append-only file, if any, for :func:`inode_checksums`."""
    directory = server.aof.directory
    return {} if (base := directory.manifest.base) is None else {f"base{base.number}": directory.path(base.name)}


def inode_checksums(record_base: str, files: Mapping[str, str]) -> dict[str, str]:
    """Return checksums that a copy changes, for the record and for some files.

    Each file has a name for its version, so that a save which the record has missed is not compared.
    """
    checksums = {}
    for name, path in {"record": record_base + sidecars.FILES.suffix, **files}.items():
        with contextlib.suppress(OSError):
            status = MACHINE.files.stat(path)
            modified_ns = 0 if name == "record" else status.st_mtime_ns
            checksums[name] = f"{zlib.crc32(b'%d %d' % (status.st_ino, modified_ns)):x}"
    return checksums


def content_digest(paths: Iterable[str]) -> str:
    """Return a digest that a copy of the files has too. Missing and empty files add nothing."""
    content = hashlib.blake2b(digest_size=DIGEST_BYTES)
    for path in paths:
        try:
            with MACHINE.files.open_file(path, "rb") as file:
                size = MACHINE.files.fstat(file.fileno()).st_size
                head = file.read(END_BYTES).replace(*_EDIT_OF_0_4, 1)
                tail_start = max(size - END_BYTES, 0)
                file.seek(max(tail_start, len(head)))
                tail = head[tail_start:] + file.read(END_BYTES)
        except OSError:
            continue
        if head:
            content.update(b"%d:%b%b" % (size, head, tail))
    return content.hexdigest()
