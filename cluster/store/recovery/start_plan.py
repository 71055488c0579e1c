"""Decides what a start does with the files that it finds: a pure function from a :class:`Survey` to a :class:`Plan`.

node/data_set/survey.py reads the files, and node/data_set/start.py carries the plan out.
docs/how-it-works/master-restart.md explains the rules to operators, and file_records.py has the invariants of the
records.
"""

from __future__ import annotations

import enum
from typing import Final

import attrs

from cluster.base.settings import Settings
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.recovery.file_records import AFTER, NO_CONTENT, NONE, UNCONFIGURED, Ending, FileRecord, Note, Stamp
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State
from cluster.store.replication.data_files import DataFiles, Provenance
from cluster.store.replication.history import ReplicationHistory, parse_span, with_ancestor

UNFINISHED_MAX: Final = 3
"""After this many starts have ended during a refill, the master starts without one. The data may not fit."""


@attrs.frozen
class Found:
    """What a start finds of the snapshot, or of all files of the AOF."""

    exists: bool = False
    digest: str = NO_CONTENT
    is_empty: bool = True
    """True if it has no key, function or command."""
    is_readable: bool = True
    was_copied: bool = False
    """True if it, or the record, has another inode or modification time than the record names."""
    history: ReplicationHistory = attrs.field(factory=ReplicationHistory)


@attrs.frozen
class FoundSnapshot(Found):
    is_rdb: bool = False
    save: tuple[str, int] | None = None
    """The run id of the process that has saved it, and the number of that save."""
    stamp: Stamp = attrs.field(factory=Stamp)
    made_unix_s: int = 0
    """The time that it states."""
    is_shared: bool = False
    """True if another running node has the same file."""


@attrs.frozen
class FoundAof(Found):
    is_listed: bool = False
    """True if a manifest lists a file, which need not exist."""
    is_untouched: bool = True
    """True if it has never had data, like the AOF that Redis creates when it starts beside a snapshot."""
    is_of_redis_6: bool = False
    """True if this start has adopted a single file."""
    end: tuple[int, int, int] = (0, 0, 0)
    """The numbers of its base and of its last incr file, and where the commands of its last file end."""
    last_bytes: int = 0
    """The size of its last incr file."""
    changed_unix_s: int = 0
    """The latest modification time of its files. A copy of them can only have a later one."""
    is_torn: bool = False
    """True if it ends inside a line."""


@attrs.frozen(kw_only=True)
class Survey:
    """All that a start knows before it loads anything."""

    snapshot: FoundSnapshot = attrs.field(factory=FoundSnapshot)
    aof: FoundAof = attrs.field(factory=FoundAof)
    record: FileRecord | None = None
    note: Note | None = None
    is_declared: bool = False
    """True if an operator has written ``restore`` in the place of the record."""
    is_replica: bool = False
    is_durable: bool = False
    unfinished_refills: int = 0


class Source(enum.Enum):
    """The file that a start loads."""

    SNAPSHOT = enum.auto()
    AOF = enum.auto()
    SNAPSHOT_INTO_AOF = enum.auto()
    """The AOF is on, but missing, empty or older. It begins anew with the data of the snapshot."""


class Ignored(enum.Enum):
    """What becomes of the file that a start does not load. A later save or rewrite would destroy it."""

    NOTED = enum.auto()
    """The records say already that the loaded data has its keys or newer versions."""
    SUPERSEDED = enum.auto()
    """There is none, or the loaded data has its keys or newer versions."""
    KEPT_UNLESS_SAMPLE_MATCHES = enum.auto()
    KEPT_UNLESS_ALL_MATCH = enum.auto()
    KEPT_AS_PRECAUTION = enum.auto()
    KEPT = enum.auto()
    KEPT_WITH_ALARM = enum.auto()


@attrs.frozen
class Plan:
    source: Source
    files: DataFiles
    """The files of that source."""
    may_refill: bool
    ignored: Ignored


def plan_start(survey: Survey, settings: Settings) -> Plan:
    source = choose_source(survey, settings)
    files = describe(survey, source)
    return Plan(source, files, may_refill(survey, files, settings), ignored_file(survey, source))


# Which file is loaded -----------------------------------------------------------------------------------------------


def choose_source(survey: Survey, settings: Settings) -> Source:
    """``appendonly`` chooses, unless the node itself has written the other file later, as after CONFIG SET.

    Redis would start empty if the AOF is on but missing, and then overwrite the snapshot.
    """
    snapshot, aof, provenance = survey.snapshot, survey.aof, _provenance_of_snapshot(survey)
    is_readable = snapshot.is_readable and aof.is_readable
    if not settings.appendonly:
        return Source.AOF if is_readable and not survey.is_durable and _is_aof_newer(survey) else Source.SNAPSHOT
    is_of_neighbour = snapshot.is_shared and provenance not in (Provenance.OWN, Provenance.DECLARED)
    if not aof.is_listed:
        needs_snapshot = snapshot.exists and not is_of_neighbour
    else:
        has_unknown_keys = snapshot.is_rdb and not (snapshot.is_empty or is_of_neighbour or _is_snapshot_noted(survey))
        needs_snapshot = is_readable and (_is_snapshot_newer(survey) or (aof.is_untouched and has_unknown_keys))
    return Source.SNAPSHOT_INTO_AOF if needs_snapshot else Source.AOF


