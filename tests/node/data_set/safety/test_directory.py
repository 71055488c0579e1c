"""The limits of safety snapshots, and what a start finds in the directory."""

from __future__ import annotations

import os
from pathlib import Path

import pytest

from cluster.node.data_set.safety.directory import (
    MARGIN_BYTES,
    QUIET_AGE_S_MAX,
    QUIET_FILES_MAX,
    Room,
    find_files,
    new_name,
    next_to_delete,
    remove,
)
from cluster.node.data_set.safety.disk_reserve import next_file_bytes
from cluster.store.recovery.safety_snapshots import Reason, SafetySnapshot, State, of_lost_writes

NOW_S = 1_800_000_000
PLENTY = 1 << 40
YEAR_S = 365 * 86_400


def file(age_s: int, state: State = State.UNVERIFIED, size_bytes: int = 1000) -> SafetySnapshot:
    return SafetySnapshot(new_name((NOW_S - age_s) * 1000, 7000, ".rdb"), state=state, size_bytes=size_bytes)


def next_to_go(files: list[SafetySnapshot], free_bytes: int = PLENTY, next_bytes: int = 0) -> SafetySnapshot | None:
    found = next_to_delete(files, NOW_S, Room(free_bytes, next_bytes))
    return found and found[0]


def test_a_quiet_file_goes_at_its_age() -> None:
    old = file(QUIET_AGE_S_MAX + 1, State.QUIET)

    assert next_to_go([file(QUIET_AGE_S_MAX, State.QUIET)]) is None
    assert next_to_go([file(0, State.QUIET), old]) == old


@pytest.mark.parametrize("state", [State.UNVERIFIED, State.UNCHECKED])
def test_unverified_safety_snapshot_has_no_limit_of_age_or_number(state: State) -> None:
    assert next_to_go([file(YEAR_S + number, state) for number in range(100)]) is None


def test_alarm_outlasts_every_limit_until_the_disk_is_full() -> None:
    alarms = [file(YEAR_S + number, State.MISSING, MARGIN_BYTES + number) for number in range(11)]

    assert next_to_go(alarms, MARGIN_BYTES, next_bytes=PLENTY) is None
    assert next_to_go(alarms, MARGIN_BYTES - 1) == alarms[0]


def test_lost_writes_files_are_found_with_the_safety_snapshots_of_the_same_port(tmp_path: Path) -> None:
    names = [new_name(1000, 7000, ".txt"), new_name(2000, 7000, ".rdb"), new_name(3000, 7001, ".txt")]
    for name in names:
        (tmp_path / name).touch()

    assert find_files(str(tmp_path), 7000) == [of_lost_writes(names[0]), SafetySnapshot(names[1])]


def test_many_small_files_do_not_displace_an_older_full_one() -> None:
    files = [file(100, size_bytes=1_000_000), file(50, size_bytes=10), file(0)]

    assert next_to_go(files, next_bytes=PLENTY) == file(50, size_bytes=10)


def test_the_oldest_quiet_file_goes_first() -> None:
    files = [file(100, size_bytes=1), *(file(age_s, State.QUIET) for age_s in range(QUIET_FILES_MAX))]

    assert next_to_go(files) is None
    assert next_to_go([*files, file(50, State.QUIET, 1_000_000)]) == file(50, State.QUIET, 1_000_000)


def test_files_leave_room_for_a_snapshot_of_the_data() -> None:
    assert next_to_go([file(0)], MARGIN_BYTES + 500, next_bytes=500) is None
    assert next_to_go([file(0)], MARGIN_BYTES + 500, next_bytes=501) == file(0)


def test_the_next_snapshot_is_as_large_as_the_last_one_and_the_growth_in_memory() -> None:
    assert next_file_bytes(10_000, 0, 0) == 10_000
    assert next_file_bytes(10_000, 1000, 10_000) == 1250
    assert next_file_bytes(12_000, 1000, 10_000) == 3250
    assert next_file_bytes(500, 1000, 10_000) == 500


