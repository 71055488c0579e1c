"""The disk space that safety snapshots leave for the data files."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.base.machine import MACHINE
from cluster.node.data_set.safety.directory import Room
from cluster.node.data_set.safety.disk_reserve import CLEANUP_MS
from cluster.store.persistence.child import ChildKind
from cluster.store.persistence.snapshot import temp_file_name
from tests.node.data_set.harness import Home
from tests.support.situations import given

FREE = 7777


@pytest.fixture
def reserve(home: Home):
    home.patch.setattr(MACHINE.files, "free_bytes", lambda _directory: FREE)
    return home.create({"keyspace.table_bytes()": 1000}).data.erase_guard.disk_reserve


def test_disk_reserve_follows_each_new_snapshot_and_aof_base_once(home: Home, reserve) -> None:
    server = home.server
    (home.path / "dump.rdb").write_bytes(bytes(400))
    reserve.refresh()
    assert reserve.room() == Room(FREE, 1000)

    server.saving.saver.file_on_disk = 1
    server.data.erase_guard.tick()
    given(server, {"keyspace.table_bytes()": 1030})
    reserve.refresh()
    assert reserve.room() == Room(FREE, 530)

    server.aof.loaded(200, 100)
    for pass_ms, room in ((0, Room(FREE, 0, True)), (CLEANUP_MS - 1, Room(FREE, 0, True)), (1, Room(FREE, 250))):
        reserve.refresh()
        home.clock.pass_ms(pass_ms)
        assert reserve.room() == room


@pytest.mark.parametrize("purpose", [ChildKind.RDB_DISK, ChildKind.AOF])
def test_running_save_needs_only_the_rest_of_its_file(home: Home, reserve, purpose: ChildKind) -> None:
    home.server.saving.saver.child = SimpleNamespace(kind=purpose, pid=5)
    for written, needed in ((0, 0), (300, 700), (1001, 0)):
        (home.path / temp_file_name(5)).write_bytes(bytes(written))
        assert reserve.room() == Room(FREE, needed, is_saving=True)


def test_full_sync_needs_no_disk_reserve(home: Home, reserve) -> None:
    home.server.replication.state.transfer = object()

    assert reserve.room() == Room(FREE, 0, is_saving=True)
