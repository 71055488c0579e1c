"""The manifest of a backup: its files, their checksums, and the hash slots for which each file is authoritative.

Every slot is in the ``slots`` of exactly one shard; a single server is one shard with all slots. File names are never
paths.

A key belongs to the backup if its slot is in its shard's ``slots`` or ``importing``. Other keys in the file are hidden
duplicates from an atomic slot migration. If both ends of an open slot have a key, the owner's value wins, because that
is the one that clients see.
"""

from __future__ import annotations

import hashlib
import json
import os
from collections.abc import Mapping
from io import BufferedIOBase
from typing import Annotated, BinaryIO, Final, TypeAlias, cast

import attrs
import msgspec

from cluster.admin.backups.file_names import MANIFEST_NAME
from cluster.admin.errors import Refused, refusing_os_errors
from cluster.base.machine import MACHINE
from cluster.slots.hashing import SLOT_COUNT

FORMAT_VERSION: Final = 1
_MANIFEST_BYTES_MAX: Final = 64 << 20

_Count: TypeAlias = Annotated[int, msgspec.Meta(ge=0)]
_Slot: TypeAlias = Annotated[int, msgspec.Meta(ge=0, lt=SLOT_COUNT)]


@attrs.frozen
class File:
    name: str
    size: _Count
    sha256: str


@attrs.frozen
class ShardFile:
    """The RDB file of one master, and the state of that master at the moment of the backup."""

    file: File
    slots: tuple[tuple[_Slot, _Slot], ...]  # Inclusive ranges.
    migrating: tuple[_Slot, ...]  # Own slots of which another shard has keys too.
    importing: tuple[_Slot, ...]  # Slots of other shards that move here key by key.
    keys: Mapping[_Count, _Count]
    """The key count of each database according to INFO. The file can also contain hidden keys."""
    node_id: str
    address: str
    version: str
    used_memory: _Count

    @property
    def owned_slots(self) -> set[int]:
        return {slot for first, last in self.slots for slot in range(first, last + 1)}


@attrs.frozen
class SingleServer:
    """The identity of a server outside a cluster, which has no node id."""

    run_id: str
    started_unix_ms: int
    history: tuple[str, ...]  # The replication ids from which its data descends, the present one first.


@attrs.frozen
class Manifest:
    format_version: int
    created_unix_ms: _Count
    shards: tuple[ShardFile, ...]
    functions: File | None  # The reply to FUNCTION DUMP. None: there are no functions.
    users: File | None  # The lines of ACL LIST. None: they could not be read.
    node_ids: tuple[str, ...] = ()  # Of all nodes. Empty for a single server, and in backups of 0.2.
    allows_shrinking: bool = False  # The operator has accepted that older backups have far more keys.
    has_exact_users: bool = False  # Users with ambiguous lines were left out. Before 0.5, ``restore`` must check that.
    server: SingleServer | None = None  # None for a cluster, and before 0.9.

    @property
    def files(self) -> list[File]:
        """All files but the manifest itself."""
        return [shard.file for shard in self.shards] + [file for file in (self.functions, self.users) if file]

    @property
    def key_count(self) -> int:
        return sum(sum(shard.keys.values()) for shard in self.shards)


def manifest_text(manifest: Manifest) -> str:
    return json.dumps(attrs.asdict(manifest), indent=1) + "\n"


def read_manifest(directory: str | os.PathLike[str]) -> Manifest:
    """Read the manifest of a backup. Raises Refused with the cause if it is missing, damaged or too new."""
    path = os.path.join(directory, MANIFEST_NAME)
    try:
        with refusing_os_errors(f"Cannot read {path}"), MACHINE.files.open_file(path, "rb") as file:
            return _manifest(json.loads(file.read(_MANIFEST_BYTES_MAX)))
    except (ValueError, RecursionError) as error:
        raise Refused(f"[ERR] {path} is damaged: {error}") from None


def verify(directory: str | os.PathLike[str], manifest: Manifest) -> None:
    """Compare size and checksum of all files with the manifest. Raises Refused for the first difference."""
    for expected in manifest.files:
        path = os.path.join(directory, expected.name)
        with refusing_os_errors(f"Cannot read {path}"), MACHINE.files.open_file(path, "rb") as file:
            verify_content(path, file, expected)


def verify_content(path: str, file: BinaryIO, expected: File) -> None:
    """Compare an open file with its description. Raises Refused and OSError."""
    size = file.seek(0, os.SEEK_END)
    if size != expected.size:
        raise Refused(f"[ERR] {path} has {size} bytes, but the manifest says {expected.size}.")
    file.seek(0)
    if hashlib.file_digest(cast(BufferedIOBase, file), "sha256").hexdigest() != expected.sha256:
        raise Refused(f"[ERR] {path} is damaged: its checksum does not match the manifest.")


def _manifest(fields: object) -> Manifest:
    """Validate the parsed JSON of a manifest. Raises ValueError, and Refused for another format."""
    if isinstance(fields, dict) and (version := fields.get("format_version", FORMAT_VERSION)) != FORMAT_VERSION:
        raise Refused(f"[ERR] The backup has format {version!r}, and this program reads only format {FORMAT_VERSION}.")
    manifest = msgspec.convert(fields, Manifest, str_keys=True)
    ranges = sorted(pair for shard in manifest.shards for pair in shard.slots)
    if any(first > last for first, last in ranges):
        raise ValueError("a range of slots ends before it begins")
    if [first for first, _ in ranges] + [SLOT_COUNT] != [0] + [last + 1 for _, last in ranges]:
        raise ValueError("its shards do not cover every slot exactly once")
    for name in (file.name for file in manifest.files):
        if name in ("", os.curdir, os.pardir) or os.sep in name or not name.isprintable():
            raise ValueError(f"{name!r} is not a file name")
    return manifest