def test_only_the_most_valuable_file_may_be_larger_than_the_free_room() -> None:
    large, second = file(0, size_bytes=10 * MARGIN_BYTES), file(1, size_bytes=2 * MARGIN_BYTES)

    assert next_to_go([large, second], 2 * MARGIN_BYTES) is None
    assert next_to_go([large, second], 2 * MARGIN_BYTES - 1) == second


def test_the_space_that_a_save_takes_for_a_moment_displaces_no_file() -> None:
    files = [file(age_s, size_bytes=10 * MARGIN_BYTES) for age_s in (0, 1)]

    assert next_to_delete(files, NOW_S, Room(MARGIN_BYTES, is_saving=True)) is None


def test_a_warning_goes_before_a_smaller_alarm() -> None:
    assert next_to_go([file(1, State.MISSING, 1), file(0, State.UNVERIFIED)], 0) == file(0, State.UNVERIFIED)


def test_an_alarm_of_release_0_3_stays_unless_its_file_was_deleted(tmp_path: Path) -> None:
    name, deleted = file(0).name, file(1).name
    (tmp_path / name).write_bytes(b"12345")
    for each in (name, deleted):
        (tmp_path / f"{each}.note").write_text(f"name={each},reason=full-sync,state=missing,keys=9,missing=7,bytes=5\n")

    assert find_files(str(tmp_path), 7000) == [SafetySnapshot(name, Reason.FULL_SYNC, State.MISSING, 9, 7, 5)]


def test_a_name_without_a_date_has_no_age() -> None:
    assert next_to_go([SafetySnapshot("lost-writes-00009999-999999.000-7000.rdb")]) is None


def test_a_start_finds_its_own_files_with_their_notes_and_removes_their_remains(tmp_path: Path) -> None:
    noted, bare, unfinished = (file(age_s).name for age_s in (3, 2, 1))
    foreign = [new_name(0, 70000, ".rdb"), new_name(0, 7001, ".rdb.part"), new_name(0, 7001, ".txt"), f"{bare}.copy"]
    for name in (noted, bare, f"{unfinished}.part", f"{unfinished}.note", *foreign):
        (tmp_path / name).write_bytes(b"12345")
    (tmp_path / f"{noted}.note").write_text(SafetySnapshot(noted, Reason.RESET, State.QUIET, 7).describe())

    found = find_files(str(tmp_path), 7000)

    assert found == [SafetySnapshot(noted, Reason.RESET, State.QUIET, 7, 0, 5), SafetySnapshot(bare, size_bytes=5)]
    assert {path.name for path in tmp_path.iterdir()} == {noted, f"{noted}.note", bare, *foreign}


def test_a_start_leaves_links_and_pipes_alone(tmp_path: Path) -> None:
    """A link leads to an operator's files. A pipe would stop the node that opens it."""
    (tmp_path / "archive").mkdir()
    (tmp_path / new_name(0, 7000, ".aof")).symlink_to("archive")
    os.mkfifo(tmp_path / new_name(0, 7000, ".rdb"))

    assert find_files(str(tmp_path), 7000) == []


def test_a_directory_that_an_operator_has_replaced_by_a_link_loses_only_that_link(tmp_path: Path) -> None:
    (tmp_path / "archive").mkdir()
    (tmp_path / "archive" / "appendonly.aof.manifest").touch()
    link = tmp_path / new_name(0, 7000, ".aof")
    link.symlink_to("archive")

    remove(str(link))

    assert [path.name for path in sorted(tmp_path.rglob("*"))] == ["archive", "appendonly.aof.manifest"]


def test_removal_of_a_safety_snapshot_takes_its_note_and_its_unfinished_part(tmp_path: Path) -> None:
    path = tmp_path / new_name(0, 7000, ".aof")
    path.mkdir()
    for name in (f"{path}/base", f"{path}.note", f"{path}.part"):
        Path(name).touch()

    remove(str(path))

    assert not list(tmp_path.iterdir())
