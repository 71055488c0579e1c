"""Tests of the bootstrap engine of the node ME."""

from __future__ import annotations

from typing import Any

import pytest

from cluster.base.errors import ConfigError
from cluster.extensions.bootstrap.discovery import ANSWER, FAST_POLL_MS, MODULE_ID, REQUEST
from cluster.extensions.bootstrap.discovery_view import PATIENCE_MS
from cluster.extensions.bootstrap.engine import LOG_MS, REST_MS, SEARCH_MS, BootstrapEngine
from cluster.extensions.bootstrap.node_info import NodeInfo, Stage, parse_record
from cluster.extensions.bootstrap.spares import SPARE_MS
from cluster.gossip.effects import RefuseReplicas
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.wire.messages import MessageType, Module
from tests.extensions.bootstrap.harness import (
    ME,
    NodeHarness,
    empty,
    entry,
    ids,
    master,
    member,
    record_of,
    replica,
    silent,
)
from tests.support.engines import of_kind, sent, stranger

A, M = ids("am")
CONFIRM = "waiting for all members to confirm the bootstrap"
CONNECT = "waiting for the other nodes to connect"


@pytest.fixture
def node() -> NodeHarness:
    return NodeHarness()


def node_info_of(node: NodeHarness) -> NodeInfo:
    return node.asked_by(member("z"))._replace(lacks_asker=False)


def reason_after(node: NodeHarness, *node_infos: NodeInfo) -> str:
    """Let these node infos answer new calls, and return the reason to wait after the next tick."""
    node.wait(100)
    node.has_answers(*node_infos)
    node.bootstrap.tick()
    return node.bootstrap.reason


def empty_members(node: NodeHarness, letters: str) -> list[NodeInfo]:
    return [empty(letter, terms=node_info_of(node).terms) for letter in letters]


# -- the node info -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("recorded", "has", "stage"),
    [
        (None, "", Stage.EMPTY),
        (None, "keys", Stage.OCCUPIED),
        (None, "slots", Stage.OCCUPIED),
        (None, "handshake", Stage.OCCUPIED),
        (None, "peer", Stage.MEMBER),
        (Stage.JOINING, "peer", Stage.JOINING),
        (Stage.MEMBER, "slots", Stage.MEMBER),
        (Stage.MEMBER, "", Stage.REMOVED),
    ],
)
def test_the_stage_of_a_node(recorded: Stage | None, has: str, stage: Stage) -> None:
    node = NodeHarness(slots=[0] * (has == "slots"))
    node.data.slots_with_keys = {0} if has == "keys" else set()
    if has in ("peer", "handshake"):
        node.peer("a").set_flag(NodeFlags.HANDSHAKE, has == "handshake")

    assert node.start(recorded and record_of(stage=recorded)).stage is stage
    assert node_info_of(node).has_keys == (has == "keys")


@pytest.mark.parametrize(("announced", "told"), [("", "10.7.7.7"), ("any text", "")])
def test_a_node_info_has_the_own_address_unless_one_is_announced(node: NodeHarness, announced: str, told: str) -> None:
    node.start()
    node.myself.ip, node.ctx.settings.cluster_announce_ip = "10.7.7.7", announced

    assert node_info_of(node).ip == told


def test_a_damaged_record_stops_the_start(node: NodeHarness) -> None:
    node.state.members_record = "damaged"

    with pytest.raises(ConfigError):
        BootstrapEngine(node.ctx, node.engine.operations, node.own)


def test_an_empty_node_has_the_entry_at_which_it_answers_itself(node: NodeHarness) -> None:
    node.start()
    node.has_answers(empty("b"), empty(ME))

    assert node_info_of(node)._replace(terms="", known=()) == empty(ME, has_data=True)


@pytest.mark.parametrize(
    ("stage", "is_active", "mode"), [(Stage.BOOTSTRAPPING, False, "yes"), (Stage.MEMBER, True, "on-request")]
)
def test_the_node_info_of_a_member_shows_its_record(
    node: NodeHarness, stage: Stage, is_active: bool, mode: str
) -> None:
    node.peer("a")
    node.own.is_active = is_active
    node.start(record_of(ME, stage, mode="yes", gone=[A]))

    node_info = node_info_of(node)

    assert (node_info.entry, node_info.mode, node_info.gone, node_info.is_void) == (
        "m:1",
        mode,
        (A,),
        stage is Stage.BOOTSTRAPPING,
    )


