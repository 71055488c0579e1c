"""Single steps with the data file that a start ignores. test_ignored_files.py has whole stories."""

from __future__ import annotations

import attrs
import pytest

from cluster.node.data_set.records.file_digests import aof_paths, aof_sidecar_base, content_digest
from cluster.node.data_set.safety.samples import Match
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.recovery import sidecars
from cluster.store.recovery.file_records import AFTER, NONE, UNCONFIGURED, Note, Stamp, parse_note
from cluster.store.recovery.safety_snapshots import Reason, State
from cluster.store.recovery.start_plan import FoundAof, FoundSnapshot, Ignored, Plan, Source, Survey
from cluster.store.replication.data_files import NO_FILES
from tests.node.data_set.harness import CACHE, DURABLE, Home, snapshot
from tests.support.situations import Facts, calls_of, given, rows

FOUND = Survey(
    snapshot=FoundSnapshot(digest="rdb", stamp=Stamp("name", "on", "0.0.0")),
    aof=FoundAof(digest="aof", is_listed=True),
    note=Note("name"),
)


def note(home: Home) -> tuple[str, str] | None:
    """Return the digests of the snapshot and of the AOF that a start may ignore."""
    found = parse_note(sidecars.SNAPSHOTS.read(aof_sidecar_base(home.server)))
    return found and found[1:]


def review(home: Home, source: Source, ignored: Ignored, survey: Survey = FOUND) -> None:
    (home.path / "appendonlydir").mkdir(exist_ok=True)
    home.server.data.ignored_files.review(survey, Plan(source, NO_FILES, False, ignored))


def stamped_state(home: Home) -> str:
    return Stamp(*home.server.data.ignored_files.stamp().split()).state


@pytest.mark.parametrize(
    ("ignored", "match", "can_keep", "is_kept", "digest"),
    [
        (Ignored.NOTED, Match.NO, True, False, NONE),
        (Ignored.SUPERSEDED, Match.NO, True, False, "rdb"),
        (Ignored.KEPT_UNLESS_ALL_MATCH, Match.ALL, True, False, "rdb"),
        (Ignored.KEPT_UNLESS_ALL_MATCH, Match.SAMPLE, True, True, "rdb"),
        (Ignored.KEPT_UNLESS_SAMPLE_MATCHES, Match.SAMPLE, True, False, "rdb"),
        (Ignored.KEPT_UNLESS_SAMPLE_MATCHES, Match.NO, False, True, NONE),
    ],
)
def test_ignored_snapshot_is_noted_only_if_its_data_is_loaded_or_kept(home, ignored, match, can_keep, is_kept, digest):
    home.create({"data.erase_guard.keep_snapshot_file()": can_keep})
    home.patch.setattr("cluster.node.data_set.records.ignored_files.compare", lambda *_arguments: match)

    review(home, Source.AOF, ignored)

    assert (note(home), home.logged("Not loading"), stamped_state(home)) == ((digest, UNCONFIGURED), is_kept, AFTER)


@pytest.mark.parametrize(
    ("ignored", "can_keep", "kept"),
    [
        (Ignored.SUPERSEDED, True, []),
        (Ignored.KEPT, True, [(State.UNCHECKED, False)]),
        (Ignored.KEPT, False, [(State.UNCHECKED, False)]),
        (Ignored.KEPT_WITH_ALARM, True, [(State.UNCHECKED, True)]),
        (Ignored.KEPT_AS_PRECAUTION, True, [(State.QUIET, False)]),
    ],
)
def test_ignored_aof_is_noted_only_if_it_is_superseded_or_kept(
    home: Home, ignored: Ignored, can_keep: bool, kept
) -> None:
    files = []
    home.create({"data.erase_guard.keep_aof_directory": lambda _paths, file: files.append(file) or can_keep})

    review(home, Source.SNAPSHOT, ignored)

    assert [(file.state, file.is_proven) for file in files] == kept and home.logged("Not loading") == len(kept)
    assert (note(home), stamped_state(home)) == (((NONE, "aof"), AFTER) if can_keep else (None, ""))


@pytest.mark.parametrize("stamp", [Stamp("name", "off", "0.0.0"), Stamp("name", "on", "1.1.1")])
def test_snapshots_claim_the_data_of_an_aof_only_if_the_loaded_one_had_it(home: Home, stamp: Stamp) -> None:
    home.create()

    review(home, Source.SNAPSHOT, Ignored.SUPERSEDED, attrs.evolve(FOUND, snapshot=FoundSnapshot(stamp=stamp)))

    assert stamped_state(home) == "off"


