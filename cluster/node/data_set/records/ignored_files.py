"""Chooses between ``dump.rdb`` and the AOF at startup, and preserves the file that is ignored.

``appendonly`` chooses, unless the node itself has written the other file later, as after ``CONFIG SET appendonly``
(:func:`is_snapshot_newer`, :func:`is_aof_newer`).

A later save or rewrite would destroy the ignored file. It is therefore kept as a safety snapshot, unless
the loaded data has its keys or newer versions (:func:`is_snapshot_superseded`, :func:`is_aof_superseded`).

The sidecar file ``<appendfilename>.snapshots`` (the "note") holds an identifier for the AOF, and the digests of the RDB
and AOF that are safe to discard. Each RDB records the identifier and the end of the AOF at the time of the save
(:class:`Stamp`), so saving need not update the sidecar. Directories written by Redis or Hashslot 0.2 have no sidecar,
so there the ignored file is kept once, unless a sample of its keys matches the loaded data.
"""

from __future__ import annotations

import contextlib
import enum
import os
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, NamedTuple

import attrs

from cluster.base import clock
from cluster.base.errors import ConfigError, RdbError, reason_of
from cluster.base.machine import MACHINE
from cluster.node.data_set.records.file_digests import aof_paths, aof_sidecar_base, content_digest
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.values import mix_value
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.aof_manifest import manifest_name
from cluster.store.persistence.aof_position import end_of_commands, read_aof_head
from cluster.store.persistence.rdb_reader import LoadPolicy, RdbParser, RdbSink, load_slices
from cluster.store.persistence.snapshot import AOF_FIELD, LEDGER_FIELD, SAVED_POSITION_FIELD
from cluster.store.persistence.snapshot_head import SnapshotHead, read_head
from cluster.store.recovery import sidecars
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot
from cluster.store.recovery.start_plan import Source
from cluster.store.replication.data_files import Provenance

if TYPE_CHECKING:
    from cluster.node.server import Server

SAMPLE_KEYS: Final = 10_000
SAMPLE_BYTES: Final = 8 << 20
"""A start compares at most this much of a snapshot with the loaded data."""
_NONE: Final = "-"
_AFTER: Final = "after"
"""The state in a stamp if the AOF gets no more writes, and the data continues or has replaced its data."""
_UNCONFIGURED: Final = "unconfigured"
"""The note's ``aof_digest`` while a node writes the AOF although it has started with ``appendonly no``."""


class Match(enum.Enum):
    """The outcome of comparing a snapshot with the loaded data."""

    NO = enum.auto()
    SAMPLE = enum.auto()
    """The first keys are equal, and so are the sizes of their databases."""
    ALL = enum.auto()


class Note(NamedTuple):
    """The content of the sidecar file."""

    aof_name: str
    snapshot_digest: str = _NONE
    aof_digest: str = _NONE


class Stamp(NamedTuple):
    """The identifier and end position of the AOF, as an RDB file records them when its save begins."""

    aof_name: str = ""
    state: str = ""
    end: str = ""


@attrs.frozen
class FileInfo:
    """The metadata of a snapshot, or of all files of an AOF."""

    digest: str = ""
    is_empty: bool = True


@attrs.frozen
class Directory:
    """The metadata of the data files of a node."""

    snapshot: FileInfo
    aof: FileInfo
    aof_end: str = ""
    stamp: Stamp = attrs.field(factory=Stamp)
    note: Note | None = None
    was_snapshot_put_in: bool = False

    @property
    def is_stamp_of_this_aof(self) -> bool:
        return self.note is not None and self.stamp.aof_name == self.note.aof_name

    @property
    def is_stamp_at_end_of_aof(self) -> bool:
        return self.is_stamp_of_this_aof and self.stamp.end == self.aof_end


# The rules ------------------------------------------------------------------------------------------------------


def is_snapshot_noted(directory: Directory) -> bool:
    """Return whether the note names the snapshot, or the node has saved it while the AOF got every write."""
    if directory.note is not None and directory.snapshot.digest == directory.note.snapshot_digest:
        return True  # The AOF started from newer data, or a master or a safety snapshot has this data.
    is_saved_beside_aof = directory.is_stamp_of_this_aof and directory.stamp.state == AofState.ON.value
    # An operator who puts an own backup back wants its keys, although clients have deleted them.
    return is_saved_beside_aof and not directory.was_snapshot_put_in