@pytest.mark.parametrize(("is_complete", "is_loading"), [(False, False), (True, False), (False, True)])
def test_a_replica_has_data_if_its_copy_is_complete_or_under_way(
    node: NodeHarness, is_complete: bool, is_loading: bool
) -> None:
    node.replicate(node.peer("a"))
    node.data.is_complete, node.own.is_loading = is_complete, is_loading
    node.start()

    assert node_info_of(node).has_data == (is_complete or is_loading)


def test_a_master_has_data(node: NodeHarness) -> None:
    node.data.is_complete = False
    node.start()

    assert node_info_of(node).has_data


@pytest.mark.parametrize(("replicas", "must_agree"), [(2, True), (0, False)])
def test_only_the_founders_of_one_shard_must_agree_in_their_databases(
    monkeypatch: pytest.MonkeyPatch, replicas: int, must_agree: bool
) -> None:
    node = NodeHarness(cluster_replicas=replicas)
    node.start()
    terms = node_info_of(node).terms

    monkeypatch.setattr(type(node.settings), "database_count", lambda _settings: 7)

    assert (node_info_of(node).terms != terms) == must_agree


# -- messages -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("has_peer", "gone", "answers"), [(False, None, False), (True, None, True), (True, [], True), (True, [A], False)]
)
def test_an_empty_node_answers_no_ping_and_a_replaced_one_gets_no_answer(
    node: NodeHarness, has_peer: bool, gone: list[str] | None, answers: bool
) -> None:
    peer = node.peer("a") if has_peer else stranger("a")
    node.start(None if gone is None else record_of(gone=gone))

    assert bool(sent(node.hear(peer, MessageType.PING), MessageType.PONG)) == answers


def test_only_an_empty_node_gets_the_table_and_only_from_a_node_in_a_cluster(node: NodeHarness) -> None:
    node.start()
    assert not node.asked_by(empty("z")).rows

    node.peer("a")
    assert [row.entry for row in node.asked_by(empty("z")).rows] == ["", ""]
    node.start(record_of("am"))
    assert [row.entry for row in node.asked_by(empty("z")).rows] == ["m:1", "a:1"]
    assert not node.asked_by(member("z")).rows


@pytest.mark.parametrize(
    ("asker", "is_empty", "drops"),
    [
        (empty("a", is_confirming=True), True, True),
        (empty("a"), True, False),
        (empty(ME, is_confirming=True), True, False),
        (empty("a", is_confirming=True), False, False),
    ],
)
def test_the_confirmation_of_a_bootstrap_makes_an_empty_node_drop_its_answers(
    node: NodeHarness, asker: NodeInfo, is_empty: bool, drops: bool
) -> None:
    node.data.slots_with_keys = set() if is_empty else {0}
    discovery = node.start().discovery
    node.has_answers(member("b"))

    node.asked_by(asker)

    assert (not discovery.answers()) == drops


@pytest.mark.parametrize(
    ("last", "is_news"), [(None, True), (member("a"), False), (empty("a"), True), (member("z", entry="a:1"), True)]
)
def test_a_question_with_news_is_followed_by_a_call(node: NodeHarness, last: NodeInfo | None, is_news: bool) -> None:
    contact = node.start().discovery.contacts["a:1"]
    node.has_answers(*filter(None, [last]))
    contact.requested_ms = node.now_ms - FAST_POLL_MS

    node.asked_by(member("a"))

    assert (contact.requested_ms == 0) == is_news


@pytest.mark.parametrize(
    ("body_type", "is_called", "sender", "counts"),
    [
        (REQUEST, False, "a", True),
        (ANSWER, True, "a", True),
        (ANSWER, False, "a", False),
        (2, True, "a", False),
        (REQUEST, False, ME, False),
    ],
)
def test_a_member_uses_the_questions_of_others_and_the_answers_to_its_calls(
    node: NodeHarness, body_type: int, is_called: bool, sender: str, counts: bool
) -> None:
    node.peer("a")
    contact = node.start(record_of()).discovery.contacts["a:1"]
    contact.link = node.link_from("10.0.0.1")

    node.receive(member(sender, gone=(M,)), body_type, contact.link if is_called else None)

    assert (node.bootstrap.stage is Stage.REPLACED) == counts


def test_a_node_that_was_reset_takes_nothing_from_node_infos(node: NodeHarness) -> None:
    node.start(record_of())

    node.asked_by(member("a", knows=ME, stage=Stage.JOINING))

    assert list(node.state.nodes) == [M]


