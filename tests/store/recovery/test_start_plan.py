"""The rules of docs/how-it-works/master-restart.md that a start applies to its files, each as a table of cases."""

from __future__ import annotations

from typing import Any

import attrs
import pytest

from cluster.base.settings import Settings
from cluster.store.recovery.file_records import AFTER, UNCONFIGURED, Ending, FileRecord, Note, Stamp
from cluster.store.recovery.safety_snapshots import Reason
from cluster.store.recovery.start_plan import (
    UNFINISHED_MAX,
    FoundAof,
    FoundSnapshot,
    Ignored,
    Source,
    Survey,
    choose_source,
    describe,
    ignored_file,
    keep_if_replaced,
    may_refill,
)
from cluster.store.replication.data_files import DataFiles, Provenance
from cluster.store.replication.history import ReplicationHistory, Span

SPAN = Span.exactly("a" * 40, 100)
HISTORY = ReplicationHistory(SPAN, (SPAN,))
SNAPSHOT = FoundSnapshot(exists=True, digest="rdb", is_empty=False, is_rdb=True, save=("run", 7), history=HISTORY)
AOF = FoundAof(
    is_listed=True,
    exists=True,
    digest="aof",
    is_empty=False,
    is_untouched=False,
    end=(1, 1, 500),
    last_bytes=500,
    history=HISTORY,
)
NO_SNAPSHOT, NO_AOF, UNTOUCHED_AOF = (
    FoundSnapshot(),
    FoundAof(),
    FoundAof(is_listed=True, exists=True, digest="new", end=(1, 1, 0)),
)
RECORD, NOTE = FileRecord("run", 7, "rdb"), Note("name")
TURNED_ON = Note("name", aof_digest=UNCONFIGURED)


def survey(**changes: Any) -> Survey:
    """Return what the start after a crash finds on a master that has both files."""
    return attrs.evolve(Survey(snapshot=SNAPSHOT, aof=AOF, record=RECORD, note=NOTE), **changes)


def snapshot(**changes: Any) -> FoundSnapshot:
    return attrs.evolve(SNAPSHOT, **changes)


def aof(**changes: Any) -> FoundAof:
    return attrs.evolve(AOF, **changes)


def saved(state: str, end: str, **changes: Any) -> FoundSnapshot:
    """Return a snapshot that was saved while the AOF had this state and end."""
    return snapshot(stamp=Stamp("name", state, end), **changes)


def table(names: str, cases: dict[str, tuple[Any, ...]]) -> pytest.MarkDecorator:
    return pytest.mark.parametrize(names, list(cases.values()), ids=list(cases))


DECLARED: dict[str, Any] = {"record": None, "is_declared": True}
BACKUP: dict[str, Any] = {"digest": "backup", "save": ("run", 6)}
INTO_AOF = Source.SNAPSHOT_INTO_AOF


@table(
    "found, appendonly, source",
    {
        "appendonly no": (survey(), False, Source.SNAPSHOT),
        "appendonly yes": (survey(), True, Source.AOF),
        "no files": (Survey(), True, Source.AOF),
        "missing AOF": (survey(aof=NO_AOF), True, INTO_AOF),
        "missing AOF, own shared snapshot": (survey(aof=NO_AOF, snapshot=snapshot(is_shared=True)), True, INTO_AOF),
        "missing AOF, snapshot of a neighbour": (
            survey(aof=NO_AOF, snapshot=snapshot(is_shared=True), record=None),
            True,
            Source.AOF,
        ),
        "AOF that never had data": (survey(aof=UNTOUCHED_AOF, note=None), True, INTO_AOF),
        "AOF of an emptied data set": (survey(aof=UNTOUCHED_AOF, note=Note("name", "rdb")), True, Source.AOF),
        "both empty": (survey(aof=UNTOUCHED_AOF, snapshot=snapshot(is_empty=True)), True, Source.AOF),
        "unreadable AOF": (survey(aof=attrs.evolve(UNTOUCHED_AOF, is_readable=False)), True, Source.AOF),
        "saved after the AOF was turned off": (survey(snapshot=saved(AFTER, "1.1.500")), True, INTO_AOF),
        "the same, but the AOF has grown": (survey(snapshot=saved(AFTER, "1.1.400")), True, Source.AOF),
        "the same, but declared": (survey(snapshot=saved(AFTER, "1.1.500"), **DECLARED), True, Source.AOF),
        "saved while the AOF was ignored": (survey(snapshot=saved("off", "1.1.500")), True, Source.AOF),
        "AOF turned on after the save": (survey(note=Note("name", "rdb", UNCONFIGURED)), False, Source.AOF),
        "AOF turned on, and grown since": (survey(note=TURNED_ON, snapshot=saved("on", "1.1.90")), False, Source.AOF),
        "AOF turned on, and saved": (survey(note=TURNED_ON, snapshot=saved("on", "1.1.500")), False, Source.SNAPSHOT),
        "AOF turned on, and a backup put in": (
            survey(note=TURNED_ON, snapshot=saved("on", "1.1.90", **BACKUP)),
            False,
            Source.SNAPSHOT,
        ),
        "AOF turned on in a durable shard": (
            survey(note=Note("name", "rdb", UNCONFIGURED), is_durable=True),
            False,
            Source.SNAPSHOT,
        ),
    },
)
def test_appendonly_chooses_the_file_unless_the_node_has_written_the_other_one_later(
    found: Survey, appendonly: bool, source: Source
) -> None:
    assert choose_source(found, Settings(appendonly=appendonly)) is source


