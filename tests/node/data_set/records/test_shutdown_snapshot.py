"""The snapshot of a node without persistence, which is valid only until its data changes."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from cluster.store.replication.replica import ReplicaState
from tests.node.data_set.harness import LOADING, Home, snapshot
from tests.support.situations import Facts, given, rows

NOTED = ["dump.rdb", "dump.rdb.one-start"]


def saved(home: Home, client_name: str = CLUSTER_STOPPER) -> None:
    home.create(keys="k", save=())
    home.connect().pipeline(["CLIENT", "SETNAME", client_name], ["SAVE"])


def files_after_check(home: Home, dirty: int = 0) -> list[str]:
    home.server.keyspace.dirty = dirty
    home.server.data.shutdown_snapshot.check()
    return sorted(path.name for path in home.path.iterdir())


@pytest.mark.parametrize("restarts", [False, True])
def test_snapshot_of_a_cluster_wide_shutdown_of_a_cache_is_renamed_at_the_first_change(home: Home, restarts) -> None:
    Path(home.path, "dump.rdb.outdated").touch()
    saved(home)
    assert files_after_check(home) == NOTED
    if restarts:
        home.start(save=())

    assert files_after_check(home) == NOTED
    assert files_after_check(home, dirty=1) == ["dump.rdb.outdated"] and home.logged("Renamed")


def test_snapshot_that_a_client_has_requested_stays_also_after_a_restart_and_a_full_sync(home: Home) -> None:
    saved(home, "backup")
    for _ in range(2):
        home.server.data.shutdown_snapshot.note_full_sync()
        assert files_after_check(home, dirty=1) == ["dump.rdb"]
        Path(home.path, "dump.rdb.one-start").write_text("1 other")
        home.start(save=())


@pytest.mark.parametrize(
    ("facts", "files"),
    [
        (LOADING, NOTED),
        ({"saving.child_is_active()": True}, NOTED),
        ({"settings.appendonly": True}, ["dump.rdb"]),
        ({"settings.save": ((1, 1),)}, ["dump.rdb"]),
    ],
    ids=rows,
)
def test_snapshot_of_a_cache_is_not_renamed_during_a_load_or_a_save_or_with_persistence(
    home, facts: Facts, files
) -> None:
    saved(home)
    files_after_check(home)
    given(home.server, facts)

    assert files_after_check(home, dirty=1) == files


def test_snapshot_of_a_full_sync_is_not_renamed_while_it_is_sent_or_after_it_was_replaced(home: Home) -> None:
    Path(home.path, "dump.rdb").write_bytes(snapshot("k"))
    home.create(save=()).data.shutdown_snapshot.note_full_sync()
    replica = home.attach(2, ReplicaState.SEND_BULK)
    assert files_after_check(home, dirty=1) == NOTED

    replica.state = ReplicaState.ONLINE
    Path(home.path, "dump.rdb").write_bytes(snapshot("backup"))
    assert files_after_check(home, dirty=1) == ["dump.rdb"]


def test_snapshot_of_a_cache_that_cannot_be_noted_or_renamed_is_logged(home: Home) -> None:
    saved(home)
    with home.patch.context() as patch:
        patch.setattr("cluster.store.recovery.sidecars.Sidecar.write", lambda *_arguments: False)
        files_after_check(home)
    home.server.data.shutdown_snapshot.write_note(5)
    assert files_after_check(home, dirty=5) == NOTED

    with home.failing("rename"):
        files_after_check(home, dirty=4)

    assert (home.logged("Cannot write"), home.logged("Cannot rename")) == (1, 1)
