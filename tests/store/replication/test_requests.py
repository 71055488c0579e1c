"""Whether a server serves a replica's PSYNC, and whether it takes over at PSYNC FAILOVER."""

from __future__ import annotations

import pytest

from cluster.base.errors import OTHER_PROCESS, RESTARTED_EMPTY, CommandError
from cluster.store.replication import requests
from cluster.store.replication.data_files import NO_FILES, DataFiles, Provenance
from cluster.store.replication.empty_master_guard import PROTECTION_MS
from cluster.store.replication.history import Span
from cluster.store.replication.replica import HAS_DATA, HISTORY_PREFIX, Capability, RdbRequirement
from cluster.store.replication.state import FailoverState, LinkState
from tests.store.replication.fakes import World
from tests.support.situations import Facts, given, rows

OLD, NEW = "a" * 40, "b" * 40
REPLICA = {"state.master_host": "master", "state.has_complete_data": True}
PROMOTED = {"state.replid2": OLD, "state.ancestors": (Span.exactly(OLD, 10),), "state.has_synchronised": True}
FILTERED = {"announced.requirement": RdbRequirement.EXCLUDE_DATA}


class Called(World):
    """A server with the replication id NEW. ``caller`` is the connection of a replica."""

    def __init__(self, *facts: Facts) -> None:
        super().__init__()
        self.state, self.caller = self.replication.state, self.session()
        self.announced = self.replication.feed.announcement(self.caller.id)
        given(self, {"state.replid": NEW}, *facts)


@pytest.mark.parametrize(
    ("facts", "error"),
    [
        ({"state.failover": FailoverState.WAIT_FOR_SYNC}, b""),
        ({"state.failover": FailoverState.IN_PROGRESS}, b"while failing over"),
        (REPLICA, b"not connected with my master"),
        (REPLICA | {"state.link": LinkState.CONNECTED}, b""),
        ({"state.awaits_election": True}, b"has elected its master"),
        ({"state.is_other_process()": True}, OTHER_PROCESS),
        ({"state.refuses_replicas": True}, b"that this master has lost"),
        ({"announced.refusal": RESTARTED_EMPTY}, RESTARTED_EMPTY),
        ({"caller.unsent": [b"x"]}, b"pending output"),
        (FILTERED, b"requires EOF"),
        (FILTERED | {"announced.capabilities": Capability.EOF}, b""),
    ],
    ids=rows,
)
def test_psync_is_refused_by_a_server_whose_data_may_be_wrong_for_the_replica(facts: Facts, error: bytes) -> None:
    world = Called(facts)

    if error:
        with pytest.raises(CommandError) as refusal:
            requests.admit(world.replication, world.caller)
        assert error in refusal.value.message
    else:
        assert requests.admit(world.replication, world.caller).startswith("10.0.0.9:")


@pytest.mark.parametrize(
    ("facts", "replid", "offset", "error"),
    [
        (REPLICA, NEW.upper(), 1, None),
        (REPLICA, OLD, 1, "must match"),
        (REPLICA, "c" * 40, 1, "must match"),
        (REPLICA | {"state.has_complete_data": False}, NEW, 1, "complete data set"),
        (REPLICA | {"state.failed_command": b"SET"}, NEW, 1, "could not run a command"),
        (PROMOTED, OLD, 0, "to a master"),
        (PROMOTED, OLD, 1, None),
        (PROMOTED, OLD, 11, None),
        (PROMOTED, OLD, 12, "to a master"),
        (PROMOTED, NEW, 1, "to a master"),
        (PROMOTED | {"state.replid2": NEW}, NEW, 1, "to a master"),
        (PROMOTED | {"state.has_synchronised": False}, OLD, 1, "to a master"),
    ],
    ids=rows,
)
def test_psync_failover_is_accepted_only_with_all_writes_of_the_sender(facts, replid: str, offset: int, error) -> None:
    world = Called(facts)
    was_replica = world.state.is_replica

    if error:
        with pytest.raises(CommandError, match=error):
            world.input(requests.take_over, world.replication, world.caller, replid, offset)
    else:
        world.input(requests.take_over, world.replication, world.caller, replid, offset)

    assert world.state.is_replica is (was_replica and bool(error))
    assert any("MASTER MODE enabled" in text for text in world.texts) is (was_replica and not error)


FORMER = {"state.replid2": OLD, "state.second_repl_offset": 10}


@pytest.mark.parametrize(
    ("facts", "files", "replid", "offset", "is_refused"),
    [
        ({}, NO_FILES, OLD, 1, True),
        ({}, NO_FILES, "c" * 40, 1, True),
        ({}, NO_FILES, NEW.upper(), 1, False),
        (FORMER, NO_FILES, OLD, 9, False),
        (FORMER, NO_FILES, OLD, 10, False),
        (FORMER, NO_FILES, OLD, 11, True),
        (FORMER, NO_FILES, "c" * 40, 10, True),
        ({"announced.has_data": False}, NO_FILES, OLD, 1, False),
        ({"server_view.keys_exist": True}, NO_FILES, OLD, 1, False),
        ({"settings.cluster_enabled": True}, NO_FILES, OLD, 1, False),
        (REPLICA, NO_FILES, OLD, 1, False),
        ({}, DataFiles(provenance=Provenance.ROLLED_BACK), OLD, 1, False),
    ],
    ids=rows,
)
def test_master_that_started_empty_refuses_a_replica_whose_keys_did_not_come_from_it(
    facts: Facts, files: DataFiles, replid: str, offset: int, is_refused: bool
) -> None:
    world = Called({"announced.has_data": True, "announced.refusal": b"earlier"}, facts)
    world.replication.guard.data_loaded(files, world.now_ms)
    world.now_ms += 2 * PROTECTION_MS

    world.input(requests.examine, world.replication, world.caller, replid, offset)

    assert world.announced.refusal == RESTARTED_EMPTY * is_refused


@pytest.mark.parametrize(
    ("facts", "capabilities"),
    [
        ({}, (HAS_DATA,)),
        ({"server_view.has_sentinels": True}, (HAS_DATA, HISTORY_PREFIX)),
        ({"server_view.has_sentinels": True, "settings.replica_priority": 0}, (HAS_DATA,)),
        ({"server_view.keys_exist": False}, ()),
        ({"settings.cluster_enabled": True}, ()),
        ({"state.accepts_empty_master": True}, ()),
    ],
    ids=rows,
)
def test_standalone_replica_with_keys_asks_for_protection_from_an_empty_master(facts: Facts, capabilities) -> None:
    assert Called({"server_view.keys_exist": True}, facts).replication.guard.capabilities() == capabilities


@pytest.mark.parametrize(("port", "refusal"), [(7001, b""), (0, RESTARTED_EMPTY)])
def test_master_that_started_empty_remembers_a_replica_that_it_has_served_by_its_address(port: int, refusal) -> None:
    world = Called({"announced.listening_port": port})
    world.replication.guard.data_loaded(NO_FILES, world.now_ms)

    for has_data in (False, True):
        world.announced.has_data = has_data
        world.input(requests.examine, world.replication, world.caller, OLD, 1)

    assert world.announced.refusal == refusal
