"""CLUSTER FAILOVER, also with FORCE and TAKEOVER, on the replica and on the master."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip.effects import (
    DeleteKeysInSlots,
    OpenLink,
    PauseClients,
    SaveConfig,
    StopReplication,
    UnpauseClients,
)
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.wire.messages import EMPTY, MessageFlags, MessageType
from tests.support.engines import TIMEOUT_MS, EngineHarness, logged, of_kind, receivers, sent, third

NORMAL, FORCE, TAKEOVER = FailoverMode


def given_replica() -> EngineHarness:
    """Return a replica of ``a``. The other masters are ``b`` and ``c``."""
    bench = EngineHarness()
    master = bench.peer("a", slots=third(0), epoch=1)
    bench.peer("b", slots=third(1), epoch=2)
    bench.peer("c", slots=third(2), epoch=3)
    bench.replicate(master)
    bench.data.offset = 100
    bench.be_ok()
    return bench


def order(bench: EngineHarness, mode: FailoverMode) -> list[object]:
    return bench.do(bench.engine.operations.failover(mode, bench.now_ms))  # type: ignore[return-value]


def refusal(bench: EngineHarness, mode: FailoverMode = NORMAL) -> bytes:
    with pytest.raises(CommandError) as caught:
        order(bench, mode)
    return caught.value.message


# -- the replica's side -----------------------------------------------------------------------------


def test_cluster_failover_sends_mfstart_to_the_master() -> None:
    bench = given_replica()

    effects = order(bench, NORMAL)

    assert receivers(effects, MessageType.MFSTART) == {bench.find("a")}
    assert logged(effects) == ["Manual failover user request accepted."]
    assert not bench.state.manual.can_start


def test_manual_failover_requests_votes_only_when_the_replica_reaches_the_paused_masters_offset() -> None:
    bench = given_replica()
    order(bench, NORMAL)
    master = bench.find("a")

    effects = bench.hear(master, MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=150)
    assert "Received replication offset for paused master manual failover: 150" in logged(effects)
    bench.hear(master, MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=160)
    assert bench.do([]) == [], "not there yet"
    bench.data.offset = 150
    effects = bench.do([])

    assert "All master replication stream processed, manual failover can start." in logged(effects)
    assert "Start of election delayed for 0 milliseconds (rank #0, offset 150)." in logged(effects)
    (request, *_) = sent(effects, MessageType.FAILOVER_AUTH_REQUEST)
    assert request.header.mflags & MessageFlags.FORCEACK


def test_cluster_failover_needs_force_on_a_replica_that_failed_to_apply_a_replicated_command() -> None:
    bench = given_replica()
    order(bench, NORMAL)
    bench.data.missed_command = True  # The command was among the last before the master's pause.
    bench.hear(bench.find("a"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=100)
    bench.do([])
    assert not bench.state.manual.can_start

    assert refusal(bench).startswith(b"ERR I could not run a command of my master")
    order(bench, FORCE)
    assert bench.state.manual.can_start


def test_manual_failover_does_not_start_on_an_equal_offset_while_the_replication_link_is_down() -> None:
    """The offset of a disconnected replica can belong to another replication history, or be 0 as a new master's."""
    bench = given_replica()
    bench.data.offset, bench.data.is_link_up = 0, False
    order(bench, NORMAL)

    bench.hear(bench.find("a"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=0)
    assert not bench.state.manual.can_start

    bench.data.is_link_up = True
    bench.do([])
    assert bench.state.manual.can_start


@pytest.mark.parametrize("reason", ["incomplete", "of another shard"])
def test_cluster_failover_needs_takeover_on_a_replica_without_the_data_of_its_live_master(reason: str) -> None:
    """Redis accepts all three forms, and the shard is empty then."""
    bench = given_replica()
    bench.data.is_link_up = False
    if reason == "incomplete":
        bench.data.is_complete = False
    else:
        bench.state.has_foreign_data = True

    for mode in (NORMAL, FORCE):
        assert refusal(bench, mode).startswith(b"ERR My copy of the master's data is not complete.")
        assert not bench.state.manual.end_ms
    effects = order(bench, TAKEOVER)

    assert bench.myself.is_master
    assert any("The missing keys are lost" in line for line in logged(effects))


def test_cluster_failover_takeover_deletes_keys_left_from_the_replicas_former_shard() -> None:
    bench = given_replica()
    bench.data.is_link_up, bench.state.has_foreign_data = False, True
    bench.data.slots_with_keys = {0, 9000, 16000}
    bench.state.set_importing(9000, bench.find("b"))

    assert of_kind(order(bench, TAKEOVER), DeleteKeysInSlots) == [DeleteKeysInSlots((16000,))]


def test_cluster_failover_force_lets_a_replica_without_data_replace_a_failed_master() -> None:
    bench = given_replica()
    bench.data.is_link_up = bench.data.is_complete = False
    bench.find("a").flags |= NodeFlags.FAIL
    bench.find("a").fail_since_ms = bench.now_ms

    (request, *_) = sent(order(bench, FORCE), MessageType.FAILOVER_AUTH_REQUEST)
    assert request.header.mflags & MessageFlags.FORCEACK
    for letter in "bc":
        effects = bench.hear(bench.find(letter), MessageType.FAILOVER_AUTH_ACK, EMPTY)

    assert bench.myself.is_master
    assert any("The missing keys are lost" in line for line in logged(effects))


def test_manual_failover_takes_the_offset_only_from_its_own_masters_message_with_the_paused_flag() -> None:
    bench = given_replica()
    order(bench, NORMAL)

    bench.hear(bench.find("a"), MessageType.PING, repl_offset=100)
    bench.hear(bench.find("b"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=100)

    assert bench.state.manual.master_offset == -1


def test_manual_failover_is_not_completed_by_votes_read_after_its_timeout() -> None:
    """The replica has stalled, and its master accepts writes again."""
    bench = given_replica()
    bench.settings.cluster_manual_failover_timeout = 200
    order(bench, NORMAL)
    bench.hear(bench.find("a"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=100)
    bench.now_ms += 201

    for letter in "bc":
        bench.hear(bench.find(letter), MessageType.FAILOVER_AUTH_ACK, EMPTY)

    assert bench.myself.is_replica


def test_manual_failover_completes_with_a_majority_of_votes() -> None:
    bench = given_replica()
    order(bench, NORMAL)
    bench.hear(bench.find("a"), MessageType.PING, mflags=MessageFlags.PAUSED, repl_offset=100)

    for letter in "bc":
        effects = bench.hear(bench.find(letter), MessageType.FAILOVER_AUTH_ACK, EMPTY)

    assert bench.myself.is_master and bench.myself.config_epoch == 4
    assert StopReplication() in effects
    assert bench.state.manual.end_ms == 0


def test_manual_failover_times_out_after_five_seconds() -> None:
    bench = given_replica()
    order(bench, NORMAL)

    early = bench.ticks(5000, answering=[bench.find(letter) for letter in "abc"])
    late = bench.ticks(100, answering=[bench.find(letter) for letter in "abc"])

    assert "Manual failover timed out." not in logged(early)
    assert "Manual failover timed out." in logged(late)
    assert bench.state.manual.end_ms == 0


def test_cluster_failover_force_requests_votes_without_sending_mfstart() -> None:
    bench = given_replica()
    bench.find("a").flags |= NodeFlags.FAIL

    effects = order(bench, FORCE)

    assert sent(effects, MessageType.MFSTART) == []
    assert len(sent(effects, MessageType.FAILOVER_AUTH_REQUEST)) == 3
    assert logged(effects)[0] == "Forced failover user request accepted."


def test_cluster_failover_force_ignores_replica_no_failover_and_the_age_of_the_data() -> None:
    bench = given_replica()
    bench.settings.cluster_replica_no_failover = True
    bench.data.master_seen_ms = 0

    assert len(sent(order(bench, FORCE), MessageType.FAILOVER_AUTH_REQUEST)) == 3


def test_cluster_failover_takeover_promotes_the_replica_under_a_new_epoch_without_votes() -> None:
    bench = given_replica()

    effects = order(bench, TAKEOVER)

    assert bench.myself.is_master and bench.myself.slot_count == len(third(0))
    assert (bench.myself.config_epoch, bench.state.current_epoch) == (4, 4)
    assert sent(effects, MessageType.FAILOVER_AUTH_REQUEST) == []
    assert SaveConfig(fsync=True) in effects
    assert len(sent(effects, MessageType.PONG)) == 3
    assert logged(effects)[:2] == ["Taking over the master (user request).", "New configEpoch set to 4"]


def test_cluster_failover_is_refused_on_a_master_or_if_the_master_is_down_or_unknown() -> None:
    assert refusal(EngineHarness()) == b"ERR You should send CLUSTER FAILOVER to a replica"

    bench = given_replica()
    bench.find("a").flags |= NodeFlags.FAIL
    assert refusal(bench) == b"ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"

    bench = given_replica()
    link = bench.find("a").link
    assert link is not None
    (opened,) = of_kind(bench.do(bench.engine.link_closed(link, bench.now_ms)), OpenLink)
    bench.do(bench.engine.link_failed(opened.link, "Connection refused", bench.now_ms))
    assert refusal(bench) == b"ERR Master is down or failed, please use CLUSTER FAILOVER FORCE"

    bench = given_replica()
    bench.state.remove_replica(bench.myself)
    assert refusal(bench, FORCE) == b"ERR I'm a replica but my master is unknown to me"


def test_cluster_replicate_cancels_a_manual_failover() -> None:
    bench = given_replica()
    order(bench, NORMAL)

    bench.do(bench.engine.operations.replicate(bench.find("b").node_id, bench.now_ms))

    assert bench.state.manual.end_ms == 0


# -- the master's side ------------------------------------------------------------------------------


def given_master() -> EngineHarness:
    bench = EngineHarness(slots=third(0), epoch=1)
    bench.peer("r", of=bench.myself)
    bench.peer("b", slots=third(1), epoch=2)
    bench.data.offset = 777
    return bench


def test_mfstart_makes_the_master_pause_clients_and_send_its_offset_with_the_paused_flag() -> None:
    bench = given_master()
    replica = bench.find("r")

    effects = bench.hear(replica, MessageType.MFSTART)

    assert of_kind(effects, PauseClients) == [PauseClients(bench.now_ms + 10_000)]
    assert logged(effects) == [f"Manual failover requested by replica {replica.node_id}."]
    (ping,) = sent(effects, MessageType.PING)
    assert ping.header.mflags & MessageFlags.PAUSED
    assert ping.header.repl_offset == 777


def test_mfstart_that_names_the_receiver_as_master_pauses_it_before_it_has_heard_of_the_new_replica() -> None:
    bench = given_master()

    effects = bench.hear(bench.peer("n", epoch=9), MessageType.MFSTART, master_id=bench.myself.node_id)

    assert of_kind(effects, PauseClients)


def test_master_withholds_the_paused_flag_after_mfstart_while_a_migrate_command_is_running() -> None:
    bench = given_master()
    bench.data.migrating_slots = 1

    (ping,) = sent(bench.hear(bench.find("r"), MessageType.MFSTART), MessageType.PING)

    assert not ping.header.mflags & MessageFlags.PAUSED


def test_master_pings_the_replica_on_every_tick_during_a_manual_failover() -> None:
    bench = given_master()
    replica = bench.find("r")
    bench.hear(replica, MessageType.MFSTART)

    for _ in range(5):
        assert replica in receivers(bench.tick(), MessageType.PING)


def test_master_unpauses_clients_when_a_manual_failover_times_out() -> None:
    bench = given_master()
    bench.hear(bench.find("r"), MessageType.MFSTART)

    effects = bench.ticks(5200, answering=[bench.find("r"), bench.find("b")])

    assert of_kind(effects, UnpauseClients) == [UnpauseClients()]


def test_master_unpauses_clients_when_its_replica_completes_a_manual_failover() -> None:
    bench = given_master()
    replica = bench.find("r")
    bench.hear(replica, MessageType.MFSTART)

    effects = bench.hear(replica, MessageType.PING, master_id=None, slots=third(0), config_epoch=5, current_epoch=5)

    assert bench.myself.master is replica
    assert of_kind(effects, UnpauseClients) == [UnpauseClients()]


@pytest.mark.parametrize("letter", ["b", "s"])
def test_mfstart_is_ignored_unless_it_comes_from_a_replica_of_the_receiver(letter: str) -> None:
    bench = given_master()
    bench.peer("s", of=bench.find("b"))

    effects = bench.hear(bench.find(letter), MessageType.MFSTART)

    assert of_kind(effects, PauseClients) == []
    assert bench.state.manual.end_ms == 0


def test_manual_failover_timeout_is_five_seconds_regardless_of_the_node_timeout() -> None:
    bench = given_master()
    bench.settings.cluster_node_timeout = 60 * TIMEOUT_MS

    bench.hear(bench.find("r"), MessageType.MFSTART)

    assert bench.state.manual.end_ms == bench.now_ms + 5000


def test_second_mfstart_replaces_the_manual_failover_in_progress() -> None:
    bench = EngineHarness(slots=third(0))
    first, second = (bench.peer(letter, of=bench.myself) for letter in "rs")
    bench.hear(first, MessageType.MFSTART)

    effects = bench.hear(second, MessageType.MFSTART)

    assert [type(effect) for effect in effects[:2]] == [UnpauseClients, PauseClients]
    assert bench.state.manual.replica is second
