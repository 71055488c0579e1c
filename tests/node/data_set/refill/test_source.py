"""What a replica tells a starting master about its data."""

from __future__ import annotations

import pytest

from cluster.base.resp.info_text import parse_info
from cluster.store.replication.data_files import DataFiles
from cluster.store.replication.refill import Report, parse_report
from cluster.store.replication.state import ALTERED, LinkState
from tests.node.data_set.harness import LOADING, REPLICA, A, B, Home, history
from tests.support.situations import Facts, calls_of, given, rows

IN_SYNC = REPLICA | {
    "replication.state.data_source": "10.0.0.7:7",
    "replication.state.has_complete_data": True,
    "data.history_tracker.present()": history((A, 5)),
}
INCOMPLETE = {"replication.state.has_complete_data": False}
STARTING = {"data.starting_files": DataFiles(history=history((B, 1)))}
LINKED = {"replication.state.link": LinkState.CONNECTED}


def report(home: Home, maxmemory: int = 0) -> Report:
    return parse_report(parse_info(home.server.data.refill_status()), maxmemory)


@pytest.mark.parametrize(
    ("facts", "changes"),
    [
        ({}, {}),
        (LINKED, {"is_linked": True}),
        (LINKED | {"replication.is_link_retransmitting()": True}, {}),
        ({"replication.state.master_host": None}, {"is_master": True, "is_offered": False}),
        ({"replication.state.failed_command": b"SET"}, {"is_offered": False}),
        ({"replication.state.data_source": "10.0.0.1:7"}, {"is_offered": False}),
        ({"replication.state.data_source": "other:7"}, {"is_offered": False}),
        (STARTING | {"replication.state.data_source": ""}, {"history": history((B, 1))}),
        (STARTING | {"replication.state.data_source": ALTERED}, {"history": history((B, 1)), "is_offered": False}),
        (INCOMPLETE, {"is_offered": False}),
        (INCOMPLETE | {"data.history_tracker.is_as_loaded": True}, {}),
        (INCOMPLETE | LOADING, {"is_loading": True}),
        ({"scripting.is_busy": True}, {"is_loading": True, "is_busy": True}),
    ],
    ids=rows,
)
def test_refill_status_offers_only_complete_data_of_the_master_and_applies_the_stream_first_unless_busy(
    home: Home, facts: Facts, changes: Facts
) -> None:
    """A busy script or a load must not be interrupted by the commands of the stream."""
    calls = calls_of(home.create(IN_SYNC, facts), "replication.finish_stream", "replication.notice_end_of_link")

    found = report(home)

    assert found == Report(history((A, 5)), can_deliver=True)._replace(**changes)
    assert calls == [("finish_stream",), ("notice_end_of_link",)] * (not found.is_loading)
    assert home.server.data.offers_refill() is found.is_offered


@pytest.mark.parametrize("is_foreign", [False, True])
def test_refill_status_in_a_cluster_names_both_nodes_and_offers_no_data_of_another_shard(
    home: Home, is_foreign
) -> None:
    server = home.create(IN_SYNC, {"replication.state.data_source": ""}, keys="k")
    cluster = home.join()
    cluster.replicate(cluster.peer("a"))
    given(server, {"engine.context.has_foreign_data()": is_foreign, "keyspace.table_bytes()": 1000})

    found = report(home, maxmemory=999)

    assert (found.node_id, found.master_id, found.is_offered) == (cluster.myself.node_id, "a" * 40, not is_foreign)
    assert found.has_keys and not found.can_deliver
    server.settings.maxmemory = 999
    assert report(home, maxmemory=999).can_deliver


def test_refill_status_of_a_master_in_a_cluster_offers_its_data_and_names_the_claims_that_it_knows(home: Home) -> None:
    home.create(keys="k")
    cluster = home.join()
    cluster.peer("a", slots=[0, 1, 2, 4], epoch=7)
    cluster.state.not_claimed = 1 << 2

    found = report(home)

    assert (found.is_master, found.is_offered, found.claims) == (True, True, ((7, 0b10011),))
    assert set(found.known_ids) == {found.node_id, "a" * 40}
    assert not home.server.data.may_refill_master()