def is_snapshot_superseded(directory: Directory, compare: Callable[[], Match]) -> bool:
    """Return whether the data of the AOF has the keys of a snapshot that is not noted."""
    if directory.snapshot.is_empty:
        return True
    # A note knows every snapshot of its AOF. So this one is from a time without the AOF, or from elsewhere.
    return compare() is not Match.NO if directory.note is None else compare() is Match.ALL


def is_aof_superseded(directory: Directory) -> bool:
    """Return whether the data of the snapshot, if there is one, has the AOF's keys or newer versions."""
    if directory.note is not None and directory.aof.digest == directory.note.aof_digest:
        return True  # An earlier start has checked it, or a master's data has replaced it.
    return directory.aof.is_empty or directory.is_stamp_at_end_of_aof


def is_snapshot_newer(directory: Directory) -> bool:
    """Return whether the node has saved the snapshot after it had turned the AOF off.

    A node that has ignored the AOF at its start may have saved an empty data set, which must not win.
    """
    return directory.is_stamp_at_end_of_aof and directory.stamp.state == _AFTER


def is_aof_newer(directory: Directory) -> bool:
    """Return whether the node has turned the AOF on at run time, and written to it after its last snapshot.

    An operator who changes the configuration to ``appendonly no``, or puts a snapshot in, wants that snapshot.
    """
    if directory.note is None or directory.note.aof_digest != _UNCONFIGURED or directory.was_snapshot_put_in:
        return False
    if directory.snapshot.digest == directory.note.snapshot_digest:
        return True
    return directory.is_stamp_of_this_aof and _position(directory.stamp.end) < _position(directory.aof_end)


def _position(end: str) -> list[tuple[int, str]]:
    """Return the end of an AOF in a form that sorts as its numbers do."""
    return [(len(number), number) for number in end.split(".")]


# The node -------------------------------------------------------------------------------------------------------


