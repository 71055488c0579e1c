"""Atomic slot migrations in ``reshard``, ``rebalance`` and ``del-node``, against a model whose jobs end after a few
looks.
"""

from __future__ import annotations

import signal
from collections.abc import Callable, Sequence
from types import SimpleNamespace
from typing import Any

import attrs
import pytest

from cluster.admin.address import Address
from cluster.admin.connection import ErrorReply, Reply
from cluster.admin.console import Console
from cluster.admin.errors import Aborted, AdminError, ConnectionLost, Refused
from cluster.admin.membership.removal import delete_node
from cluster.admin.nodes.view import load_view
from cluster.admin.slots import transfers
from cluster.admin.slots.atomic_migration import AtomicMigration, Shard
from cluster.admin.slots.key_migration import MigrationOptions
from cluster.admin.slots.rebalance import RebalanceOptions, rebalance
from cluster.admin.slots.reshard import ReshardRequest, reshard
from tests.admin.cluster_model import ModelCluster, ModelLink, ModelNode
from tests.admin.fake_user import FakeUser, person_at
from tests.admin.moving_node import LOOKS, MovingNode

A, B, C, A2, B2 = (f"10.0.0.{last}:7000" for last in range(1, 6))


@attrs.define
class Scene:
    """Three masters. The first two can have a replica each."""

    cluster: ModelCluster
    nodes: list[MovingNode]
    person: FakeUser

    @classmethod
    def make(cls, count: int = 3) -> Scene:
        cluster = ModelCluster()
        nodes = [MovingNode(cluster, Address(f"10.0.0.{last}", 7000), str(last) * 40) for last in range(1, count + 1)]
        cluster.nodes += nodes
        slots = {A: range(5461), B: range(5461, 10923), C: range(10923, 16384)}
        cluster.form(slots, {A2: A, B2: B} if count > 3 else None)
        nodes[0].data[b"{06S}key"] = b"value"  # Slot 0.
        return cls(cluster, nodes, person_at(cluster))

    def reshard(self, options: MigrationOptions | None = None, **request: Any) -> bool:
        request = {"slot_count": 3, "sources": A, "target": B, "accept": True} | request
        view = load_view(self.person.context, self.nodes[2].address)
        return reshard(self.person.context, view, ReshardRequest(**request), options or MigrationOptions())

    def during_job(self, node: MovingNode, action: Callable[[], object]) -> None:
        """Act once, at the first look at a job of this node."""

        def after(asked: ModelNode, command: Sequence[bytes]) -> None:
            if asked is node and node.jobs and command[1:] == [b"GETSLOTMIGRATIONS"]:
                self.cluster.after = lambda _node, _command: None
                action()

        self.cluster.after = after

    def sent(self, word: bytes) -> int:
        return sum(word in command[:2] for _, command in self.cluster.trace)

    def sizes(self) -> list[int]:
        return [len(node.slots) for node in self.nodes[:3]]


def interrupt(times: int) -> Callable[[], object]:
    return lambda: [signal.raise_signal(signal.SIGINT) for _ in range(times)]


def test_one_job_moves_the_slots_with_the_usual_lines_and_all_nodes_agree() -> None:
    scene = Scene.make()

    assert scene.reshard()
    assert scene.person.seen.endswith(
        f"Moving slot 0 from {A} to {B}: .\nMoving slot 1 from {A} to {B}: \nMoving slot 2 from {A} to {B}: \n"
    )
    assert (scene.sent(b"MIGRATESLOTS"), scene.sent(b"SETSLOT"), scene.person.complaints) == (1, 0, "")
    assert {node.owners[2] for node in scene.nodes} == {scene.nodes[1].node_id}


@pytest.mark.parametrize(
    ("failure", "note"),
    [
        ("The target refuses: NOAUTH Authentication required.", f"{A} cannot log in at {B}"),
        ("The target refuses: ERR The target has keys in these slots already", f"{B} has keys in these slots"),
    ],
)
def test_ordinary_shards_go_key_by_key_past_an_obstacle(failure: str, note: str) -> None:
    scene = Scene.make()
    scene.nodes[0].failure = failure

    assert scene.reshard()
    assert f"Migrating key by key instead of atomically, because {note}" in scene.person.complaints
    assert scene.nodes[1].data == {b"{06S}key": b"value"}