def test_a_damaged_node_info_gets_no_answer(node: NodeHarness) -> None:
    header = node.header(stranger("a"), MessageType.MODULE)

    node.start().on_node_info(node.link_from("10.0.0.1"), header, Module(MODULE_ID, REQUEST, b"{"))

    assert node.sent_node_infos() == []


# -- an empty node --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("node_infos", "reason"),
    [
        ([empty(ME), empty(ME, at="a")], "a:1 and m:1 both resolve to this node"),
        ([empty("a"), empty("b")], "waiting for m:1 (its name does not resolve yet)"),
        ([empty("a"), empty("b"), empty("z", at=ME)], "no entry of cluster-members resolves to this node"),
    ],
)
def test_an_empty_node_needs_exactly_one_entry(node: NodeHarness, node_infos: list[NodeInfo], reason: str) -> None:
    node.start()

    assert reason_after(node, *node_infos) == reason


def test_only_the_first_entry_founds_the_cluster(node: NodeHarness) -> None:
    node.start()

    assert "waiting for a:1 to bootstrap the cluster" in reason_after(node, *empty_members(node, "abm"))


def test_a_bootstrap_needs_two_rounds_of_requests_with_the_same_nodes() -> None:
    node = NodeHarness("mno")
    node.start()
    node_infos = empty_members(node, "mno")
    node_infos_after_a_loss = [*node_infos[:2], node_infos[2]._replace(node_id=A)]
    for round_of_calls in (node_infos, node_infos_after_a_loss):
        node.has_answers(*round_of_calls)
        assert reason_after(node) == CONFIRM
    assert node_info_of(node).is_confirming

    node.wait(100)
    node.has_answers(*node_infos_after_a_loss)
    assert reason_after(node) == CONNECT
    assert node.bootstrap.stage is Stage.BOOTSTRAPPING
    assert node.logs() == ["Cluster members: founding as m:1, a master with 5461 slots."]


@pytest.mark.parametrize(
    ("former", "lines"),
    [
        (master("a", 1), [f"a replica of {A}, in place of {A}"]),
        (replica("a", "b"), [f"a replica of {'b' * 40}, in place of {A}"]),
    ],
)
def test_a_replacement_logs_its_assignment(former: Any, lines: list[str]) -> None:
    node = NodeHarness("ab")
    node.start()
    rows = (silent(former), master("b", 2), master("c", 4, entry=""))
    node.asked_by(member("b"))

    assert reason_after(node, empty(ME, at="a"), member("b", rows)) == CONNECT

    logs = [line for line in node.logs() if line.startswith("Cluster members")]
    assert all(words in line for words, line in zip(lines, logs, strict=True))
    assert "c" * 40 not in node.state.members_record


@pytest.mark.parametrize(
    ("caller", "joins"), [(member("b"), True), (member("b", entry="z:1"), False), (empty("b"), False)]
)
def test_a_replacement_with_one_answer_joins_when_that_cluster_has_called_it(caller: NodeInfo, joins: bool) -> None:
    node = NodeHarness("ab")
    node.start()
    node_infos = (empty(ME, at="a"), member("b", (silent(replica("a", "b")), master("b", 1))))
    assert "none has connected to this node" in reason_after(node, *node_infos)

    node.asked_by(caller)

    assert (reason_after(node, *node_infos) == CONNECT) == joins


def test_a_node_that_a_bootstrap_already_lists_joins_it_without_being_contacted() -> None:
    node = NodeHarness("abcm")
    node.start()

    assert reason_after(node, empty(ME), member("a", map(master, "abcm"), stage=Stage.BOOTSTRAPPING))
    assert node.bootstrap.stage is Stage.BOOTSTRAPPING


def test_an_empty_node_is_a_spare_after_some_time_beside_a_whole_cluster() -> None:
    node = NodeHarness("abc")
    node.start()

    def is_spare_after(duration_ms: int, third: Any) -> bool:
        node.wait(duration_ms - 100)
        rows = (master("a", 1), master("b", 2), third)
        reason_after(node, member("a", rows), member("b", rows))
        return node.bootstrap.is_spare

    heard = master("c", 4)
    assert [is_spare_after(ms, heard) for ms in (100, SPARE_MS - 100, 100)] == [False, False, True]
    assert [is_spare_after(SPARE_MS, row) for row in (silent(heard), silent(heard), heard)] == [False] * 3


