"""The evidence that a replica's former master still has its keys."""

from __future__ import annotations

import pytest

from cluster.base import clock
from cluster.gossip.nodes import NodeFlags
from cluster.node.data_set.evidence import Evidence
from cluster.node.data_set.safety.former_master import HELLO_MS, VALID_MS
from cluster.store.replication.state import MasterClient
from tests.node.data_set.harness import MONITORED, REPLICA, A, Home
from tests.support.situations import Facts, given, rows


def after_leaving(home: Home, silent_ms: int = 0) -> Evidence:
    home.server.replication.state.master = MasterClient(A, 0, 0, clock.monotonic_ms() - silent_ms)
    home.server.data.before_following()
    return home.server.data.erase_guard.former_master.evidence()


@pytest.mark.parametrize(("facts", "limit_ms"), [({}, 10_000 + HELLO_MS), (MONITORED, HELLO_MS)], ids=rows)
def test_link_to_a_former_master_counts_only_if_it_has_brought_the_last_ping(
    home: Home, facts: Facts, limit_ms
) -> None:
    home.create(REPLICA, facts)

    found = [after_leaving(home, silent_ms) for silent_ms in (0, limit_ms, limit_ms + 1)]

    assert found == [Evidence.LINKED_MASTER, Evidence.LINKED_MASTER, Evidence.NONE]


def test_former_master_in_a_cluster_proves_that_the_keys_exist_only_if_it_is_healthy_and_has_slots(home: Home) -> None:
    server, cluster = home.create(REPLICA), home.join()
    master = cluster.peer("a")
    assert after_leaving(home) is Evidence.NONE
    given(server.replication.state, {"master_host": master.ip, "master_port": master.port})
    assert after_leaving(home) is Evidence.LINKED_MASTER
    cluster.state.assign_slots(1, master)
    assert after_leaving(home) is Evidence.LIVING_MASTER
    master.flags |= NodeFlags.PFAIL
    assert after_leaving(home) is Evidence.NONE


@pytest.mark.parametrize("end", ["time", "write", "new stream"])
def test_evidence_of_a_former_master_ends_after_ten_minutes_a_write_or_a_new_stream(home: Home, end: str) -> None:
    server = home.create(REPLICA)
    former = server.data.erase_guard.former_master
    after_leaving(home)
    server.replication.state.master = None
    home.clock.pass_ms(VALID_MS - 1)
    former.note_leaving()
    assert former.evidence() is Evidence.LINKED_MASTER

    server.keyspace.dirty += end == "write"
    former.note_arrival() if end == "new stream" else home.clock.pass_ms(end == "time")

    assert former.evidence() is Evidence.NONE