def _is_snapshot_newer(survey: Survey) -> bool:
    """Return whether the node has saved the snapshot after it had turned the AOF off.

    A node that has ignored the AOF at its start may have saved an empty data set, which must not win.
    """
    return not survey.is_declared and is_saved_at_end_of_aof(survey) and survey.snapshot.stamp.state == AFTER


def _is_aof_newer(survey: Survey) -> bool:
    """Return whether the node has turned the AOF on at run time, and written to it after its last snapshot.

    An operator who changes the configuration to ``appendonly no``, or puts a snapshot in, wants that snapshot.
    """
    note = survey.note
    if not survey.aof.is_listed or note is None or note.aof_digest != UNCONFIGURED or _was_snapshot_put_in(survey):
        return False
    if survey.snapshot.digest == note.snapshot_digest:
        return True
    return _is_saved_beside_aof(survey) and _parse_end(survey.snapshot.stamp.end) < survey.aof.end


def _is_saved_beside_aof(survey: Survey) -> bool:
    return survey.note is not None and survey.snapshot.stamp.aof_name == survey.note.aof_name


def is_saved_at_end_of_aof(survey: Survey) -> bool:
    """Return whether the AOF has not changed since the node has saved the snapshot."""
    return _is_saved_beside_aof(survey) and _parse_end(survey.snapshot.stamp.end) == survey.aof.end


def _parse_end(text: str) -> tuple[int, ...]:
    return tuple(int(number) for number in text.split(".") if number.isdecimal() and len(number) < 20)


# Whose files they are -----------------------------------------------------------------------------------------------


def provenance_of(survey: Survey, source: Source) -> Provenance:
    """Return whether the files are the ones that the node has left, as far as their content tells.

    So a copy of its whole directory counts as its own, and an operator must declare that restore.
    """
    record, of_snapshot = present_record(survey), _provenance_of_snapshot(survey)
    if of_snapshot in (Provenance.UNKNOWN, Provenance.DECLARED):
        return of_snapshot
    if source is Source.AOF:
        if record.aof not in (NONE, survey.aof.digest) or _is_aof_older_than_a_crash_leaves(survey):
            return Provenance.REPLACED
        return Provenance.UNKNOWN if survey.aof.is_of_redis_6 else Provenance.OWN
    if of_snapshot is Provenance.REPLACED or record.ending == Ending.FINAL:
        return of_snapshot
    if (record.aof, record.synced_aof_end) != (NONE, NONE) and not survey.aof.is_listed:
        return Provenance.REPLACED  # An operator has removed the AOF, to go back to the snapshot.
    return Provenance.ROLLED_BACK if record.ending == Ending.ROLLBACK else Provenance.OWN


def present_record(survey: Survey) -> FileRecord:
    """Return the record, as far as it is about the snapshot that the start has found."""
    record = survey.record or FileRecord()
    return record if record.snapshot == survey.snapshot.digest else record.with_snapshot(survey.snapshot.digest)


def _provenance_of_snapshot(survey: Survey) -> Provenance:
    record, snapshot = survey.record, survey.snapshot
    if record is None:
        return Provenance.DECLARED if survey.is_declared else Provenance.UNKNOWN
    is_own = snapshot.digest in (record.snapshot, NO_CONTENT) or record.saves_until(snapshot.save) > 0
    return Provenance.OWN if is_own else Provenance.REPLACED


def _was_snapshot_put_in(survey: Survey) -> bool:
    return _provenance_of_snapshot(survey) in (Provenance.REPLACED, Provenance.DECLARED)


def _was_stopped(survey: Survey) -> bool:
    return survey.record is not None and (survey.record.ending != Ending.NONE or survey.record.aof != NONE)


def _is_aof_older_than_a_crash_leaves(survey: Survey) -> bool:
    """No crash undoes an fsync or a save. An AOF that ends inside a line is damaged, however, and no backup."""
    record, aof = survey.record, survey.aof
    if record is None or record.synced_aof_end == NONE:
        return False
    has_earlier_save = _was_snapshot_put_in(survey) and record.saves_until(survey.snapshot.save) < 0
    lacks_synced_writes = (*aof.end[:2], aof.last_bytes) < _parse_end(record.synced_aof_end) and not aof.is_torn
    return lacks_synced_writes or (has_earlier_save and not _was_stopped(survey))