@pytest.mark.parametrize(
    ("stage", "knows", "members", "is_spare"),
    [
        (Stage.REPLACED, ME, "a", True),
        (Stage.REPLACED, ME, "am", False),
        (Stage.MEMBER, "", "a", True),
        (Stage.MEMBER, "", "am", False),
        (Stage.MEMBER, ME, "a", False),
    ],
)
def test_a_replaced_or_forgotten_node_is_a_spare_when_its_list_lacks_it(
    stage: Stage, knows: str, members: str, is_spare: bool
) -> None:
    node = NodeHarness(members)
    node.heard("a")
    node.start(record_of("am", stage))

    reason_after(node, member("a", knows=knows))

    assert node.bootstrap.is_spare == is_spare


@pytest.mark.parametrize("waited_ms", [0, SPARE_MS])
def test_a_spare_stays_one_for_the_time_of_a_short_join(waited_ms: int) -> None:
    node = NodeHarness("amn")
    node.start()
    node_infos = (member("a", [master("a", 1)]), empty(ME))
    reason_after(node, *node_infos)
    node.wait(waited_ms)

    assert reason_after(node, *node_infos, empty("n")) == CONNECT

    assert node.bootstrap.is_spare == bool(waited_ms)
    node.wait(SPARE_MS)
    assert not node.bootstrap.is_spare


def test_a_node_that_was_reset_is_a_spare(node: NodeHarness) -> None:
    assert node.start(record_of(ME)).is_spare


@pytest.mark.parametrize(("letters", "name"), [("a", "a:1"), (None, A)])
def test_the_cause_of_an_outage_has_the_entries_of_the_record(node: NodeHarness, letters: Any, name: str) -> None:
    node.replicate(node.peer("a"))

    assert f"master {name} (" in node.start(letters and record_of(letters)).cause_of_outage()


def test_an_empty_node_refuses_replicas(node: NodeHarness) -> None:
    node.start()
    reason_after(node), reason_after(node)
    node.peer("a")
    reason_after(node), reason_after(node)

    assert of_kind(node.ctx.take_local(), RefuseReplicas) == [RefuseReplicas(True), RefuseReplicas(False)]


def test_a_reason_is_logged_once_and_not_at_once(node: NodeHarness) -> None:
    def logs_after(duration_ms: int) -> int:
        node.wait(duration_ms)
        node.bootstrap.tick()
        return len(node.logs())

    node.start()
    assert [logs_after(LOG_MS - 1), logs_after(1), logs_after(LOG_MS)] == [0, 1, 0]
    node.peer("a")
    assert logs_after(LOG_MS) == 0


# -- a node that is in a cluster, or has been -----------------------------------------------------


def test_a_cluster_that_an_operator_has_made_gets_a_record(node: NodeHarness) -> None:
    node.peer("a")
    node.start()

    reason_after(node, member("a", knows=ME))

    assert "a:1" in node.state.members_record


def test_a_bootstrap_that_has_lost_a_disk_leaves_an_empty_node(node: NodeHarness) -> None:
    node.peer("a"), node.peer("b")
    node.start(record_of("abm", Stage.BOOTSTRAPPING))

    reason_after(node, member("a", is_void=True), empty("z", at="b"), member(ME, is_void=True))

    assert (node.bootstrap.stage, node.state.members_record, node.state.is_held) == (Stage.EMPTY, "", False)


def test_a_node_that_was_reset_can_return_as_a_member_but_a_replaced_one_cannot(node: NodeHarness) -> None:
    node.start(record_of(stage=Stage.JOINING))
    assert "this node was reset" in reason_after(node)
    node.peer("a")
    assert node.bootstrap.stage is Stage.MEMBER

    node.start(record_of(stage=Stage.REPLACED))
    assert "an empty node has replaced this one" in reason_after(node)


def test_a_node_with_keys_connects_to_no_entry(node: NodeHarness) -> None:
    node.data.slots_with_keys = {0}
    discovery = node.start().discovery

    assert "this node has keys or slots" in reason_after(node)
    assert discovery.lookups == []


