"""Tests of the work of the node ME in its cluster."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest

from cluster.extensions.bootstrap import table
from cluster.extensions.bootstrap.node_info import NodeInfo, Stage
from cluster.extensions.bootstrap.reconciler import FORGOTTEN, HEARING_MS, TURN_MS, Reconciler
from cluster.extensions.bootstrap.waiting import LOST_MASTERS
from cluster.gossip.effects import OpenLink
from cluster.gossip.engine_context import SAVE, SAVE_UPDATE, SAVE_UPDATE_FSYNC
from cluster.gossip.extensions.own_address import CONFIRMATION_MS
from cluster.gossip.nodes import Condition, NodeFlags
from cluster.gossip.state import Todo
from cluster.gossip.wire.messages import MessageType
from cluster.store.replication.replica import ReplicaState
from tests.extensions.bootstrap.harness import ME, NodeHarness, answer, empty, ids, member, view_of
from tests.support.engines import START_MS, of_kind, receivers, stranger

A, B, C, M = ids("abcm")
MYSELF = member(ME)
FIRST_COPY = "waiting for the first full sync of each replica in this shard. Passwords need masterauth"


@pytest.fixture
def node() -> NodeHarness:
    return NodeHarness()


def show(node: NodeHarness, reconciler: Reconciler, node_info: NodeInfo, address_of: str = "") -> None:
    """Show a node info that comes from the usual address of its node, or from that of another one."""
    sender = stranger(address_of or node_info.node_id[0])
    reconciler.on_node_info(node.link_from(sender.ip), node.header(sender, MessageType.MODULE), node_info)


# -- the record -----------------------------------------------------------------------------------


def test_the_record_is_saved_only_after_a_change(node: NodeHarness) -> None:
    reconciler = node.reconciler(ME)
    reconciler.save()
    assert node.state.members_record == str(reconciler.record)

    node.state.todo = Todo(0)
    reconciler.save()
    assert not node.state.todo


@pytest.mark.parametrize(
    ("stage", "must_begin", "is_held"),
    [
        (Stage.MEMBER, False, False),
        (Stage.JOINING, False, True),
        (Stage.BOOTSTRAPPING, False, True),
        (Stage.BOOTSTRAPPING, True, False),
        (Stage.REPLACED, True, True),
    ],
)
def test_only_a_member_serves_and_a_master_whose_durable_shard_must_begin(
    node: NodeHarness, stage: Stage, must_begin: bool, is_held: bool
) -> None:
    node.own.must_begin, node.state.is_held = must_begin, not is_held
    node.reconciler(stage=stage)

    assert node.state.is_held == is_held
    assert node.own.replication.state.is_bootstrapping == (stage is Stage.BOOTSTRAPPING)
    assert node.own.replication.state.is_replaced == (stage is Stage.REPLACED)


def test_an_entry_is_heard_if_all_of_its_nodes_are(node: NodeHarness) -> None:
    node.peer("a"), node.heard("b"), node.heard("c")
    reconciler = node.reconciler("abcz")
    reconciler.record.entries[B] = "a:1"

    assert reconciler.heard_entries() == {"c:1"}


def test_a_node_keeps_its_entry_while_it_answers_there_and_otherwise_gets_the_latest(node: NodeHarness) -> None:
    node.peer("a"), node.peer("b")
    reconciler = node.reconciler("abz")
    older = [answer(node_info, START_MS - 1) for node_info in (member("a"), member("b", entry="d:1"))]

    reconciler.advance(view_of(*older, member("a", entry="c:1"), member("b", entry="e:1"), member("y")))

    assert reconciler.record.entries == {A: "a:1", B: "e:1"}


@pytest.mark.parametrize(
    ("known", "announced", "learnt"),
    [("10.1.1.1", "", "10.2.2.2"), ("10.3.3.3", "", "10.3.3.3"), ("10.1.1.1", "10.1.1.1", "10.1.1.1")],
)
def test_a_node_takes_its_address_from_the_links_that_work(known: str, announced: str, learnt: str) -> None:
    node = NodeHarness(cluster_announce_ip=announced)
    node.myself.ip = known
    node.state.health_clock.started_ms = node.now_ms - CONFIRMATION_MS
    node.peer("c").link.local_ip = known
    node.heard("a").link.local_ip, node.heard("b").link.local_ip = "10.2.2.2", "10.3.3.3"

    node.reconciler().advance(view_of())

    assert node.myself.ip == learnt


@pytest.mark.parametrize(
    ("reached", "source", "learnt"),
    [
        pytest.param("10.2.2.2", "10.3.3.3", "10.2.2.2", id="bind to a second address"),
        pytest.param("127.0.0.2", "127.0.0.1", "127.0.0.2", id="bind to a second loopback address"),
        pytest.param("127.0.0.1", "10.3.3.3", "10.3.3.3", id="a sidecar"),
        pytest.param("", "127.0.0.1", "127.0.0.1", id="no call yet"),
    ],
)
def test_a_node_prefers_the_address_at_which_it_is_reached(
    node: NodeHarness, reached: str, source: str, learnt: str
) -> None:
    peer = node.heard("a")
    peer.inbound_link.local_ip, peer.link.local_ip = reached, source

    node.reconciler().advance(view_of())

    assert node.myself.ip == learnt


@pytest.mark.parametrize(
    ("wanted", "is_replica", "result"), [("no", False, "yes"), ("on-request", False, "on-request"), ("no", True, "no")]
)
def test_a_master_gives_its_shard_the_recorded_mode_unless_it_has_one(
    node: NodeHarness, wanted: str, is_replica: bool, result: str
) -> None:
    node.own.wanted_mode = wanted
    if is_replica:
        node.replicate(node.peer("a"))

    node.reconciler(mode="yes").advance(view_of())

    assert node.own.wanted_mode == result


def test_a_record_without_a_mode_leaves_the_setting_alone(node: NodeHarness) -> None:
    node.own.want_mode = pytest.fail

    node.reconciler().advance(view_of())


@pytest.mark.parametrize(("stage", "mode"), [(Stage.MEMBER, "no"), (Stage.JOINING, "yes")])
def test_the_record_keeps_the_mode_until_the_node_is_a_member_of_a_durable_shard(
    node: NodeHarness, stage: Stage, mode: str
) -> None:
    node.own.is_active = True
    node.peer("a")  # A joining node waits until it connects.
    reconciler = node.reconciler("am", stage, mode="yes")

    reconciler.advance(view_of())

    assert reconciler.record.mode == mode


# -- node infos ----------------------------------------------------------------------------------------


def test_a_node_that_a_node_info_names_as_replaced_stops(node: NodeHarness) -> None:
    reconciler = node.reconciler()

    show(node, reconciler, member("a", gone=(M,)))

    assert reconciler.record.stage is Stage.REPLACED
    assert node.state.is_held


@pytest.mark.parametrize(
    ("node_info", "is_added"),
    [
        (member("c", knows=ME, stage=Stage.JOINING), True),
        (member("c", knows=ME, gone=(A,)), True),
        (member("c", knows=ME), False),
        (member("c", knows=ME, gone=ids("bz")), False),
        (member("c", stage=Stage.JOINING), False),
        (member("c", knows=ME, gone=(A,), stage=Stage.REPLACED), False),
    ],
)
def test_only_a_new_node_or_a_replacement_adds_itself(node: NodeHarness, node_info: NodeInfo, is_added: bool) -> None:
    node.peer("a"), node.peer("b")

    show(node, node.reconciler(gone=[B]), node_info)

    assert (C in node.state.nodes) == is_added


@pytest.mark.parametrize(
    ("claimed", "ip", "is_tried"),
    [("z:1", "10.7.7.7", True), ("a:1", "10.7.7.7", False), ("z:1", "127.0.1.1", False), ("z:1", "", False)],
)
def test_a_node_tries_the_address_on_the_node_info_of_a_new_node_that_its_list_lacks(
    node: NodeHarness, claimed: str, ip: str, is_tried: bool
) -> None:
    show(node, node.reconciler(), member("c", knows=ME, stage=Stage.JOINING, entry=claimed, ip=ip))

    newcomer = node.state.nodes[C]
    assert (newcomer.verification is not None and newcomer.tried_address[0] == ip) == is_tried


def test_a_node_that_was_forgotten_or_replaced_does_not_add_itself(node: NodeHarness) -> None:
    node.state.forgotten[A] = node.now_ms + 1000
    reconciler = node.reconciler(gone=[B])

    for letter in "ab":
        show(node, reconciler, member(letter, knows=ME, stage=Stage.JOINING))

    assert list(node.state.nodes) == [M]


@pytest.mark.parametrize(
    ("recorded", "claimed", "result"), [("", "b:1", "b:1"), ("a", "b:1", "a:1"), ("a", "z:1", "z:1"), ("a", "", "a:1")]
)
def test_a_node_info_gives_only_an_entry_that_discovery_has_not_found(
    node: NodeHarness, recorded: str, claimed: str, result: str
) -> None:
    node.peer("a")
    reconciler = node.reconciler(recorded)

    show(node, reconciler, member("a", knows=ME, entry=claimed))

    assert reconciler.record.entries[A] == result


@pytest.mark.parametrize(
    ("is_heard", "address_of", "migrations"), [(False, "z", True), (True, "z", False), (False, "a", False)]
)
def test_an_unresponsive_node_is_sought_at_the_address_of_its_node_info(
    node: NodeHarness, is_heard: bool, address_of: str, migrations: bool
) -> None:
    node.heard("a") if is_heard else node.peer("a")

    show(node, node.reconciler(), member("a", knows=ME), address_of)

    assert [effect.host for effect in of_kind(node.ctx.take_bus(), OpenLink)] == [stranger("z").ip] * migrations


@pytest.mark.parametrize(("address_of", "migrations"), [("z", True), ("a", False)])
def test_an_unresponsive_node_gets_a_link_at_once_if_it_answers_at_a_new_address(
    node: NodeHarness, address_of: str, migrations: bool
) -> None:
    peer, call = node.peer("a"), node.link_from(stranger(address_of).ip)
    peer.link, call.inbound = None, False

    node.reconciler().on_node_info(call, node.header(stranger(address_of), MessageType.MODULE), member("a", knows=ME))

    assert (peer.ip, peer.link is not None) == (call.peer_ip, migrations)


@pytest.mark.parametrize(
    ("is_heard", "sender", "address_of", "loses"),
    [(False, "z", "a", True), (True, "z", "a", False), (False, "z", "z", False), (False, "a", "a", False)],
)
def test_an_unresponsive_node_loses_the_address_that_an_empty_one_has(
    node: NodeHarness, is_heard: bool, sender: str, address_of: str, loses: bool
) -> None:
    peer = node.heard("a") if is_heard else node.peer("a")

    show(node, node.reconciler("a"), empty(sender), address_of)

    assert (not peer.ip) == loses


def test_an_empty_node_makes_this_one_ping_the_quiet_nodes(node: NodeHarness) -> None:
    quiet = node.heard("a")
    node.wait(HEARING_MS)
    node.heard("b")

    show(node, node.reconciler("ab"), empty("z"))

    assert receivers(node.ctx.take_bus(), MessageType.PING) == {quiet}


# -- a list that does not fit ---------------------------------------------------------------------


def test_a_node_is_outside_of_its_list_if_it_hears_others_at_all_entries(node: NodeHarness) -> None:
    node.heard("a")
    reconciler = node.reconciler("a")

    assert reconciler.advance(view_of(away="a")) == "no entry of cluster-members resolves to this node"
    assert reconciler.advance(view_of(away="ab")) == ""
    assert reconciler.advance(view_of(MYSELF, away="a")) == ""


@pytest.mark.parametrize(
    ("node_infos", "reason"),
    [
        ([member("z")], "z:1 is in another cluster"),
        ([member("z", stage=Stage.JOINING)], ""),
        ([member("a")], FORGOTTEN),
        ([member("a"), member("b", knows=ME)], ""),
    ],
)
def test_a_node_names_members_that_do_not_know_it(node: NodeHarness, node_infos: list[NodeInfo], reason: str) -> None:
    node.peer("a"), node.peer("b")

    assert node.reconciler().advance(view_of(MYSELF, *node_infos)) == reason


# -- the beginning --------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("stage", "node_info", "waits"),
    [
        (Stage.BOOTSTRAPPING, member("a", knows=ME, stage=Stage.BOOTSTRAPPING), True),
        (Stage.BOOTSTRAPPING, member("a"), True),
        (Stage.BOOTSTRAPPING, member("a", knows=ME), False),
        (Stage.JOINING, member("a", knows=ME, stage=Stage.JOINING), False),
    ],
)
def test_a_new_node_waits_for_unresponsive_nodes_only_while_no_node_serves(
    node: NodeHarness, stage: Stage, node_info: NodeInfo, waits: bool
) -> None:
    node.heard("a"), node.peer("b")
    reconciler = node.reconciler("abm", stage)

    assert reconciler.advance(view_of(node_info, away=ME)) == "waiting for b:1 to connect" * waits
    assert reconciler.record.stage is (stage if waits else Stage.MEMBER)


def test_a_joining_node_waits_for_one_peer_but_not_for_a_handshake_or_a_copy(node: NodeHarness) -> None:
    node.peer("c").flags |= NodeFlags.HANDSHAKE
    peer = node.peer("a", of=node.myself)
    reconciler = node.reconciler("am", Stage.JOINING)
    assert reconciler.advance(view_of(MYSELF)) == "waiting for a:1 to connect"

    peer.inbound_link = node.link_from(peer.ip)
    assert reconciler.advance(view_of(MYSELF)) == ""


def test_a_bootstrap_master_waits_for_the_full_syncs_of_its_working_replicas(node: NodeHarness) -> None:
    for letter in "abcd":
        node.heard(letter, of=node.myself).set_flag(NodeFlags.PFAIL, letter in "bd")
    link = SimpleNamespace(state=None)
    node.own.replication.feed.replicas.append(link)
    node.ctx.hooks.removal_refusal = lambda _node: "ERR "
    reconciler = node.reconciler(ME, Stage.BOOTSTRAPPING, gone=[C])
    assert reconciler.advance(view_of(MYSELF)) == FIRST_COPY
    assert reconciler.record.stage is Stage.BOOTSTRAPPING

    link.state = ReplicaState.ONLINE
    assert reconciler.advance(view_of(MYSELF)) == ""


@pytest.mark.parametrize("is_in_sync", [False, True])
def test_a_bootstrap_replica_waits_for_its_copy(node: NodeHarness, is_in_sync: bool) -> None:
    node.replicate(node.heard("a"))
    node.data.is_link_up = is_in_sync

    assert node.reconciler(ME, Stage.BOOTSTRAPPING).advance(view_of(MYSELF)) == ("" if is_in_sync else FIRST_COPY)


@pytest.mark.parametrize(("mode", "is_active"), [("yes", False), ("no", True)])
def test_a_bootstrap_durable_shard_waits_until_all_its_nodes_are_members(
    node: NodeHarness, mode: str, is_active: bool
) -> None:
    node.replicate(node.heard("a"))
    node.own.is_active, node.own.voters = is_active, (A,)
    reconciler = node.reconciler(ME, Stage.BOOTSTRAPPING, mode=mode)
    assert reconciler.advance(view_of(MYSELF)) == FIRST_COPY

    node.own.voters = (A, M)
    assert reconciler.advance(view_of(MYSELF)) == ""


def test_a_bootstrap_master_without_replicas_waits_for_no_members(node: NodeHarness) -> None:
    assert node.reconciler(ME, Stage.BOOTSTRAPPING, mode="yes").advance(view_of(MYSELF)) == ""


@pytest.mark.parametrize(
    ("stage", "voters", "keys", "is_void"),
    [
        (Stage.BOOTSTRAPPING, "a", set(), True),
        (Stage.JOINING, "", set(), False),
        (Stage.BOOTSTRAPPING, "am", set(), False),
        (Stage.BOOTSTRAPPING, "", {0}, False),
    ],
)
def test_a_node_can_restart_its_bootstrap_until_it_has_a_key_or_a_complete_durable_shard(
    node: NodeHarness, stage: Stage, voters: str, keys: set[int], is_void: bool
) -> None:
    node.replicate(node.heard("a"))
    node.own.voters, node.data.slots_with_keys = ids(voters), keys

    assert node.reconciler(stage=stage).is_void == is_void


def test_a_bootstrap_restarts_if_a_disk_is_lost_and_no_other_node_would_lose_data(node: NodeHarness) -> None:
    reconciler = node.reconciler("ab", Stage.BOOTSTRAPPING)
    void, new_disk = member("a", is_void=True), empty("z", at="b")

    assert reconciler.must_restart_bootstrap(view_of(void, new_disk))
    assert not reconciler.must_restart_bootstrap(view_of(void, away="b"))
    assert not reconciler.must_restart_bootstrap(view_of(void, empty("b")))
    assert not reconciler.must_restart_bootstrap(view_of(member("a"), new_disk))
    assert not node.reconciler("ab").must_restart_bootstrap(view_of(void, new_disk))


# -- lost disks -----------------------------------------------------------------------------------


class Orphan(NodeHarness):
    """A replica whose master ``a`` is silent, beside two masters that work."""

    def __init__(self, slots: tuple[int, ...] = (0,), stage: Stage = Stage.MEMBER) -> None:
        super().__init__()
        self.master = self.peer("a", slots=slots)
        self.replicate(self.master)
        self.heard("x", slots=[1]), self.heard("y", slots=[2])
        self.work = self.reconciler("am", stage)
        self.view = view_of(MYSELF, empty("z", at="a"))

    def stands(self, after_ms: int = 0) -> bool:
        """Return whether the next tick begins an election."""
        self.wait(after_ms)
        self.reason = self.work.advance(self.view)
        return any("Replacing it" in line for line in self.logs())

    def stands_at_all(self) -> bool:
        return self.stands() or self.stands(10 * TURN_MS)


def test_a_replica_replaces_a_master_that_has_lost_its_disk_and_tries_again_later() -> None:
    node = Orphan()

    assert [node.stands(), node.stands(HEARING_MS), node.stands(TURN_MS - 1), node.stands(2 * TURN_MS)] == [0, 1, 0, 1]
    assert node.work.has_vacancy
    assert node.master.has_lost_disk


@pytest.mark.parametrize(("stage", "stands"), [(Stage.JOINING, True), (Stage.MEMBER, False)])
def test_only_a_replacement_node_stands_for_election_without_data(stage: Stage, stands: bool) -> None:
    node = Orphan(stage=stage)
    node.data.is_complete = False
    node.work.record.gone.append(node.master.node_id)

    assert node.stands_at_all() == node.state.manual.accepts_loss == stands
    assert node.work.record.stage is stage


def test_a_master_that_is_only_unresponsive_leaves_no_vacancy() -> None:
    node = Orphan()
    node.view = view_of(MYSELF, away="a")

    assert not node.stands_at_all()
    assert not node.work.has_vacancy


@pytest.mark.parametrize("letter", ["b", "w"])
@pytest.mark.parametrize(("lead", "priority", "turns"), [(0, 0, 1), (0, 2, 0), (-1, 0, 0), (1, 2, 1)])
def test_the_priority_orders_only_replicas_with_the_same_data(
    letter: str, lead: int, priority: int, turns: int
) -> None:
    node = Orphan()
    node.data.offset = 5
    node.myself.replica_priority = node.settings.cluster_replica_priority = 1
    rival = node.heard(letter, of=node.master)
    rival.repl_offset, rival.replica_priority = 5 + lead, priority

    assert [node.stands(), node.stands(HEARING_MS + turns * TURN_MS - 1), node.stands(1)] == [False, False, True]


@pytest.mark.parametrize(("offset", "is_heard", "time_slices"), [(1, True, 1), (1, False, 0), (-1, True, 0)])
def test_a_working_replica_with_more_data_goes_first(offset: int, is_heard: bool, time_slices: int) -> None:
    node = Orphan()
    node.data.offset, node.myself.repl_offset = 5, 9
    rival = node.heard("b", of=node.master) if is_heard else node.peer("b", of=node.master)
    rival.repl_offset = 5 + offset

    assert [node.stands(), node.stands(HEARING_MS + time_slices * TURN_MS - 1), node.stands(1)] == [False, False, True]


def test_a_replica_does_not_stand_for_a_master_without_slots() -> None:
    assert not Orphan(slots=()).stands_at_all()


def test_a_replica_without_a_complete_copy_does_not_stand() -> None:
    node = Orphan()
    node.data.is_complete = False

    assert not node.stands_at_all()


def test_a_replica_that_is_no_member_of_its_durable_shard_does_not_stand() -> None:
    node = Orphan()
    node.master.condition = Condition.IS_DURABLE

    assert not node.stands_at_all()


def test_a_replica_names_the_lack_of_a_majority() -> None:
    node = Orphan()
    node.find("x").inbound_link = None

    assert not node.stands_at_all()
    assert node.reason == LOST_MASTERS


@pytest.mark.parametrize(
    ("stage", "node_info", "gives_up"),
    [
        (Stage.BOOTSTRAPPING, {"is_void": True}, True),
        (Stage.BOOTSTRAPPING, {}, False),
        (Stage.MEMBER, {"is_void": True}, False),
    ],
)
def test_a_member_gives_up_its_durable_shard_only_if_no_replica_would_lose_data(
    stage: Stage, node_info: dict[str, Any], gives_up: bool
) -> None:
    node = Orphan(stage=stage)
    node.state.durable_members = (A, M)
    node.view = view_of(member(ME, **node_info), empty("z", at="a"))

    assert not node.stands()
    assert node.own.has_given_up == gives_up
    assert not node.stands(10 * TURN_MS)


def test_a_replaced_node_is_forgotten_when_it_has_no_slots_and_its_shard_can_do_without_it(node: NodeHarness) -> None:
    node.peer("a", slots=[0]), node.peer("b"), node.peer("c")
    node.ctx.hooks.removal_refusal = lambda peer: "ERR c is a member" * (peer.node_id == C)

    assert node.reconciler(gone=[A, B, C, M]).advance(view_of(MYSELF)) == "c is a member"
    assert list(node.state.nodes) == [M, A, C]


@pytest.mark.parametrize(
    ("old_slots", "new_slots", "keys", "follows"),
    [((), (), set(), True), ((), (1,), {1}, True), ((), (), {1}, False), ((0,), (), set(), False)],
)
def test_a_replica_follows_the_replacement_of_its_master_unless_that_could_cost_keys(
    node: NodeHarness, old_slots: tuple[int, ...], new_slots: tuple[int, ...], keys: set[int], follows: bool
) -> None:
    old = node.peer("a", slots=old_slots)
    node.replicate(old)
    node.peer("x", slots=[9])
    replacement = node.peer("b", slots=new_slots)
    replacement.own_shard_id, node.data.slots_with_keys = A, keys

    node.reconciler(gone=[A]).advance(view_of(MYSELF))

    assert node.myself.master is (replacement if follows else old)
    assert (A in node.state.nodes) != follows


def test_a_replica_keeps_its_master_if_there_is_no_replacement_or_another_node_is_replaced(node: NodeHarness) -> None:
    old = node.peer("a")
    node.replicate(old)
    node.peer("b"), node.peer("c")
    node.find("c").own_shard_id = B

    node.reconciler(gone=[A, B]).advance(view_of(MYSELF))

    assert node.myself.master is old


# -- loopback -------------------------------------------------------------------------------------


@pytest.mark.parametrize(("used", "learnt"), [("10.2.2.2", "10.2.2.2"), ("127.0.0.1", "127.0.0.1")])
def test_a_node_prefers_its_outer_address_and_seeks_its_neighbours_there(
    node: NodeHarness, used: str, learnt: str
) -> None:
    neighbour, silent = node.heard("a"), node.peer("c")
    node.myself.ip = neighbour.link.local_ip = "127.0.0.1"
    neighbour.ip = silent.ip = "127.0.1.1"
    node.heard("b").link.local_ip = used

    node.reconciler().advance(view_of())

    assert node.myself.ip == learnt
    assert [effect.host for effect in of_kind(node.ctx.take_bus(), OpenLink)] == [used] * (used != "127.0.0.1")
    assert [peer for peer in node.state.nodes.values() if peer.verification] == [neighbour] * (used != "127.0.0.1")


def test_a_node_without_an_address_seeks_no_neighbour(node: NodeHarness) -> None:
    node.heard("a").ip = "127.0.1.1"

    node.reconciler().advance(view_of())

    assert not of_kind(node.ctx.take_bus(), OpenLink)


@pytest.mark.parametrize("age_ms", [0, 1])
def test_a_node_info_from_before_the_join_does_not_show_that_this_node_was_removed(age_ms: int) -> None:
    node = NodeHarness()
    node.heard("a")
    reconciler = node.reconciler("am", Stage.JOINING)

    reason = reconciler.advance(view_of(answer(member("a"), node.now_ms - age_ms)))

    assert (reconciler.record.stage, "have removed this node" in reason) == (Stage.MEMBER, not age_ms)


# -- what is saved --------------------------------------------------------------------------------


def test_a_changed_record_is_synced_and_a_changed_hold_updates_the_cluster_state(node: NodeHarness) -> None:
    node.state.todo = Todo(0)
    reconciler = node.reconciler(stage=Stage.JOINING)
    assert node.state.todo == SAVE_UPDATE

    reconciler.record.stage = Stage.MEMBER
    reconciler.save()
    assert node.state.todo == SAVE_UPDATE_FSYNC and not node.state.is_held


def test_the_record_has_the_shard_of_each_node_with_an_entry(node: NodeHarness) -> None:
    master = node.peer("a", slots=[1])
    node.peer("b", of=master)
    reconciler = node.reconciler("abz")

    reconciler.advance(view_of())

    shard_id = table.shard_of(node.ctx, reconciler.record, master)
    assert reconciler.record.shards == {A: shard_id, B: shard_id}


def test_a_replaced_node_is_marked_at_once_and_after_a_restart_and_its_removal_is_synced(node: NodeHarness) -> None:
    first, second, _ = node.peer("a", slots=[1]), node.peer("b", slots=[2]), node.heard("c")
    reconciler = node.reconciler(gone=[B])
    reconciler.advance(view_of())
    assert (first.has_lost_disk, second.has_lost_disk) == (False, True)

    show(node, reconciler, member("c", knows=ME, gone=(A,)))
    assert first.has_lost_disk and reconciler.record.gone == [B, A]

    node.state.assign_slots(first.slot_bits, second)
    node.state.todo = Todo(0)
    reconciler.advance(view_of())
    assert A not in node.state.nodes and A in node.state.forgotten and "forgetting node" in node.logs()[0]
    assert node.state.todo & SAVE_UPDATE_FSYNC == SAVE_UPDATE_FSYNC


def test_the_address_that_a_node_has_lost_is_saved_and_its_link_closed(node: NodeHarness) -> None:
    peer, reconciler = node.peer("a"), node.reconciler("a")
    node.state.todo = Todo(0)

    show(node, reconciler, empty("z"), "a")

    assert node.state.todo & SAVE and peer.link is None