STOPPED_WITH_AOF, SYNCED = RECORD._replace(aof="aof"), RECORD._replace(synced_aof_end="1.1.500")
OWN, REPLACED = Provenance.OWN, Provenance.REPLACED


@table(
    "found, source, provenance",
    {
        "recorded save": (survey(), Source.SNAPSHOT, OWN),
        "later save": (survey(snapshot=snapshot(digest="later", save=("run", 8))), Source.SNAPSHOT, OWN),
        "earlier save": (survey(snapshot=snapshot(**BACKUP)), Source.SNAPSHOT, REPLACED),
        "save of another process": (survey(snapshot=snapshot(digest="x", save=("x", 8))), Source.SNAPSHOT, REPLACED),
        "copied directory": (survey(snapshot=snapshot(was_copied=True)), Source.SNAPSHOT, OWN),
        "deleted snapshot": (survey(snapshot=NO_SNAPSHOT), Source.SNAPSHOT, OWN),
        "empty directory": (Survey(), Source.SNAPSHOT, OWN),
        "directory of Redis": (survey(record=None), Source.SNAPSHOT, Provenance.UNKNOWN),
        "unreadable": (survey(snapshot=snapshot(is_readable=False)), Source.SNAPSHOT, Provenance.UNKNOWN),
        "declared": (survey(**DECLARED), Source.SNAPSHOT, Provenance.DECLARED),
        "declared without files": (Survey(is_declared=True), Source.AOF, Provenance.DECLARED),
        "NOSAVE": (survey(record=RECORD._replace(ending=Ending.ROLLBACK)), Source.SNAPSHOT, Provenance.ROLLED_BACK),
        "AOF removed": (survey(record=STOPPED_WITH_AOF, aof=NO_AOF), INTO_AOF, REPLACED),
        "AOF removed after a final save": (
            survey(record=STOPPED_WITH_AOF._replace(ending=Ending.FINAL), aof=NO_AOF),
            INTO_AOF,
            OWN,
        ),
        "both removed": (survey(record=STOPPED_WITH_AOF, aof=NO_AOF, snapshot=NO_SNAPSHOT), Source.AOF, OWN),
        "AOF of the shutdown": (survey(record=STOPPED_WITH_AOF), Source.AOF, OWN),
        "AOF edited after the shutdown": (survey(record=STOPPED_WITH_AOF, aof=aof(digest="x")), Source.AOF, REPLACED),
        "AOF with all fsynced writes": (survey(record=SYNCED), Source.AOF, OWN),
        "AOF without an fsynced write": (survey(record=SYNCED, aof=aof(last_bytes=499)), Source.AOF, REPLACED),
        "damaged AOF": (survey(record=SYNCED, aof=aof(last_bytes=499, is_torn=True)), Source.AOF, OWN),
        "AOF with an earlier save": (survey(record=SYNCED, snapshot=snapshot(**BACKUP)), Source.AOF, REPLACED),
        "AOF of Redis 6": (survey(aof=aof(is_of_redis_6=True)), Source.AOF, Provenance.UNKNOWN),
    },
)
def test_provenance_follows_from_the_content_and_the_record(
    found: Survey, source: Source, provenance: Provenance
) -> None:
    assert describe(found, source).provenance is provenance


@table(
    "found, provenance, behavior, refills",
    {
        "own files": (survey(), OWN, "default", True),
        "backup": (survey(), REPLACED, "default", False),
        "declared restore": (survey(), Provenance.DECLARED, "default", False),
        "NOSAVE": (survey(), Provenance.ROLLED_BACK, "default", False),
        "files of Redis": (survey(), Provenance.UNKNOWN, "default", False),
        "replica": (survey(is_replica=True), OWN, "default", False),
        "durable shard": (survey(is_durable=True), OWN, "default", False),
        "failover-behavior redis": (survey(), OWN, "redis", False),
        "two unfinished refills": (survey(unfinished_refills=UNFINISHED_MAX - 1), OWN, "default", True),
        "three unfinished refills": (survey(unfinished_refills=UNFINISHED_MAX), OWN, "default", False),
    },
)
def test_refill_is_only_for_a_master_with_its_own_files(
    found: Survey, provenance: Provenance, behavior: str, refills: bool
) -> None:
    assert may_refill(found, DataFiles(provenance=provenance), Settings(failover_behavior=behavior)) is refills