class IgnoredFiles:
    """The data files of one server, and its note."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._note: Note | None = None
        self._own_aof_digest = _NONE if server.settings.appendonly else _UNCONFIGURED
        """What the note says about an AOF that this process writes."""
        self._has_data_of_aof = False
        self.has_single_file = False
        """True if the start has found the single AOF of Redis 6."""
        self._borrows_aof = False
        """True while ``appendonly`` is on only for the load."""

    def choose_source(self) -> Source:
        """Lock the data files, and decide which of them to load. Raises ConfigError."""
        server = self._server
        self._prefer_newer_aof()
        server.data_locks.update()
        if not server.settings.appendonly:
            return Source.SNAPSHOT
        self.has_single_file = MACHINE.files.exists(os.path.join(server.settings.dir, server.settings.appendfilename))
        server.aof.directory.upgrade()
        return Source.SNAPSHOT_INTO_AOF if self._must_load_snapshot() else Source.AOF

    def _prefer_newer_aof(self) -> None:
        """Turn ``appendonly`` on for the start if the AOF is newer than the snapshot. Not in a durable shard."""
        server = self._server
        if server.settings.appendonly or self._is_durable() or not server.aof.directory.manifest.files:
            return
        with contextlib.suppress(OSError):
            self._borrows_aof = is_aof_newer(self._directory())
        if self._borrows_aof:
            server.log.warning(
                "Loading the append-only file although appendonly is no, because it is newer than the snapshot. "
                f"To start without it, move {server.aof.directory.path('')} away."
            )
            server.config.note("appendonly", True)
            server.aof.state = AofState.ON

    def _is_durable(self) -> bool:
        return self._server.cluster is not None and self._server.cluster.rules.is_durable

    def resume_configured_persistence(self) -> None:
        """Turn ``appendonly`` off again after such a start."""
        if self._borrows_aof:
            self._server.config.note("appendonly", False)
            self._server.aof_adapter.appendonly_changed()
            self._server.keyspace.dirty += 1  # For the save points.
            with contextlib.suppress(ConfigError):
                self._server.data_locks.update()

    def _must_load_snapshot(self) -> bool:
        """Return whether a start with the AOF on must load the snapshot: the AOF is older or has never had data.

        Redis and Hashslot 0.2 create an empty AOF when they start with ``appendonly yes`` beside a snapshot.
        An AOF that a rewrite has emptied has a later base, or its note names the snapshot.
        """
        server = self._server
        manifest = server.aof.directory.manifest
        if not manifest.files:
            return MACHINE.files.exists(server.saving.path()) and not self._is_snapshot_of_neighbour()
        try:
            if server.data.own_files.of_snapshot is not Provenance.DECLARED and is_snapshot_newer(self._directory()):
                return True
            if manifest.base_number > 1 or not self._is_aof_untouched():
                return False
            head = read_head(server.saving.path())
            has_unknown_keys = head.is_snapshot and not head.is_empty and not is_snapshot_noted(self._directory())
            return has_unknown_keys and not self._is_snapshot_of_neighbour()
        except OSError:
            return False

    def _is_snapshot_of_neighbour(self) -> bool:
        """Return whether the snapshot may have the keys of another node in this directory."""
        is_own = self._server.data.own_files.of_snapshot in (Provenance.OWN, Provenance.DECLARED)
        return not is_own and self._server.data_locks.is_snapshot_shared()

    def review(self) -> None:
        """Keep the file that the start has ignored, unless a rule finds its keys. Call this before any write."""
        server = self._server
        if server.loader.last_load.has_omissions:  # The next save would destroy what Redis can read in that file.
            server.data.erase_guard.keep_loaded_files(SafetySnapshot("", Reason.REPAIRED))
        if not server.aof.directory.manifest.files:
            return
        try:
            directory = self._directory()
        except OSError as failure:
            server.log.warning(f"Cannot examine the data file that was ignored at startup: {reason_of(failure)}")
            return
        self._note = directory.note
        if server.settings.appendonly:
            self._has_data_of_aof = True
            self._review_snapshot(directory)
            self._write_note(aof_digest=self._own_aof_digest)
        else:
            self._has_data_of_aof = directory.is_stamp_at_end_of_aof and directory.stamp.state != AofState.OFF.value
            self._review_aof(directory)

    def _review_snapshot(self, directory: Directory) -> None:
        server, path = self._server, self._server.saving.path()
        if is_snapshot_noted(directory):
            return
        is_settled = server.data.source is not Source.AOF or is_snapshot_superseded(directory, self._compare)
        if not is_settled:
            server.log.warning(f"Not loading {path}, which may have keys that the append-only file lacks.")
            is_settled = server.data.erase_guard.keep_snapshot_file(path)
        self._write_note(snapshot_digest=directory.snapshot.digest if is_settled else _NONE)

    def _review_aof(self, directory: Directory) -> None:
        server = self._server
        if not is_aof_superseded(directory):
            server.log.warning(
                "Not loading the append-only file, because appendonly is no. "
                "That file may have writes which the loaded data lacks."
            )
            manifest = server.aof.directory.path(manifest_name(server.settings.appendfilename))
            has_grown = directory.is_stamp_of_this_aof  # Otherwise the snapshot may be the newer file.
            if not server.data.erase_guard.keep_aof_directory([manifest, *aof_paths(server)], is_proven=has_grown):
                self._note = None  # No later snapshot may claim to have the data of this AOF.
                return
        self._write_note(aof_digest=directory.aof.digest)

    # While the node runs ----------------------------------------------------------------------------------------

    def stamp(self) -> str:
        """Return the encoded :class:`Stamp` for a snapshot that begins now, or nothing."""
        if self._note is None:
            return ""
        server = self._server
        state = (AofState.ON if server.aof.state is AofState.ON else AofState.OFF).value
        is_aof_replaced = server.aof.state is AofState.WAIT_REWRITE and not self._is_durable()
        if self._has_data_of_aof and (is_aof_replaced or not server.settings.appendonly):
            state = _AFTER
        try:
            return " ".join(Stamp(self._note.aof_name, state, self._aof_end()))
        except OSError:
            return ""

    def aof_begun(self) -> None:
        """Note that a new AOF has the whole data set, and so supersedes the node's own snapshot."""
        is_foreign = self._server.data.own_files.was_snapshot_replaced()
        snapshot = _NONE if is_foreign else content_digest([self._server.saving.path()])
        self._has_data_of_aof = True
        self._write_note(snapshot_digest=snapshot, aof_digest=self._own_aof_digest)

    def aof_turned_off(self) -> None:
        """Note that the AOF gets no more writes. If no snapshot will ever supersede it, no start may prefer it."""
        server = self._server
        if self._note is None or server.settings.save:
            return
        if server.data.shutdown_snapshot.is_for_one_start or not MACHINE.files.exists(server.saving.path()):
            is_temporary = self._own_aof_digest == _UNCONFIGURED  # So a start need not keep it either.
            self._write_note(aof_digest=content_digest(aof_paths(server)) if is_temporary else _NONE)

    def snapshot_received(self) -> None:
        """Note that the snapshot is the master's, and replaces the data of the AOF."""
        if self._note is not None:
            self._has_data_of_aof = True
            snapshot, aof = content_digest([self._server.saving.path()]), content_digest(aof_paths(self._server))
            self._write_note(snapshot_digest=snapshot, aof_digest=_NONE if self._server.settings.appendonly else aof)

    # The files --------------------------------------------------------------------------------------------------

    def _read_note(self) -> Note | None:
        words = sidecars.SNAPSHOTS.read(aof_sidecar_base(self._server))
        return Note(*words) if len(words) == len(Note._fields) else None

    def _write_note(self, **digests: str) -> None:
        """Change the note, or create it. After a failure, the next start may keep a file without need."""
        old = self._read_note()
        note = (old or Note(self._server.run_id[:16]))._replace(**digests)
        self._note = note if note == old or sidecars.SNAPSHOTS.write(aof_sidecar_base(self._server), note) else old

    def _aof_end(self) -> str:
        """Return a fingerprint that changes with each write to the AOF, and with each rewrite. Raises OSError."""
        aof = self._server.aof
        manifest = aof.directory.manifest
        size = sum(map(end_of_commands, aof_paths(self._server)[-1:]))
        size += aof.buffer_bytes if aof.state is AofState.ON else 0  # Otherwise the buffer is for the next AOF.
        return f"{manifest.base_number}.{manifest.incr_number}.{size}"

    def _is_aof_untouched(self) -> bool:
        """Return whether the AOF has no key, function or command, and no sign of earlier ones. Raises OSError."""
        signs = (SAVED_POSITION_FIELD, LEDGER_FIELD, b"hashslot-written")  # The last is of Hashslot 0.3 and 0.4.
        return all(
            head.is_empty and head.aux.keys().isdisjoint(signs) for head in map(read_aof_head, aof_paths(self._server))
        )

    def _directory(self) -> Directory:
        """Collect the files' metadata. The manifest must list a file. Raises OSError."""
        path, paths = self._server.saving.path(), aof_paths(self._server)
        head = read_head(path) if MACHINE.files.exists(path) else SnapshotHead(is_empty=True)
        snapshot = FileInfo(content_digest([path]), head.is_empty)
        aof = FileInfo(content_digest(paths), all(read_aof_head(each).is_empty for each in paths))
        was_put_in = self._server.data.own_files.of_snapshot in (Provenance.REPLACED, Provenance.DECLARED)
        return Directory(snapshot, aof, self._aof_end(), _stamp_of(head), self._read_note(), was_put_in)

    def _compare(self) -> Match:
        return compare(self._server.saving.path(), self._server.keyspace)