@pytest.mark.parametrize(
    ("source", "changes", "warnings"),
    [
        (Source.SNAPSHOT, {"aof": FoundAof()}, 0),
        (Source.SNAPSHOT, {"aof": FoundAof(is_listed=True, is_readable=False)}, 1),
        (Source.AOF, {"snapshot": FoundSnapshot(is_readable=False)}, 1),
    ],
)
def test_ignored_file_that_is_absent_or_unreadable_gets_no_note(home: Home, source, changes, warnings: int) -> None:
    calls = calls_of(home.create({"loader.last_load.has_omissions": True}), "data.erase_guard.keep_loaded_files")

    review(home, source, Ignored.SUPERSEDED, attrs.evolve(FOUND, **changes))

    assert (note(home), home.logged("not readable")) == (None, warnings)
    assert [file.reason for _name, file in calls] == [Reason.REPAIRED]


@pytest.mark.parametrize(
    ("facts", "state", "size"),
    [
        ({}, "on", 23),
        ({"aof.state": AofState.OFF}, "off", 20),
        ({"aof.state": AofState.WAIT_REWRITE}, AFTER, 20),
        ({"aof.state": AofState.WAIT_REWRITE} | DURABLE, "off", 20),
    ],
    ids=rows,
)
def test_stamp_of_a_snapshot_names_the_state_and_the_end_of_the_aof(home: Home, facts: Facts, state: str, size) -> None:
    server = home.start(appendonly=True)
    assert home.connect().ask("SET", "k", "v") == b"+OK\r\n"
    home.patch.setattr(
        "cluster.node.data_set.records.ignored_files.end_of_commands", lambda path: 20 * ("incr" in path)
    )
    given(server, {"aof.buffer_bytes": 3}, facts)

    assert server.data.ignored_files.stamp() == f"{server.run_id[:16]} {state} 1.1.{size}"


@pytest.mark.parametrize("is_own", [False, True])
def test_new_aof_supersedes_only_the_own_snapshot(home: Home, is_own: bool) -> None:
    (path := home.path / "dump.rdb").write_bytes(snapshot("k"))
    server = home.create({"data.own_files.was_snapshot_replaced()": not is_own})
    (home.path / "appendonlydir").mkdir()

    server.data.ignored_files.aof_begun()

    assert (note(home), stamped_state(home)) == ((content_digest([str(path)]) if is_own else NONE, UNCONFIGURED), AFTER)


@pytest.mark.parametrize("appendonly", [False, True])
def test_received_snapshot_supersedes_an_aof_that_is_off(home: Home, appendonly: bool) -> None:
    home.start().data.ignored_files.snapshot_received()
    assert note(home) is None
    home.start(appendonly=True)
    server = home.start(appendonly=appendonly)
    (path := home.path / "dump.rdb").write_bytes(snapshot("k"))

    server.data.ignored_files.snapshot_received()

    assert note(home) == (content_digest([str(path)]), NONE if appendonly else content_digest(aof_paths(server)))
    assert stamped_state(home) == ("on" if appendonly else AFTER)


@pytest.mark.parametrize(
    ("facts", "has_snapshot", "is_given_up"),
    [
        ({}, False, False),
        (CACHE, True, True),
        (CACHE | {"data.shutdown_snapshot.is_for_one_start": False}, True, False),
        (CACHE | {"data.shutdown_snapshot.is_for_one_start": False}, False, True),
    ],
    ids=rows,
)
def test_aof_that_is_turned_off_is_given_up_if_no_snapshot_will_supersede_it(
    home, facts, has_snapshot, is_given_up
) -> None:
    server = home.create(facts)
    review(home, Source.AOF, Ignored.NOTED)
    if has_snapshot:
        (home.path / "dump.rdb").touch()

    server.data.ignored_files.aof_turned_off()

    assert note(home)[1] == (content_digest([]) if is_given_up else UNCONFIGURED)


def test_snapshot_names_no_aof_whose_note_could_not_be_written(home: Home) -> None:
    files = home.create().data.ignored_files

    files.aof_superseded("aof")

    assert files.stamp() == ""
