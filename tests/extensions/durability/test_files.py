"""The log position that a member writes into its files, and takes from them. test_position.py has whole restarts."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.commits import Commits
from cluster.extensions.durability.files import SavedPositions
from cluster.extensions.durability.records import NO_POSITION, LogIntegrity, format_shard_config
from cluster.extensions.durability.storage import Storage
from cluster.gossip.state import NOTHING_TO_DO, Todo
from cluster.store.replication.resume_points import ResumePoint
from cluster.store.replication.server_view import SaveInfo
from tests.extensions.durability.member_harness import EARLIER, LATER, POSITION, SHARD_CONFIG, MemberHarness
from tests.support.engines import logged
from tests.support.situations import calls_of, given

ID = SHARD_CONFIG.shard_id
X, Y = "a" * 40, "b" * 40
LOST, WRITTEN, INTACT = LogIntegrity
POINTS = f"{X}:10:{Y}:20:15"


class Member(MemberHarness):
    def __init__(self) -> None:
        super().__init__()
        self.commits, self.stream = Commits(self.shard), self.shard.replication.state
        self.files = SavedPositions(self.shard, self.commits)
        self.shard.storage = INTACT

    def restarted(self, shutdown_record: str = "") -> Member:
        self.shard.join(SHARD_CONFIG)
        self.shard.shutdown_record, self.state.todo = shutdown_record, NOTHING_TO_DO
        return self


def test_saved_position_is_intact_only_in_the_aof_and_follows_each_change() -> None:
    member = Member()
    shard, files = member.shard, member.files
    assert (files.saved_position(), files.base_saved_position()) == (f"{ID}:3:5:2", f"{ID}:3:5:1")
    assert files.snapshot_saved_position() == f"{ID}:3:5:0 {format_shard_config(SHARD_CONFIG)}"
    for changes, word in (
        ({"position": EARLIER}, "3:4:2"),
        ({"storage": WRITTEN}, "3:4:1"),
        ({"integrity": LOST}, "3:4:0"),
    ):
        given(shard, changes)
        assert files.saved_position() == f"{ID}:{word}"
    assert not files.keeps_old_file

    member.stream.data_set_number += 1

    assert files.saved_position() == files.base_saved_position() == files.snapshot_saved_position() == ""
    assert files.keeps_old_file and not member.restarted().files.keeps_old_file


def test_saved_position_names_the_last_write_and_the_latest_resume_point() -> None:
    member = Member()
    given(member.shard.replication, {"full_sync.save_info()": SaveInfo(replid=Y, offset=20, stream_database=15)})
    member.stream.master_repl_offset = 20
    for later, points in ((None, POINTS), (ResumePoint(X, 30, 1), f"{X}:10:{X}:30:1")):
        member.stream.resume_points.restore(ResumePoint(X, 10), 20, later)
        assert member.files.base_saved_position() == f"{ID}:3:5:1:{points}"


@pytest.mark.parametrize(("with_cluster", "prefix"), [(False, ""), (True, "all:")])
def test_shutdown_records_the_position_that_the_files_are_known_to_have(with_cluster: bool, prefix: str) -> None:
    member = Member()
    member.shard.stored_position = EARLIER

    member.files.process_ends(with_cluster=with_cluster)

    assert f";{prefix}={ID}:3:4:1;" in member.state.durable_record
    member.restarted().files.process_ends(with_cluster=with_cluster)
    assert member.shard.shutdown_record == ""


@pytest.mark.parametrize(
    ("record", "word", "snapshot_name", "position", "integrity"),
    [
        ("", f"{ID}:4:5:2 configuration", "", (4, 5), INTACT),
        ("", f"{ID}:3:5:1", "", POSITION, WRITTEN),
        ("", f"{ID}:3:5:2", "backup", POSITION, LOST),
        ("", f"{X}:3:5:2", "", NO_POSITION, LOST),
        ("", "0:3:5:2", "", NO_POSITION, LOST),
        (f"={ID}:3:4:1", f"{ID}:3:5:2", "", POSITION, INTACT),
        (f"all:={ID}:3:5:1", f"{ID}:3:5:2", "", POSITION, INTACT),
        (f"={ID}:3:6:1", f"{ID}:3:5:2", "", POSITION, LOST),
        (f"last={ID}:3:6:2", f"{ID}:3:5:0", "last", LATER, WRITTEN),
        (f"last={ID}:3:5:2", f"{ID}:3:5:2", "backup", POSITION, LOST),
        (f"last={ID}:3:5:2", f"{ID}:3:5:2", "other", POSITION, LOST),
    ],
    ids=lambda value: str(value).replace(ID, "id"),
)
def test_loaded_position_is_trusted_only_from_an_aof_that_is_no_older_than_the_last_shutdown(
    record: str, word: str, snapshot_name: str, position: tuple[int, int], integrity: LogIntegrity
) -> None:
    member = Member().restarted(record)
    shard = member.shard

    member.files.data_loaded(word, snapshot_name, 77, is_exact=True)

    assert (shard.position, shard.stored_position, shard.integrity) == (position, position, integrity)
    assert (shard.has_data, shard.term) == (position != NO_POSITION, max(position[0], 3))
    assert (shard.shutdown_record, shard.returned_ms) == ("", 77 * record.startswith("all:")) and member.state.todo
    assert len(logged(member.take())) == (record == f"={ID}:3:6:1")


@pytest.mark.parametrize(
    ("word", "synced", "if_whole", "if_torn"),
    [
        (f"{ID}:3:5:2", f"{ID}:3:5:2", False, False),
        (f"{ID}:4:1:2", f"{ID}:3:5:2", False, False),
        (f"{ID}:3:4:2", f"{ID}:3:5:2", True, True),
        (f"{ID}:2:9:2", f"{ID}:3:5:2", True, True),
        (f"{ID}:3:5:2", "", False, True),
        (f"{ID}:3:5:2", f"{X}:3:5:2", False, True),
        ("none", f"{ID}:3:5:2", False, True),
    ],
    ids=lambda value: str(value).replace(ID, "id").replace(X, "other"),
)
def test_aof_has_lost_its_end_if_it_is_behind_the_last_sync_or_torn_without_a_record(
    word: str, synced: str, if_whole: bool, if_torn: bool
) -> None:
    files = Member().restarted().files
    assert [files.has_lost_end(word, synced, is_torn=is_torn) for is_torn in (False, True)] == [if_whole, if_torn]


def test_load_with_a_failed_command_or_outside_the_shard_gives_no_position() -> None:
    member = Member().restarted()
    member.shard.storage = WRITTEN
    member.files.data_loaded(f"{ID}:3:5:2", "", 77, is_exact=True, has_gap=True)
    assert member.files.spare_saved_position == f"{ID}:3:5:1"

    member.shard.is_active = False
    member.files.data_loaded(f"{ID}:3:5:2", "", 77, is_exact=True)
    member.files.snapshot_received(f"{ID}:3:5:0 {format_shard_config(SHARD_CONFIG)}", 77)
    assert member.shard.position == NO_POSITION


@pytest.mark.parametrize(
    ("database", "is_exact", "resumes"), [(15, True, True), (15, False, False), (16, True, False), (17, True, False)]
)
def test_resume_points_of_a_file_count_only_without_a_later_command(
    database: int, is_exact: bool, resumes: bool
) -> None:
    member = Member().restarted()
    calls = calls_of(member.shard.replication, "role.resume")

    member.files.data_loaded(f"{ID}:3:5:2:{X}:10:{Y}:20:{database}", "", 77, is_exact=is_exact)

    assert calls == [("resume", ResumePoint(X, 10), ResumePoint(Y, 20, 15), 77, True)] * resumes


NEWER = SHARD_CONFIG._replace(position=(3, 2))


@pytest.mark.parametrize(
    ("index", "shard_config", "offset", "is_taken"),
    [
        (6, format_shard_config(NEWER), 20, True),
        (5, format_shard_config(NEWER), 21, True),
        (4, format_shard_config(NEWER), 19, False),
        (6, format_shard_config(NEWER._replace(shard_id=X)), 19, False),
        (6, format_shard_config(NEWER._replace(shard_id="0" * 40)), 19, False),
        (6, "damaged", 19, False),
    ],
    ids=["later", "same", "earlier", "greater shard", "smaller shard", "damaged"],
)
def test_position_of_a_full_sync_is_taken_unless_it_is_older_or_of_another_shard(index, shard_config, offset, is_taken):
    member = Member()
    shard, calls = member.shard, calls_of(member.commits, "forget_markers")
    given(member.stream, {"data_set_number": 1, "replid": Y, "master_repl_offset": offset})

    member.files.snapshot_received(f"{ID}:3:{index}:0:{POINTS} {shard_config}", 77)

    assert shard.position == ((3, index) if is_taken else POSITION) and shard.integrity is INTACT
    taken = (
        shard.has_data,
        not shard.is_confirmed_by_master,
        shard.shard_config == NEWER,
        bool(calls),
        member.ctx.now_ms == 77,
    )
    assert taken == (is_taken,) * 5
    assert member.stream.last_write == (ResumePoint(X, 10) if offset == 20 else ResumePoint(Y, offset))


def test_storage_is_intact_from_the_first_synced_file_until_a_truncation_or_a_start_in_the_former_directory() -> None:
    member = MemberHarness()
    shard, storage = member.shard, Storage(member.shard)
    storage.file_truncated()
    assert not storage.has_file
    assert [storage.file_synced(), storage.file_synced(), storage.has_file] == [True, False, True]
    assert member.state.durable_record.startswith("1;3;2;") and not member.state.durable_directory
    storage.file_truncated()
    assert shard.storage is WRITTEN

    first, member.settings.dir = member.settings.dir, "/other"
    storage.file_synced()
    moved_to = member.state.durable_directory
    assert Storage(shard).has_file and not member.state.durable_directory

    member.settings.dir, member.state.durable_directory = first, moved_to
    assert not Storage(shard).has_file and "another directory" in logged(member.take())[0]
    shard.is_active = False
    assert not storage.file_synced()


def test_failing_disk_of_a_member_is_announced_and_logged_at_each_change() -> None:
    member = MemberHarness()
    storage = Storage(member.shard)
    for files, text in (("aof", "is failing (aof)"), ("nodes.conf", "is failing"), ("", "works again")):
        member.state.todo = NOTHING_TO_DO
        assert [storage.note_disk(files), storage.note_disk(files)] == [True, False]
        assert [text in line for line in logged(member.take())] == [True] and member.state.todo == Todo.ANNOUNCE
