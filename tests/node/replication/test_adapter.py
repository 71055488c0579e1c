"""Tests of the shell of replication: what it does when an effect cannot be performed."""

from __future__ import annotations

from pathlib import Path

import pytest

from cluster.base.settings import MasterAddress
from cluster.store.replication.effects import AnswerWait, AttachReplica, PauseWrites, SendSnapshotFile
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from cluster.store.replication.waits import AckWaiter
from tests.support.sessions import ServerHarness


@pytest.fixture
def bench_settings(tmp_path: Path) -> dict[str, str]:
    return {"dbfilename": "missing.rdb", "logfile": str(tmp_path / "log")}


def test_a_replica_is_disconnected_if_its_snapshot_file_cannot_be_opened(bench: ServerHarness, tmp_path: Path) -> None:
    session = bench.connect().session
    replica = Replica(session=session, announced=Announcement(), state=ReplicaState.SEND_BULK, since_ms=0, ack_ms=0)
    bench.server.replication.feed.replicas.append(replica)

    bench.server.replication.perform([AttachReplica(replica), SendSnapshotFile(replica)])

    assert session.closed
    assert bench.server.replication.feed.replicas == []
    assert "SYNC failed. Can't open/stat DB after BGSAVE: No such file or directory" in (tmp_path / "log").read_text()


@pytest.mark.usefixtures("exceptions_in_bench")
def test_an_effect_that_fails_does_not_stop_the_next(bench: ServerHarness) -> None:
    waiter = AckWaiter(session=None, offset=0, replicas=1)

    bench.server.replication.perform([AnswerWait(waiter, 1), PauseWrites()])

    assert bench.server.statistics.internal_errors == 1
    assert bench.server.pauses.holds_writes()


def test_the_directive_replicaof_follows_the_role(bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
    replication, settings = bench.server.replication, bench.server.settings
    monkeypatch.setattr(replication, "_connect_to_master", lambda _host, _port: None)

    replication.perform(replication.engine.set_master("10.0.0.1", 7000, 0))  # The command FAILOVER takes this way.
    assert settings.replicaof == MasterAddress("10.0.0.1", 7000)
    replication.become_master()
    assert settings.replicaof is None