def of_redis(aof_changed_unix_s: int, *, is_replica: bool) -> Survey:
    """Return a directory without records, whose snapshot was made at the time 10."""
    files = {"aof": aof(changed_unix_s=aof_changed_unix_s), "snapshot": snapshot(made_unix_s=10)}
    return survey(record=None, note=None, is_replica=is_replica, **files)


@table(
    "found, source, outcome",
    {
        "no AOF": (survey(aof=NO_AOF), Source.SNAPSHOT, Ignored.SUPERSEDED),
        "AOF that ends at the save": (survey(snapshot=saved("on", "1.1.500")), Source.SNAPSHOT, Ignored.SUPERSEDED),
        "noted AOF": (survey(note=Note("name", aof_digest="aof")), Source.SNAPSHOT, Ignored.SUPERSEDED),
        "AOF that has grown": (survey(snapshot=saved("on", "1.1.90")), Source.SNAPSHOT, Ignored.KEPT_WITH_ALARM),
        "AOF of Redis": (survey(note=None), Source.SNAPSHOT, Ignored.KEPT),
        "older AOF of a replica of Redis": (of_redis(9, is_replica=True), Source.SNAPSHOT, Ignored.KEPT_AS_PRECAUTION),
        "newer AOF of a replica of Redis": (of_redis(11, is_replica=True), Source.SNAPSHOT, Ignored.KEPT),
        "older AOF of a master of Redis": (of_redis(9, is_replica=False), Source.SNAPSHOT, Ignored.KEPT),
        "no snapshot": (survey(snapshot=NO_SNAPSHOT), Source.AOF, Ignored.SUPERSEDED),
        "snapshot that begins the AOF": (survey(), INTO_AOF, Ignored.SUPERSEDED),
        "noted snapshot": (survey(note=Note("name", "rdb")), Source.AOF, Ignored.NOTED),
        "saved beside the AOF": (survey(snapshot=saved("on", "1.1.90")), Source.AOF, Ignored.NOTED),
        "own backup": (survey(snapshot=saved("on", "1.1.90", **BACKUP)), Source.AOF, Ignored.KEPT_UNLESS_ALL_MATCH),
        "saved without the AOF": (survey(snapshot=saved("off", "1.1.90")), Source.AOF, Ignored.KEPT_UNLESS_ALL_MATCH),
        "snapshot of Redis": (survey(note=None), Source.AOF, Ignored.KEPT_UNLESS_SAMPLE_MATCHES),
    },
)
def test_ignored_file_is_kept_unless_the_loaded_data_supersedes_it(
    found: Survey, source: Source, outcome: Ignored
) -> None:
    assert ignored_file(found, source) is outcome


QUIET, ALARM = (Reason.YIELDED, False), (Reason.BACKUP, True)
CRASHED = DataFiles(history=HISTORY)


@table(
    "files, loser, kept",
    {
        "refill after a crash": (CRASHED, "refill", QUIET),
        "refill after a shutdown": (attrs.evolve(CRASHED, was_stopped=True), "refill", ALARM),
        "refill of copied files": (attrs.evolve(CRASHED, was_copied=True), "refill", ALARM),
        "refill of deleted files": (DataFiles(is_empty=True, was_stopped=True), "refill", (Reason.DELETED, True)),
        "refill of a cache": (DataFiles(is_empty=True), "refill", None),
        "replaced master": (attrs.evolve(CRASHED, was_stopped=True), "master", QUIET),
        "replaced master with copied files": (attrs.evolve(CRASHED, was_copied=True), "master", ALARM),
        "replaced master with files of Redis": (attrs.evolve(CRASHED, provenance=Provenance.UNKNOWN), "master", ALARM),
        "replaced master with a backup": (attrs.evolve(CRASHED, provenance=REPLACED), "master", ALARM),
        "replica": (attrs.evolve(CRASHED, was_copied=True), "replica", None),
        "replica with a backup": (attrs.evolve(CRASHED, provenance=REPLACED), "replica", ALARM),
    },
)
def test_files_that_lose_raise_an_alarm_if_an_operator_may_have_wanted_them(
    files: DataFiles, loser: str, kept: tuple[Reason, bool] | None
) -> None:
    file = keep_if_replaced(files, is_ordinary_master=loser != "replica", is_refill=loser == "refill")

    assert (file and (file.reason, file.needs_acknowledgement)) == kept


def test_branch_of_a_restored_snapshot_is_the_position_of_that_snapshot_and_not_of_the_aof() -> None:
    branch = Span.exactly("b" * 40, 5)
    found = survey(record=RECORD._replace(branch=str(branch)))

    assert describe(found, Source.SNAPSHOT).history == ReplicationHistory(branch, (branch, SPAN))
    assert describe(found, Source.AOF).history == HISTORY