def describe(survey: Survey, source: Source) -> DataFiles:
    """Describe the files of a source. They have no history if they are missing, or have never had data."""
    is_aof, record = source is Source.AOF, present_record(survey)
    found = survey.aof if is_aof else survey.snapshot
    history = found.history
    if not is_aof and (branch := parse_span(record.branch)) is not None:
        history = ReplicationHistory(branch, with_ancestor(branch, history.ancestors))
    files = DataFiles(
        found.digest,
        provenance_of(survey, source),
        is_current=found.digest == record.aof if is_aof else record.ending == Ending.FINAL,
        was_copied=found.was_copied,
        is_aof=is_aof,
        was_stopped=_was_stopped(survey),
        is_empty=found.is_empty,
    )
    if not found.exists:  # Files that were deleted look like files that were lost.
        is_meant = files.is_declared or files.provenance is Provenance.ROLLED_BACK  # NOSAVE before the first save.
        provenance = files.provenance if is_meant else Provenance.OWN
        return attrs.evolve(files, provenance=provenance, is_current=False)
    if not found.is_readable:
        return attrs.evolve(files, provenance=Provenance.UNKNOWN)  # The load reports it.
    if not found.is_empty or history.ancestors or files.is_deliberate:
        return attrs.evolve(files, history=history)
    return DataFiles(found.digest, is_aof=is_aof, is_empty=True)


# Whether the node asks its replicas ---------------------------------------------------------------------------------


def may_refill(survey: Survey, files: DataFiles, settings: Settings) -> bool:
    """Only a master with its own files, or with none, refills. Any other files are what an operator wants to serve."""
    is_ordinary_master = not (survey.is_replica or survey.is_durable or settings.fails_over_like_redis)
    return is_ordinary_master and files.provenance is Provenance.OWN and survey.unfinished_refills < UNFINISHED_MAX


# Which files are kept -----------------------------------------------------------------------------------------------


def ignored_file(survey: Survey, source: Source) -> Ignored:
    """Decide about the AOF if the start loads the snapshot, and about the snapshot if it loads the AOF."""
    aof, note = survey.aof, survey.note
    if source is Source.SNAPSHOT:
        if aof.is_empty or is_saved_at_end_of_aof(survey) or (note is not None and note.aof_digest == aof.digest):
            return Ignored.SUPERSEDED
        if _is_left_by_replica_of_redis(survey):
            return Ignored.KEPT_AS_PRECAUTION
        # An AOF that has grown since the save has writes which the snapshot lacks. Any other may be the older file.
        return Ignored.KEPT_WITH_ALARM if _is_saved_beside_aof(survey) else Ignored.KEPT
    if _is_snapshot_noted(survey):
        return Ignored.NOTED
    if source is Source.SNAPSHOT_INTO_AOF or survey.snapshot.is_empty:
        return Ignored.SUPERSEDED
    # A note knows every snapshot of its AOF, so this one is from elsewhere. The directories of Redis have no note.
    return Ignored.KEPT_UNLESS_SAMPLE_MATCHES if note is None else Ignored.KEPT_UNLESS_ALL_MATCH


def _is_left_by_replica_of_redis(survey: Survey) -> bool:
    """Return whether a replica of Redis has saved its snapshot after its last write to the AOF.

    For example, ``rolling-restart`` turns the AOF of the master A on and off again. A steps down, saves and stops, and
    Hashslot starts in its place. Redis keeps no record of that, but A's master has all its data.

    The times do not prove that the snapshot has the AOF's writes. So they only decide about a warning that Redis does
    not give either, and never about deleting the AOF, which stays in its place.
    """
    is_of_redis = survey.record is None and survey.note is None and not survey.is_declared
    return is_of_redis and survey.is_replica and 0 < survey.aof.changed_unix_s <= survey.snapshot.made_unix_s


def _is_snapshot_noted(survey: Survey) -> bool:
    """Return whether the note names the snapshot, or the node has saved it while the AOF got every write."""
    if survey.note is not None and survey.snapshot.digest == survey.note.snapshot_digest:
        return True  # The AOF started from newer data, or a master or a safety snapshot has this data.
    is_in_aof = _is_saved_beside_aof(survey) and survey.snapshot.stamp.state == AofState.ON.value
    # An operator who puts an own backup back wants its keys, although clients have deleted them.
    return is_in_aof and not _was_snapshot_put_in(survey)


def keep_if_replaced(files: DataFiles, *, is_ordinary_master: bool, is_refill: bool) -> SafetySnapshot | None:
    """Return how the files of a start are kept if a refill, or a sync from another master, replaces their data.

    They raise an alarm if an operator may have wanted them. A refill after a shutdown is such a case: the shutdown has
    left every write, so someone has changed the files. A replica's own files are left to the erase guard.
    """
    if is_refill and (files.was_stopped or (files.was_copied and files.history is not None)):
        return SafetySnapshot("", Reason.DELETED if files.is_empty else Reason.BACKUP, State.MISSING, is_proven=True)
    if is_refill and files.history is None:
        return None
    if files.is_restored or (is_ordinary_master and (files.was_copied or files.provenance is Provenance.UNKNOWN)):
        return SafetySnapshot("", Reason.BACKUP, is_proven=True)
    return SafetySnapshot("", Reason.YIELDED, State.QUIET) if is_ordinary_master else None