def test_a_user_without_permissions_is_named_as_the_obstacle() -> None:
    scene = Scene.make()
    scene.nodes[1].is_durable, scene.nodes[0].failure = True, "NOPERM this user has no permissions"

    with pytest.raises(Refused, match=f"the masteruser of {A} lacks permissions at {B}") as refused:
        scene.reshard()
    assert "ACL SETUSER" in refused.value.hint


def test_any_other_failure_ends_the_command() -> None:
    scene = Scene.make()
    scene.nodes[0].failure = "OOM"

    with pytest.raises(Refused, match="has failed: OOM") as failed:
        scene.reshard()
    assert failed.value.hint.startswith(f"Raise maxmemory of {B}") and failed.value.hint.endswith("--ranges 0-2")
    assert (scene.sent(b"MIGRATESLOTS"), scene.sent(b"SETSLOT")) == (1, 0)


@pytest.mark.parametrize("cause", ["does not support it", "--key-by-key was given", "cannot log in"])
def test_a_durable_shard_opens_no_slot(cause: str) -> None:
    scene = Scene.make()
    scene.nodes[1].is_durable, scene.nodes[0].failure = True, "WRONGPASS"
    scene.nodes[1].has_migrations = cause != "does not support it"

    with pytest.raises(Refused, match=f"is durable and needs atomic slot migration, but .*{cause}"):
        scene.reshard(MigrationOptions(key_by_key="--key-by-key" in cause))
    assert not scene.sent(b"SETSLOT")


@pytest.mark.parametrize(("victim", "keeps_job", "starts"), [(0, True, 1), (0, False, 2), (1, False, 2)])
def test_the_cli_follows_a_failover(victim: int, keeps_job: bool, starts: int) -> None:
    scene = Scene.make(5)
    master, successor = scene.nodes[victim], scene.nodes[victim + 3]

    def fail_over() -> None:
        master.is_down, successor.data, successor.jobs = True, master.data, master.jobs if keeps_job else []
        successor.execute([b"CLUSTER", b"FAILOVER"])

    scene.during_job(scene.nodes[0], fail_over)

    assert scene.reshard()
    assert {0, 1, 2} <= scene.nodes[4 if victim else 1].slots
    assert scene.sent(b"MIGRATESLOTS") == starts


@pytest.mark.parametrize("losses", [1, 3])
def test_the_cli_orders_a_lost_move_again_or_says_why(monkeypatch: pytest.MonkeyPatch, losses: int) -> None:
    scene, order = Scene.make(), MovingNode.do_cluster_migrateslots
    replies: list[Reply] = [b"OK"] * losses + [ErrorReply("UNBLOCKED force unblock from blocking operation")]
    monkeypatch.setattr(
        MovingNode, "do_cluster_migrateslots", lambda node, command: replies.pop() if replies else order(node, command)
    )

    if losses == 1:
        assert scene.reshard()
        assert {0, 1, 2} <= scene.nodes[1].slots
    else:
        with pytest.raises(Refused, match="has lost the migration 3 times"):
            scene.reshard()


def test_a_later_source_may_fail_over_during_the_first_job() -> None:
    scene = Scene.make(5)

    def fail_over() -> None:
        scene.nodes[0].is_down = True
        scene.nodes[3].execute([b"CLUSTER", b"FAILOVER"])

    scene.during_job(scene.nodes[1], fail_over)

    assert scene.reshard(slot_count=100, sources="all", target=C)
    assert f"Moving slot 48 from {A2} to {C}: \n" in scene.person.seen


def test_the_cli_gives_up_on_a_shard_without_a_master() -> None:
    scene = Scene.make()
    scene.during_job(scene.nodes[0], lambda: setattr(scene.nodes[0], "is_down", True))
    scene.person.context.sleep_s = lambda _seconds: scene.person.clock.sleep_s(30)

    with pytest.raises(AdminError, match="Gave up") as failed:
        scene.reshard()
    assert "The nodes may still move 3 more" in failed.value.hint


