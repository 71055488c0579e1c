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
from typing import Any, BinaryIO, Final

import attrs

from cluster.admin.errors import Refused, refusing_os_errors
from cluster.base.machine import MACHINE
from cluster.slots.hashing import SLOT_COUNT

FORMAT_VERSION: Final = 1
MANIFEST_NAME: Final = "manifest.json"
FUNCTIONS_NAME: Final = "functions.dump"
USERS_NAME: Final = "users.acl"
_READ_BYTES: Final = 1 << 20
_MANIFEST_BYTES_MAX: Final = 64 << 20


@attrs.frozen
class File:
    """A file in the directory of a backup."""

    name: str
    size: int
    sha256: str


@attrs.frozen
class ShardFile:
    """The RDB file of one master, and the state of that master at the moment of the backup."""

    file: File
    slots: tuple[tuple[int, int], ...]  # Inclusive ranges.
    migrating: tuple[int, ...] = ()  # Own slots of which another shard has keys too.
    importing: tuple[int, ...] = ()  # Slots of other shards that move here key by key.
    keys: Mapping[int, int] = attrs.field(factory=dict)
    """The key count of each database according to INFO. The file can also contain hidden keys."""
    node_id: str = ""
    address: str = ""
    version: str = ""
    used_memory: int = 0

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
    """The description of a whole backup."""

    format_version: int
    created_unix_ms: int
    shards: tuple[ShardFile, ...]
    functions: File | None = None  # The reply to FUNCTION DUMP. None: there are no functions.
    users: File | None = None  # The lines of ACL LIST. None: they could not be read.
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
    """Return the content of the manifest's file."""
    return json.dumps(attrs.asdict(manifest), indent=1) + "\n"


def read_manifest(directory: str | os.PathLike[str]) -> Manifest:
    """Read the manifest of a backup. Raises Refused with the cause if it is missing, damaged or too new."""
    path = os.path.join(directory, MANIFEST_NAME)
    try:
        with refusing_os_errors(f"Cannot read {path}"), MACHINE.files.open_file(path, "rb") as file:
            return _manifest(json.loads(file.read(_MANIFEST_BYTES_MAX)))
    except KeyError as error:
        raise Refused(f"[ERR] {path} is damaged: the field {error} is missing") from None
    except (ValueError, TypeError, RecursionError) as error:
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
    digest = hashlib.sha256()
    while chunk := file.read(_READ_BYTES):
        digest.update(chunk)
    if digest.hexdigest() != expected.sha256:
        raise Refused(f"[ERR] {path} is damaged: its checksum does not match the manifest.")


def _manifest(value: object) -> Manifest:
    fields = _typed(value, dict)
    version = _count(fields["format_version"])
    if version != FORMAT_VERSION:
        raise Refused(f"[ERR] The backup has format {version}, and this program reads only format {FORMAT_VERSION}.")
    shards = tuple(map(_shard, _typed(fields["shards"], list)))
    ranges = sorted(pair for shard in shards for pair in shard.slots)
    if [first for first, _ in ranges] + [SLOT_COUNT] != [0] + [last + 1 for _, last in ranges]:
        raise ValueError("its shards do not cover every slot exactly once")
    functions, users = (None if fields[name] is None else _file(fields[name]) for name in ("functions", "users"))
    node_ids = tuple(_typed(node_id, str) for node_id in _typed(fields.get("node_ids", []), list))
    allows_shrinking = _typed(fields.get("allows_shrinking", False), bool)
    has_exact_users = _typed(fields.get("has_exact_users", False), bool)
    created_unix_ms = _count(fields["created_unix_ms"])
    server = None if fields.get("server") is None else _server(_typed(fields["server"], dict))
    return Manifest(
        version, created_unix_ms, shards, functions, users, node_ids, allows_shrinking, has_exact_users, server
    )


def _server(fields: Mapping[str, object]) -> SingleServer:
    history = tuple(_typed(replid, str) for replid in _typed(fields["history"], list))
    return SingleServer(_typed(fields["run_id"], str), _typed(fields["started_unix_ms"], int), history)


def _shard(value: object) -> ShardFile:
    fields = _typed(value, dict)
    slots = tuple((_slot(first), _slot(last)) for first, last in _typed(fields["slots"], list))
    if any(first > last for first, last in slots):
        raise ValueError("a range of slots ends before it begins")
    return ShardFile(
        file=_file(fields["file"]),
        slots=slots,
        migrating=tuple(map(_slot, _typed(fields["migrating"], list))),
        importing=tuple(map(_slot, _typed(fields["importing"], list))),
        keys={_count(int(database)): _count(count) for database, count in _typed(fields["keys"], dict).items()},
        node_id=_typed(fields["node_id"], str),
        address=_typed(fields["address"], str),
        version=_typed(fields["version"], str),
        used_memory=_count(fields["used_memory"]),
    )


def _file(value: object) -> File:
    fields = _typed(value, dict)
    name = _typed(fields["name"], str)
    if name in ("", os.curdir, os.pardir) or os.sep in name or not name.isprintable():
        raise ValueError(f"{name!r} is not a file name")
    return File(name, _count(fields["size"]), _typed(fields["sha256"], str))


def _slot(value: object) -> int:
    slot = _count(value)
    if slot >= SLOT_COUNT:
        raise ValueError(f"{slot} is not a slot")
    return slot


def _count(value: object) -> int:
    count: int = _typed(value, int)
    if count < 0:
        raise ValueError(f"{count} is negative")
    return count


def _typed(value: object, kind: type) -> Any:
    if type(value) is not kind:
        raise TypeError(f"expected {kind.__name__}, found {type(value).__name__}")
    return value
