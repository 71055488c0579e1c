"""Tests of commands that make a replica a master. A replica without its data must refuse, or warn about the loss."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.sessions import ServerHarness


@pytest.mark.slow
@pytest.mark.parametrize("is_complete", [True, False])
def test_a_replica_whose_load_failed_is_handed_no_mastership(is_complete: bool) -> None:
    """The replica still has the replication id of its old data."""
    with ServerHarness() as bench:
        bench.server.replication.perform(bench.server.replication.engine.follow_at_start("127.0.0.1", 1))
        state = bench.server.replication.state
        state.has_complete_data = is_complete

        answer = bench.connect().ask(b"PSYNC", state.replid.encode(), b"1", b"FAILOVER")

        refused = b"-ERR PSYNC FAILOVER can't be sent to a replica without a complete data set.\r\n"
        assert (answer == refused) is not is_complete
        assert state.is_replica is not is_complete


def test_a_replica_that_missed_a_command_is_handed_no_mastership() -> None:
    with ServerHarness() as bench:
        bench.server.replication.perform(bench.server.replication.engine.follow_at_start("127.0.0.1", 1))
        state = bench.server.replication.state
        state.has_complete_data, state.failed_command = True, b"arset"

        assert b"could not run a command" in bench.connect().ask(b"PSYNC", state.replid.encode(), b"1", b"FAILOVER")
        assert state.is_replica


@pytest.mark.parametrize("has_keys", [True, False])
def test_replicaof_no_one_says_that_there_is_no_data(has_keys: bool, tmp_path: Path) -> None:
    log = tmp_path / "log"
    with ServerHarness(logfile=str(log)) as bench:
        client = bench.connect()
        if has_keys:
            client.ask(b"SET", b"k", b"v")
        bench.server.replication.perform(bench.server.replication.engine.follow_at_start("127.0.0.1", 1))

        assert client.ask(b"REPLICAOF", b"NO", b"ONE") == b"+OK\r\n"

        assert ("becomes a master without data" in log.read_text()) is not has_keys
