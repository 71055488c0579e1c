"""The rule of the cluster-wide shutdown: only a replica that was in sync at it replaces a master that stays away."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.failover import eligibility
from cluster.failover.shutdowns.cluster_shutdown import HELD_MS, REPEAT_MS, VALID_MS
from cluster.gossip.effects import Effect, SaveConfig, Send
from cluster.gossip.nodes import Condition, NodeFlags
from cluster.gossip.wire.messages import MessageFlags, MessageType
from cluster.store.replication.data_files import DataFiles
from tests.support.engines import TIMEOUT_MS, EngineHarness, node_id, of_kind, sent, third
from tests.support.histories import history

LEFT = ("1",)


class Harness(EngineHarness):
    """The masters a and c, the replica r of c, and the master b or this node in its place. Else this node follows c."""

    def __init__(self, *, is_master: bool = False) -> None:
        super().__init__(slots=third(1) if is_master else ())
        self.peer("a", slots=third(0))
        self.peer("r", of=self.peer("c", slots=third(2)))
        if not is_master:
            self.peer("b", slots=third(1))
            self.replicate(self.find("c"))
        self.data.slots_with_keys = {third(1 if is_master else 2)[0]}

    def stop_and_start(self, *, is_whole: bool = True, loaded: str = "1") -> None:
        """Start again. All nodes but c accept connections, and c is FAIL."""
        assert of_kind(self.stop(is_whole=is_whole), SaveConfig) or not self.state.restart.in_sync_files
        self.data.is_link_up = self.data.is_synchronised = False
        self.data.master_seen_ms = 0
        self.restart()
        self.engine.loaded_files = DataFiles(loaded)
        self.do(self.engine.verify_config_with_data(self.now_ms))
        for node in self.state.nodes.values():
            if not node.is_myself:
                self.link_to(node)
        self.find("c").set_flag(NodeFlags.FAIL, True)
        self.find("c").fail_since_ms = self.now_ms - 1

    def stop(self, *, is_whole: bool = True) -> list[Effect]:
        self.do([])
        self.engine.note_exit(LEFT, self.now_ms, is_cluster_shutdown=is_whole)
        return self.do([])

    def vouch(self, letters: str = "ab") -> bool:
        for letter in letters:
            self.hear(self.find(letter), MessageType.PONG, mflags=MessageFlags.VOUCHES)
        self.tick(1)
        return self.state.restart.is_confirmed_by_quorum

    def vouched(self, after_ms: int = REPEAT_MS) -> set[str]:
        """Return the letters of the nodes for which the next tick vouches."""
        sends = [one for one in of_kind(self.tick(after_ms), Send) if MessageFlags.VOUCHES in one.message.header.mflags]
        return {link.node.node_id[0] for one in sends for link in one.links if link.node}


@pytest.mark.parametrize(("witnesses", "is_elected"), [("ab", True), ("a", False), ("ar", False)])
def test_cluster_restart_lets_an_absent_masters_in_sync_replica_request_votes_only_if_most_masters_saw_it_stop_too(
    witnesses: str, is_elected: bool
) -> None:
    bench = Harness()
    bench.stop_and_start()

    bench.vouch(witnesses)
    effects = bench.ticks(1500, answering=map(bench.find, "abr"))

    assert bool(sent(effects, MessageType.FAILOVER_AUTH_REQUEST)) == is_elected


@pytest.mark.parametrize(
    ("local_node", "offset", "has_proof"),
    [
        ({}, 1, True),
        ({"is_link_up": False, "is_synchronised": True}, 0, True),
        ({"is_link_up": False, "is_synchronised": True}, 1, False),
        ({"is_link_up": False}, 0, False),
        ({"is_complete": False}, 0, False),
        ({"missed_command": True}, 0, False),
    ],
)
def test_cluster_shutdown_marks_a_replica_as_electable_after_restart_only_if_it_has_all_of_its_masters_data(
    local_node: dict[str, Any], offset: int, has_proof: bool
) -> None:
    bench = Harness()
    bench.find("c").repl_offset = offset
    for name, value in local_node.items():
        setattr(bench.data, name, value)

    bench.stop()

    assert bench.state.restart.in_sync_files == ("1",) * has_proof


@pytest.mark.parametrize("flaw", [{}, {"repl_offset": 1}, {"waits_to_stop": False}, {"is_stopping": False}])
def test_sigterm_to_all_nodes_marks_a_replica_as_electable_after_restart_only_if_it_has_its_masters_final_offset(
    flaw: dict[str, Any],
) -> None:
    bench = Harness()
    bench.myself.waits_to_stop = True
    for name, value in ({"waits_to_stop": True, "is_stopping": True} | flaw).items():
        setattr(bench.find("c"), name, value)

    bench.stop()

    assert bool(bench.state.restart.in_sync_files) == (not flaw)


@pytest.mark.parametrize(
    ("of_master", "has_proof"), [("a:90", True), ("a:80", True), ("b:5 a:90", False), ("b:5", False)]
)
def test_cluster_shutdown_does_not_mark_a_replica_as_in_sync_if_its_master_has_another_replication_id(
    of_master: str, has_proof: bool
) -> None:
    bench = Harness()
    bench.data.offset, bench.data.history, bench.find("c").history = 90, str(history("a:90")), str(history(of_master))

    bench.stop()

    assert bool(bench.state.restart.in_sync_files) is has_proof


def test_cluster_shutdown_does_not_mark_a_replica_of_a_durable_shard_as_in_sync_with_its_master() -> None:
    bench = Harness()
    bench.state.durable_members = (node_id("c"),)

    bench.stop()

    assert not bench.state.restart.in_sync_files


@pytest.mark.parametrize(("is_whole", "loaded"), [(False, "1"), (True, "2"), (True, "3")])
def test_restarted_replica_may_not_replace_its_absent_master_if_it_stopped_alone_or_its_data_files_changed(
    is_whole: bool, loaded: str
) -> None:
    bench = Harness()

    bench.stop_and_start(is_whole=is_whole, loaded=loaded)

    assert not bench.vouch()


def test_cluster_restart_leaves_an_in_sync_replica_electable_across_restarts_until_it_hears_from_its_master() -> None:
    bench = Harness()
    bench.stop_and_start()
    bench.stop_and_start(is_whole=False)
    assert bench.vouch()

    bench.hear(bench.find("c"), MessageType.PING)

    assert not bench.state.restart.is_confirmed_by_quorum
    assert not bench.vouch()


@pytest.mark.parametrize("was_empty", [True, False])
def test_cluster_restart_leaves_an_in_sync_replica_electable_only_with_the_data_it_stopped_with_even_if_empty(
    was_empty: bool,
) -> None:
    bench = Harness()
    if was_empty:
        bench.data.slots_with_keys = set()
    bench.stop_and_start()
    bench.data.is_complete = False

    assert bench.vouch() == eligibility.has_data_of_shard(bench.engine.context) == was_empty
    bench.data.is_synchronised = True
    assert not bench.vouch()


def test_cluster_restart_leaves_a_replica_electable_only_while_most_masters_keep_reporting_its_master_absent() -> None:
    bench = Harness()
    bench.stop_and_start()
    assert bench.vouch()

    bench.now_ms += VALID_MS
    bench.hear(bench.find("b"), MessageType.PONG)

    assert not bench.vouch("a")


@pytest.mark.parametrize("held_ms", [HELD_MS - 2, HELD_MS])
def test_cluster_restart_does_not_let_a_replica_replace_a_master_that_is_still_loading_its_data(held_ms: int) -> None:
    bench = Harness()
    bench.stop_and_start()
    bench.link_to(bench.find("c")).is_accepted = True
    bench.now_ms += held_ms

    assert bench.vouch() == (held_ms < HELD_MS)
    bench.link_to(bench.find("c"))
    bench.now_ms += TIMEOUT_MS
    assert bench.vouch()


def test_cluster_restart_makes_a_master_report_another_shards_replica_as_electable_until_its_master_returns() -> None:
    bench = Harness(is_master=True)
    bench.peer("s", of=bench.find("a"))
    bench.peer("t", of=bench.myself)
    bench.stop_and_start()
    assert (bench.vouched(), bench.vouched(1)) == ({"r"}, set())
    bench.hear(bench.find("a"), MessageType.PING)
    assert bench.state.restart.stopped_replicas == (node_id("r"),)
    assert not of_kind(bench.hear(bench.find("a"), MessageType.PING), SaveConfig)

    assert of_kind(bench.hear(bench.find("c"), MessageType.PING), SaveConfig)

    bench.stop_and_start(is_whole=False)
    assert bench.vouched() == set()


def test_cluster_shutdown_does_not_make_a_replica_record_which_other_replicas_were_running() -> None:
    bench = Harness()

    bench.stop_and_start()

    assert bench.state.restart.stopped_replicas == ()


def test_second_cluster_restart_without_its_master_makes_a_formerly_in_sync_replica_unelectable() -> None:
    bench = Harness()
    bench.stop_and_start()

    bench.stop_and_start()

    assert not bench.vouch()


@pytest.mark.parametrize(
    ("letter", "name", "value"),
    [
        ("r", "data_received_ms", 0),
        ("c", "data_received_ms", 0),
        ("r", "flags", NodeFlags.SLAVE | NodeFlags.PFAIL),
        ("c", "flags", NodeFlags.MASTER | NodeFlags.PFAIL),
        ("r", "condition", Condition.IS_DURABLE),
    ],
)
def test_cluster_shutdown_does_not_record_a_replica_as_electable_if_it_is_durable_or_it_or_its_master_is_down(
    letter: str, name: str, value: Any
) -> None:
    bench = Harness(is_master=True)
    setattr(bench.find(letter), name, value)

    bench.stop()

    assert bench.state.restart.stopped_replicas == ()


def test_shutdown_of_a_replica_alone_does_not_mark_it_as_in_sync_in_nodes_conf_or_cause_a_later_save() -> None:
    bench = Harness()

    bench.stop(is_whole=False)

    assert (bench.state.restart.stopped_replicas, bench.state.restart.in_sync_files) == ((), ())
    bench.hear(bench.find("c"), MessageType.PING)
    assert not of_kind(bench.hear(bench.find("c"), MessageType.PING), SaveConfig)


def test_cluster_shutdown_does_not_mark_a_master_as_an_in_sync_replica_although_it_once_was_one() -> None:
    bench = Harness(is_master=True)
    bench.data.is_synchronised = True

    bench.stop()

    assert not bench.state.restart.in_sync_files


def test_cluster_restart_does_not_make_an_in_sync_replica_electable_if_its_master_is_unknown() -> None:
    bench = Harness()
    bench.stop_and_start()
    bench.state.remove_replica(bench.myself)

    assert not bench.vouch("")


@pytest.mark.parametrize("change", ["removed", "promoted", "without address"])
def test_cluster_restart_does_not_make_a_master_report_a_forgotten_promoted_or_noaddr_replica_as_electable(
    change: str,
) -> None:
    bench = Harness(is_master=True)
    bench.stop_and_start()
    replica = bench.find("r")
    if change == "removed":
        bench.state.remove_node(replica)
    elif change == "promoted":
        bench.state.turn_into_master(replica)
    else:
        replica.link = None
        replica.set_flag(NodeFlags.NOADDR, True)

    assert bench.vouched() == set()
    bench.hear(bench.find("a"), MessageType.PING)
    assert bool(bench.state.restart.stopped_replicas) == (change == "without address")


def test_shutdown_of_a_master_alone_does_not_record_which_replicas_of_other_shards_were_running() -> None:
    bench = Harness(is_master=True)

    bench.stop(is_whole=False)

    assert bench.state.restart.stopped_replicas == ()