@pytest.mark.parametrize(
    ("stage", "node_infos", "pauses_ms"),
    [
        pytest.param(Stage.MEMBER, [], (REST_MS, SEARCH_MS), id="a member"),
        pytest.param(Stage.BOOTSTRAPPING, [], (FAST_POLL_MS, FAST_POLL_MS), id="a new node"),
        pytest.param(Stage.MEMBER, [empty("z", at="b")], (FAST_POLL_MS, FAST_POLL_MS), id="a vacancy"),
        pytest.param(Stage.MEMBER, [member("a")], (FAST_POLL_MS, FAST_POLL_MS), id="a forgotten node"),
    ],
)
def test_the_pauses_between_connections_to_a_responsive_and_an_unresponsive_node(
    node: NodeHarness, stage: Stage, node_infos: list[NodeInfo], pauses_ms: tuple[int, int]
) -> None:
    node.heard("a"), node.peer("b")
    found: list[int] = []
    node.start(record_of("abm", stage)).discovery.advance = lambda pause_ms, _node_info: found.extend(
        pause_ms(entry(letter)) for letter in "ab"
    )

    reason_after(node, *node_infos)

    assert tuple(found) == pauses_ms


def entry_after(node: NodeHarness, *node_infos: NodeInfo) -> str:
    """Return the entry that the node reports when these are its only answers."""
    node.bootstrap.discovery.drop_all()
    node.has_answers(*node_infos)
    node.bootstrap.tick()
    return node.bootstrap.confirmed_entry


@pytest.mark.parametrize(
    ("wait_ms", "node_infos", "confirmed"),
    [
        pytest.param(100 * PATIENCE_MS, [member(ME, entry="a:1")], "", id="the record may still be stale"),
        pytest.param(PATIENCE_MS, [], "", id="the new entry no longer answers"),
        pytest.param(1, [member(ME)], "m:1", id="its own record has expired"),
        pytest.param(1, [member("a", knows=ME)], "m:1", id="the other record has expired"),
    ],
)
def test_stale_dns_record_gives_a_member_no_other_entry(
    node: NodeHarness, wait_ms: int, node_infos: list[NodeInfo], confirmed: str
) -> None:
    node.heard("a"), node.heard("b")
    node.start(record_of("abm"))
    assert entry_after(node, member(ME, entry="a:1")) == ""

    node.wait(wait_ms)

    assert entry_after(node, *node_infos) == confirmed
    assert parse_record(node.state.members_record).entries[M] == (confirmed or "m:1")


def test_member_takes_a_new_name_after_30_seconds_if_the_list_lacks_its_former_one() -> None:
    node = NodeHarness(cluster_members=("a:1", "z:1"))
    node.heard("a")
    node.start(record_of("am"))
    assert entry_after(node, member(ME, entry="z:1")) == ""

    node.wait(PATIENCE_MS)

    assert entry_after(node, member(ME, entry="z:1")) == "z:1"


@pytest.mark.parametrize(("recorded", "name"), [("am", "10.0.0.1:1"), ("a", "m:1")], ids=["address", "first entry"])
def test_new_entry_is_confirmed_at_once_if_it_replaces_no_name_with_another(recorded: str, name: str) -> None:
    node = NodeHarness(cluster_members=("m:1", "10.0.0.1:1"))
    node.heard("a")
    node.start(record_of(recorded))

    assert entry_after(node, member(ME, entry=name)) == name


# -- the return of a removed node -----------------------------------------------------------------


def test_an_answer_tells_whether_the_list_lacks_the_caller(node: NodeHarness) -> None:
    node.start()

    assert [node.asked_by(member(letter)).lacks_asker for letter in "az"] == [False, True]


@pytest.mark.parametrize(("has", "stage"), [("", Stage.EMPTY), ("keys", Stage.REMOVED), ("peer", Stage.MEMBER)])
def test_only_a_removed_node_without_keys_begins_anew(node: NodeHarness, has: str, stage: Stage) -> None:
    node.data.slots_with_keys = {0} if has == "keys" else set()
    if has == "peer":
        node.peer("a")
    node.start(record_of(ME))
    reason_after(node, member("b"))

    reason_after(node, member("a", lacks_asker=True))

    assert (node.bootstrap.stage, node.state.myself.node_id != M) == (stage, stage is Stage.EMPTY)


@pytest.mark.parametrize("has_peer", [False, True])
def test_a_removed_node_that_runs_on_stays_out_when_the_lists_get_shorter(node: NodeHarness, has_peer: bool) -> None:
    if has_peer:
        node.peer("a")
    node.start(record_of(ME))
    reason_after(node, *([] if has_peer else [member("a"), member("b"), empty(ME)]))
    node.engine.operations.leave_cluster()

    reason_after(node, member("a", lacks_asker=True))

    assert node.bootstrap.stage is Stage.REMOVED