@pytest.mark.parametrize(("presses", "state"), [(1, b"cancelled"), (2, b"snapshotting")])
def test_the_same_command_continues_after_ctrl_c(presses: int, state: bytes) -> None:
    """The second of two jobs is interrupted."""
    scene = Scene.make()
    scene.during_job(scene.nodes[0], interrupt(presses))
    request = {"slot_count": 100, "sources": "all", "target": C}
    with pytest.raises(Aborted) as stopped:
        scene.reshard(**request)
    assert "51 of 100 slots" in f"{stopped.value} {stopped.value.hint}"
    assert (scene.nodes[0].jobs[0]["state"], scene.sizes()) == (state, [5461, 5411, 5512])

    scene.nodes[0].jobs[0]["looks"] = 0
    assert scene.reshard(**request)
    assert scene.sizes() == [5412, 5411, 5561]


def test_another_plan_is_refused_while_a_job_is_open_and_ranges_move_once() -> None:
    scene = Scene.make()
    scene.during_job(scene.nodes[0], interrupt(2))
    with pytest.raises(Aborted):
        scene.reshard()

    with pytest.raises(Refused, match=f"A migration of 3 slots from {A} to {B} is under way"):
        scene.reshard(slot_count=10)
    scene.nodes[0].jobs[0]["looks"] = 0  # The job stays open until the CLI follows it.
    for _ in range(2):
        assert scene.reshard(slot_count=None, sources=None, ranges="0-2")
    assert (scene.sizes(), scene.sent(b"MIGRATESLOTS")) == ([5458, 5465, 5461], 1)