def _stamp_of(head: SnapshotHead) -> Stamp:
    words = head.aux.get(AOF_FIELD, b"").decode("latin-1").split()
    return Stamp(*words) if len(words) == len(Stamp._fields) else Stamp()


class _Comparison(RdbSink):
    """A receiver that looks for the keys of a snapshot in the loaded data."""

    def __init__(self, keyspace: Keyspace) -> None:
        self._databases = keyspace.databases
        self.has_equal_values = self.has_equal_sizes = True

    def key(self, database: int, key: bytes, value: Any, *_times: int | None) -> None:
        loaded = self._databases[database].peek(key)
        self.has_equal_values &= loaded is not None and _digest(loaded) == _digest(value)

    def resize(self, database: int, keys: int, expires: int) -> None:
        self.has_equal_sizes &= keys == len(self._databases[database])


def _digest(value: Any) -> bytes:
    return mix_value(EMPTY_DIGEST, value, expires=False)


def compare(path: str, keyspace: Keyspace) -> Match:
    """Compare the beginning of a snapshot with the loaded data. A file that cannot be read does not match."""
    return _feed(_Comparison(keyspace), path, keyspace)


def has_same_data(path: str, keyspace: Keyspace) -> bool:
    """Return whether the data is that of a snapshot, as far as a sample shows. For an AOF, return False."""
    sink = _Comparison(keyspace)
    return _feed(sink, path, keyspace) is not Match.NO and sink.has_equal_values and sink.has_equal_sizes


def _feed(sink: _Comparison, path: str, keyspace: Keyspace) -> Match:
    try:
        with MACHINE.files.open_file(path, "rb", buffering=0) as file:
            size = MACHINE.files.fstat(file.fileno()).st_size
            parser = RdbParser(sink, LoadPolicy(False, clock.unix_ms(), len(keyspace.databases), size))
            for _offset in load_slices(parser, file, SAMPLE_KEYS // 10):
                if not sink.has_equal_values:
                    return Match.NO
                if parser.counts.keys_loaded > SAMPLE_KEYS or file.tell() > SAMPLE_BYTES:
                    return Match.SAMPLE if sink.has_equal_sizes else Match.NO
    except (OSError, RdbError):
        return Match.NO
    return Match.ALL