def test_rebalance_waits_for_an_open_job_before_it_plans() -> None:
    scene = Scene.make()
    context = scene.person.context
    scene.nodes[0].execute([b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE", b"0", b"999", b"NODE", b"2" * 40])

    assert rebalance(context, load_view(context, scene.nodes[2].address), RebalanceOptions(), MigrationOptions())
    assert sorted(scene.sizes()) == [5461, 5461, 5462]
    assert (
        scene.person.complaints
        == f"*** A migration of 1000 slots from {A} to {B} is under way. Waiting for it to finish.\n"
    )
    assert f"from {B} to {A}\n{'#' * 1000}\n" in scene.person.seen


def test_only_the_two_shards_are_awaited_before_a_move_and_all_nodes_at_the_end() -> None:
    scene = Scene.make(5)
    later_source, target = scene.nodes[0], scene.nodes[2]
    owners: list[str] = []
    scene.during_job(later_source, lambda: owners.append(later_source.owners[5461]))

    assert scene.reshard(slot_count=4, sources=f"{B},{A}", target=C)

    trace = scene.cluster.trace
    first, second = (index for index, (_, words) in enumerate(trace) if words[1:2] == [b"MIGRATESLOTS"])
    assert B2 not in {address for address, _ in trace[first:second]}
    assert owners == [target.node_id]
    assert {node.owners[0] for node in scene.nodes} == {target.node_id}


def test_a_master_whose_connection_broke_is_awaited_on_a_new_one() -> None:
    scene = Scene.make()
    later_source, first_source, target = scene.nodes
    view = load_view(scene.person.context, target.address)
    known = view.by_id(later_source.node_id)
    assert known is not None
    assert isinstance(known.link, ModelLink)
    broken = attrs.evolve(known.link, node=attrs.evolve(later_source, is_down=True))
    owners: list[str] = []

    def before(asked: ModelNode, command: Sequence[bytes]) -> None:
        if asked is first_source and command[1:2] == [b"MIGRATESLOTS"]:
            known.link = broken
        elif command[1:2] == [b"MIGRATESLOTS"]:
            owners.append(later_source.owners[5461])

    scene.cluster.before = before
    request = ReshardRequest(slot_count=4, sources=f"{B},{A}", target=C, accept=True)

    assert reshard(scene.person.context, view, request, MigrationOptions())
    assert owners == [target.node_id]


def test_the_next_source_may_fail_over_during_the_wait_between_two_moves(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene.make(5)
    source, _, target, replica, _ = scene.nodes
    wait_for_agreement = transfers.wait_for_agreement

    def fail_over_and_wait(context: Any, nodes: Any, moves: Any) -> None:
        if moves and not source.is_down:
            source.is_down = True
            replica.data |= source.data
            replica.execute([b"CLUSTER", b"FAILOVER", b"TAKEOVER"])
        wait_for_agreement(context, nodes, moves)

    monkeypatch.setattr(transfers, "wait_for_agreement", fail_over_and_wait)

    assert scene.reshard(slot_count=4, sources=f"{B},{A}", target=C)
    assert source.is_down
    assert target.owners[0] == target.node_id


def test_del_node_can_move_the_slots_first() -> None:
    scene = Scene.make()

    assert delete_node(scene.person.context, scene.nodes[2].address, A, MigrationOptions())
    assert (scene.sizes(), scene.sent(b"MIGRATESLOTS")) == ([0, 8192, 8192], 2)
    assert scene.nodes[0].node_id not in scene.nodes[1].known


def test_the_command_for_the_rest_names_the_slots_that_the_user_has_named() -> None:
    scene = Scene.make()
    scene.during_job(scene.nodes[0], interrupt(1))

    with pytest.raises(Aborted) as stopped:
        scene.reshard(slot_count=None, sources=None, ranges="100-199,300")
    assert stopped.value.hint.endswith(f"--to {scene.nodes[1].node_id} --ranges 100-199,300")


@pytest.mark.parametrize(
    "status",
    [b"rdb_last_bgsave_status:err", b"aof_enabled:1\r\naof_last_write_status:err", b"cluster_config_save_status:err"],
)
def test_a_target_that_cannot_save_ends_the_wait(status: bytes, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.slots.atomic_migration.RETRY_TIMEOUT_MS", 3000)
    scene = Scene.make()
    source, target = scene.nodes[:2]
    setattr(target, "cluster_fields" if status.startswith(b"cluster") else "version", status + b"\r\n")

    def grant() -> None:
        source.jobs[-1]["state"] = b"failover-granted"
        scene.cluster.after = lambda _node, _command: _require_end(source)

    scene.during_job(source, grant)
    with pytest.raises(AdminError, match=f"Gave up after 3 seconds. {B} has the slots, but cannot save them") as end:
        scene.reshard()
    assert "The nodes may still move 3 more" in end.value.hint


@pytest.mark.parametrize("takes_back", [False, True])
def test_a_source_that_cannot_save_ends_the_wait_only_if_it_takes_the_slots_back(
    takes_back: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.admin.slots.atomic_migration.RETRY_TIMEOUT_MS", 3000)
    scene = Scene.make()
    source, target = scene.nodes[:2]
    source.cluster_fields = b"cluster_config_save_status:err\r\n"

    def end_late(_node: ModelNode, _command: Sequence[bytes]) -> None:
        if source.jobs[-1]["looks"] == 300:
            source.jobs[-1]["state"] = b"snapshotting"

    def grant() -> None:
        source.jobs[-1]["state"] = b"failover-granted"
        source.owners.update({} if takes_back else dict.fromkeys(range(3), target.node_id))
        scene.cluster.after = end_late

    scene.during_job(source, grant)
    if takes_back:
        with pytest.raises(AdminError, match=f"after 3 seconds. {A} has taken the slots back, but cannot save"):
            scene.reshard()
    else:
        assert scene.reshard()


def _require_end(source: MovingNode) -> None:
    assert source.jobs[-1]["looks"] < 300, "the tool waits without a limit"


@pytest.mark.parametrize("side", [0, 1], ids=["source", "target"])
def test_a_durable_shard_without_a_majority_ends_the_wait(side: int, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.slots.atomic_migration.RETRY_TIMEOUT_MS", 3000)
    scene, usual = Scene.make(), MovingNode.do_cluster_info
    source, stuck = scene.nodes[0], scene.nodes[side]

    def cluster_info(node: MovingNode, command: Sequence[bytes]) -> Reply:
        return usual(node, command) + b"durable_state:fail\r\n" * (node is stuck)

    def grant() -> None:
        source.jobs[-1]["state"] = b"failover-granted"
        monkeypatch.setattr(MovingNode, "do_cluster_info", cluster_info)
        scene.cluster.after = lambda _node, _command: _require_end(source)

    scene.during_job(source, grant)
    with pytest.raises(AdminError, match=f"after 3 seconds. The durable shard of {stuck.address} has no majority"):
        scene.reshard()


def test_a_shard_without_a_master_before_the_move_is_awaited_once(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.admin.slots.atomic_migration.RETRY_TIMEOUT_MS", 3000)
    scene = Scene.make()
    context = scene.person.context
    view = load_view(context, scene.nodes[2].address)
    source, target = (Shard.around(view, node) for node in view.nodes if str(node.address) in (A, B))
    scene.nodes[1].is_down = True

    with pytest.raises(Refused, match=f"Gave up after 3 seconds. The shard of {B} has no master"):
        AtomicMigration(context, view, source, target, {0}).find_masters()


def test_the_search_for_a_master_keeps_no_connection_to_a_node_that_refuses(monkeypatch: pytest.MonkeyPatch) -> None:
    """The search repeats ten times a second, so it would use up the descriptors of the CLI."""
    monkeypatch.setattr("cluster.admin.slots.atomic_migration.RETRY_TIMEOUT_MS", 3000)
    scene, usual, closed = Scene.make(), MovingNode.do_cluster_nodes, []
    context = scene.person.context
    view = load_view(context, scene.nodes[2].address)
    source, target = (Shard.around(view, node) for node in view.nodes if str(node.address) in (A, B))

    def lose_link(_timeout_s: float = 0) -> Reply:
        raise ConnectionLost(target.master.address, "Server closed the connection")

    def cluster_nodes(node: MovingNode, command: Sequence[bytes]) -> Reply:
        return ErrorReply("BUSY Redis is busy running a script.") if node is scene.nodes[1] else usual(node, command)

    target.master.link = SimpleNamespace(address=target.master.address, send=lambda *_words: None, receive=lose_link)
    monkeypatch.setattr(MovingNode, "do_cluster_nodes", cluster_nodes)
    monkeypatch.setattr(ModelLink, "close", lambda link: closed.append(link.address))

    with pytest.raises(Refused, match="has no master"):
        AtomicMigration(context, view, source, target, {0}).find_masters()
    assert len(closed) > 10


@pytest.mark.parametrize("has_ended", [False, True])
@pytest.mark.parametrize(("last_slot", "target"), [(b"2", 2), (b"0", 1), (b"2", 1)])
def test_another_migration_since_the_plan_is_refused_at_once(
    last_slot: bytes, target: int, has_ended: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    scene = Scene.make()
    source, target_id = scene.nodes[0], scene.nodes[target].node_id.encode()

    def answer_late(*_arguments: object) -> str:
        source.execute([b"CLUSTER", b"MIGRATESLOTS", b"SLOTSRANGE", b"0", last_slot, b"NODE", target_id])
        source.jobs[0]["looks"] = LOOKS * has_ended
        return "yes"

    monkeypatch.setattr(Console, "ask", answer_late)

    with pytest.raises(Refused, match="since the plan" if has_ended else "Another migration"):
        scene.reshard(accept=False)


def test_another_key_by_key_migration_keeps_its_target(monkeypatch: pytest.MonkeyPatch) -> None:
    scene = Scene.make()
    other = {0: scene.nodes[2].node_id}
    monkeypatch.setattr(Console, "ask", lambda *_: scene.nodes[0].migrating.update(other) or "yes")

    with pytest.raises(Refused, match="Another migration"):
        scene.reshard(MigrationOptions(key_by_key=True), accept=False)
    assert scene.nodes[0].migrating == other


@pytest.mark.parametrize("key_by_key", [False, True])
def test_slots_that_the_target_lacks_in_the_end_are_a_failure(
    key_by_key: bool, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.admin.slots.new_owners._AGREEMENT_MS", 0)
    scene = Scene.make()
    scene.cluster.after = lambda *_: scene.nodes[1].owners.update({1: scene.nodes[0].node_id})

    with pytest.raises(Refused, match=r"does not have the slots \[1\]"):
        scene.reshard(MigrationOptions(key_by_key=key_by_key))


def test_a_shard_gets_slots_only_after_all_nodes_know_of_those_that_it_has_given() -> None:
    """Otherwise its next epoch would win the given slots back on a node that has not heard of them."""
    scene = Scene.make(5)
    one, two, three, _, bystander = scene.nodes
    context, bystander.ignores_gossip = scene.person.context, True
    moves = transfers.Transfers(context, load_view(context, one.address), MigrationOptions())
    given, taken = moves.routes({(one.node_id, two.node_id): [0], (three.node_id, one.node_id): [16383]})
    for node in scene.nodes[:4]:
        node.owners[0] = two.node_id
    moves.end(given)
    moves.begin(taken)

    assert f"{bystander.address} did not hear" in scene.person.complaints
