"""``hand-over``: the pairs of old and new nodes, refusals, and continuing after an interruption."""

from __future__ import annotations

from collections.abc import Sequence

import pytest

from cluster.admin.connection import ErrorReply
from cluster.admin.errors import AdminError, Refused
from cluster.admin.inspection.check import run_check
from cluster.admin.membership.hand_over import SyncWatch, hand_over
from cluster.admin.membership.hand_over_plan import pair_nodes, plan_shards
from cluster.admin.nodes.view import load_view
from tests.admin.cluster_model import ModelCluster, ModelNode
from tests.admin.fake_user import FakeUser, person_at

OLD = [f"10.0.0.{last}:7000" for last in range(1, 7)]
NEW = [f"10.0.1.{last}:7000" for last in range(1, 7)]


def six_nodes() -> ModelCluster:
    """Build three masters with a replica each, and six empty nodes."""
    cluster = ModelCluster()
    for address in (*OLD, *NEW):
        host, _, port = address.partition(":")
        cluster.add(host, int(port))
    strangers = cluster.nodes[6:]
    cluster.nodes = cluster.nodes[:6]
    cluster.form(
        {OLD[0]: range(5461), OLD[1]: range(5461, 10923), OLD[2]: range(10923, 16384)},
        {OLD[3]: OLD[0], OLD[4]: OLD[1], OLD[5]: OLD[2]},
    )
    cluster.nodes += strangers
    return cluster


def run(cluster: ModelCluster, *words: str, contact: int = 0, allow_differences: bool = False) -> tuple[bool, FakeUser]:
    person = person_at(cluster)
    view = load_view(person.context, cluster.nodes[contact].address)
    return hand_over(person.context, view, words, accept=True, allow_differences=allow_differences), person


def slots_of(nodes: Sequence[ModelNode]) -> int:
    return sum(len(node.slots) for node in nodes)


@pytest.mark.slow
def test_all_nodes_are_replaced_and_forgotten() -> None:
    cluster = six_nodes()
    old, new = cluster.nodes[:6], cluster.nodes[6:]
    done, person = run(cluster, *NEW)

    assert done
    assert slots_of(new) == 16384
    assert sum(node.master_id is not None for node in new) == 3
    assert all(set(node.known) == {one.node_id for one in new} for node in new)
    # An old node still knows where its slots went.
    assert all(set(node.owners.values()) <= {one.node_id for one in new} for node in old)
    assert "[OK] 6 nodes replaced.\n" in person.seen
    assert person.seen.count("SHUTDOWN NOSAVE") == 6


@pytest.mark.slow
def test_one_master_is_replaced_and_its_replica_stays() -> None:
    cluster = six_nodes()
    done, _ = run(cluster, f"{OLD[0]}={NEW[0]}", contact=1)
    new = cluster.nodes[6]

    assert done
    assert len(new.slots) == 5461
    assert cluster.nodes[3].master_id == new.node_id
    assert cluster.nodes[0].node_id not in cluster.nodes[1].known


@pytest.mark.slow
def test_a_replica_is_replaced_without_a_failover() -> None:
    cluster = six_nodes()
    done, _ = run(cluster, f"{OLD[3]}={NEW[0]}")

    assert done
    assert cluster.nodes[6].master_id == cluster.nodes[0].node_id
    assert not any(words[1:2] == [b"FAILOVER"] for _, words in cluster.trace)


@pytest.mark.slow
def test_a_former_master_that_its_replicas_still_name_gets_no_second_failover() -> None:
    cluster = six_nodes()
    former, old_replica, successor, new_replica = (cluster.nodes[index] for index in (0, 3, 6, 7))
    pairs = f"{OLD[0]}={NEW[0]}", f"{OLD[3]}={NEW[1]}"

    def stop(_node: ModelNode, command: Sequence[bytes]) -> None:
        if command[1:2] == [b"FORGET"]:
            raise KeyboardInterrupt

    cluster.before = stop
    with pytest.raises(AdminError, match="Interrupted"):
        run(cluster, *pairs)
    cluster.before = lambda _node, _command: None
    old_replica.master_id = new_replica.master_id = former.node_id
    cluster.trace.clear()

    run(cluster, *pairs)

    assert len(successor.slots) == 5461
    assert not any(words[1:2] == [b"FAILOVER"] for _, words in cluster.trace)


@pytest.mark.parametrize("steps", [1, 8, 13, 14, 20, 40])
@pytest.mark.slow
def test_stopped_after_any_step_it_can_be_repeated(steps: int) -> None:
    cluster = six_nodes()
    changes = 0

    def stop(_node: ModelNode, command: Sequence[bytes]) -> None:
        nonlocal changes
        if command[1:2] and command[1] in (b"MEET", b"REPLICATE", b"FAILOVER", b"FORGET"):
            changes += 1
            if changes == steps:
                raise KeyboardInterrupt

    cluster.before = stop
    person = person_at(cluster)
    view = load_view(person.context, cluster.nodes[0].address)
    try:
        hand_over(person.context, view, NEW, accept=True)
    except AdminError as error:
        command = error.hint.splitlines()[-1].split()
        assert command[:3] == ["redis-cluster-cli", "hand-over", OLD[0]]
        assert slots_of(cluster.nodes) == 16384
        cluster.before = lambda _node, _command: None
        assert run(cluster, *command[3:])[0]
    new = cluster.nodes[6:]
    assert slots_of(new) == 16384
    assert all(set(node.known) == {one.node_id for one in new} for node in new)


@pytest.mark.slow
def test_the_failover_waits_until_the_voters_know_the_new_replica(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster, list_nodes = six_nodes(), ModelNode.do_cluster_nodes
    voters, successor = cluster.nodes[1:3], cluster.nodes[6]
    orders_while_unknown: list[int] = []

    def list_late(node: ModelNode, command: list[bytes]) -> object:
        master_id = successor.master_id
        if all(node is not voter for voter in voters) or not master_id or len(orders_while_unknown) == 4:
            return list_nodes(node, command)
        orders_while_unknown.append(sum(words[1:2] == [b"FAILOVER"] for _, words in cluster.trace))
        with monkeypatch.context() as patch:
            patch.setattr(successor, "master_id", None)
            return list_nodes(node, command)

    monkeypatch.setattr(ModelNode, "do_cluster_nodes", list_late)
    done, _ = run(cluster, f"{OLD[0]}={NEW[0]}")

    assert done and orders_while_unknown == [0, 0, 0, 0]


@pytest.mark.slow
def test_a_lost_election_is_repeated_when_the_masters_vote_again() -> None:
    cluster = six_nodes()
    cluster.nodes[6].lost_elections = 1
    done, person = run(cluster, f"{OLD[0]}={NEW[0]}")

    assert done
    assert sum(words[1:2] == [b"FAILOVER"] for _, words in cluster.trace) == 2
    assert person.clock.now >= 2 * 15_000
    assert "Retrying in 30 seconds." in person.complaints


@pytest.mark.slow
def test_a_failover_that_never_comes_is_an_error() -> None:
    cluster = six_nodes()
    cluster.nodes[6].lost_elections = 9
    with pytest.raises(Refused, match="did not take over") as raised:
        run(cluster, f"{OLD[0]}={NEW[0]}")
    assert f"hand-over {OLD[0]} {OLD[0]}={NEW[0]}" in raised.value.hint


def fail(monkeypatch: pytest.MonkeyPatch, failing: ModelNode, field: bytes) -> None:
    """Add a field to the INFO of a node while it is a replica."""
    info = ModelNode.do_info
    monkeypatch.setattr(
        ModelNode,
        "do_info",
        lambda node, command: info(node, command) + (field if node is failing and node.master_id else b""),
    )


@pytest.mark.slow
@pytest.mark.parametrize(
    ("field", "cause"),
    [(b"replica_failed_command:arset", "the command ARSET"), (b"replica_failed_snapshot:an array", "master: an array")],
)
def test_a_failed_sync_of_the_last_shard_changes_nothing(
    monkeypatch: pytest.MonkeyPatch, field: bytes, cause: str
) -> None:
    cluster = six_nodes()
    old, new = cluster.nodes[:6], cluster.nodes[6:]
    fail(monkeypatch, new[1], field)

    with pytest.raises(Refused, match=cause) as raised:
        run(cluster, f"{OLD[0]}={NEW[0]}", f"{OLD[2]}={NEW[1]}")

    assert raised.value.hint == "The cluster is as it was, and the new nodes are empty."
    assert slots_of(old) == 16384
    assert all(set(node.known) == {one.node_id for one in old} for node in old)
    assert all(node.master_id is None and len(node.known) == 1 for node in new)


@pytest.mark.slow
def test_an_undo_removes_the_new_id_that_a_late_handshake_brings(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = six_nodes()
    old, new = cluster.nodes[:6], cluster.nodes[6]
    fail(monkeypatch, new, b"replica_failed_command:arset")
    fresh_ids, handshakes = iter("abc"), [old[4]]

    def reset_hard(node: ModelNode, command: Sequence[bytes]) -> None:
        if command[1:] == [b"RESET", b"HARD"]:
            node.node_id = next(fresh_ids) * 40
            node.known = {node.node_id: node}
            while handshakes:
                handshakes.pop().known[node.node_id] = node

    cluster.after = reset_hard
    with pytest.raises(Refused, match="ARSET") as raised:
        run(cluster, f"{OLD[0]}={NEW[0]}")

    assert raised.value.hint == "The cluster is as it was, and the new nodes are empty."
    assert all(set(node.known) == {one.node_id for one in old} for node in old)


@pytest.mark.ci
@pytest.mark.parametrize("event", ["election", "master fails"])
def test_an_undo_spares_a_new_node_on_which_its_shard_depends(monkeypatch: pytest.MonkeyPatch, event: str) -> None:
    cluster = six_nodes()
    master, needed, unused = cluster.nodes[0], *cluster.nodes[6:8]
    info = ModelNode.do_info
    monkeypatch.setattr(
        ModelNode, "do_info", lambda node, command: info(node, command) + b"role:master" * (node.master_id is None)
    )

    def disturb(node: ModelNode, command: Sequence[bytes]) -> None:
        if command[1:2] == [b"REPLICATE"] and event == "election":
            node.do_cluster_failover(())
        elif command[1:2] == [b"REPLICATE"]:
            master.is_down = True

    cluster.after = disturb
    with pytest.raises(AdminError, match="has become a master" if event == "election" else "reset by peer") as raised:
        run(cluster, f"{OLD[0]}={NEW[0]}", f"{OLD[2]}={NEW[1]}")

    assert "To continue" in raised.value.hint
    assert needed.slots or needed.master_id == master.node_id
    for node in (needed, *cluster.nodes[1:6]):
        assert needed.node_id in node.known
        assert unused.node_id not in node.known


@pytest.mark.ci
def test_an_undo_spares_a_new_node_that_is_elected_just_before_its_reset(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = six_nodes()
    old, new = cluster.nodes[:6], cluster.nodes[6]
    fail(monkeypatch, new, b"replica_failed_command:arset")

    def refuse_as_master(node: ModelNode, _command: Sequence[bytes]) -> ErrorReply:
        node.do_cluster_failover(())
        return ErrorReply("ERR CLUSTER RESET can't be called with master nodes containing keys")

    monkeypatch.setattr(ModelNode, "do_cluster_reset", refuse_as_master)
    with pytest.raises(Refused, match="ARSET"):
        run(cluster, f"{OLD[0]}={NEW[0]}")

    assert all(new.node_id in node.known for node in old)


@pytest.mark.ci
@pytest.mark.parametrize("event", ["election", "master fails"])
def test_an_undo_spares_a_new_node_that_is_needed_since_another_was_removed(
    monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    """Removing a node can take seconds. A master without keys, as in this model, does not refuse a reset."""
    cluster = six_nodes()
    master, first, second = cluster.nodes[2], *cluster.nodes[6:8]
    fail(monkeypatch, second, b"replica_failed_command:arset")

    def disturb(node: ModelNode, command: Sequence[bytes]) -> None:
        if node is first and command[1:2] == [b"RESET"] and event == "election":
            second.do_cluster_failover(())
        elif node is first and command[1:2] == [b"RESET"]:
            master.is_down = True

    cluster.after = disturb
    with pytest.raises(Refused, match="ARSET") as raised:
        run(cluster, f"{OLD[0]}={NEW[0]}", f"{OLD[2]}={NEW[1]}")

    assert "To continue" in raised.value.hint
    assert second.slots or second.master_id == master.node_id
    for node in (second, *cluster.nodes[:2], *cluster.nodes[3:6]):
        assert second.node_id in node.known
        assert first.node_id not in node.known


@pytest.mark.slow
def test_a_new_node_that_only_the_cluster_knows_meets_it_again() -> None:
    cluster = six_nodes()
    new = cluster.nodes[6]
    for node in cluster.nodes[:6]:
        node.known[new.node_id] = new

    assert run(cluster, f"{OLD[0]}={NEW[0]}")[0]
    assert len(new.slots) == 5461


def test_check_names_a_replica_that_missed_a_command(monkeypatch: pytest.MonkeyPatch) -> None:
    cluster = six_nodes()
    fail(monkeypatch, cluster.nodes[3], b"replica_failed_command:arset")
    context = person_at(cluster).context

    findings = run_check(context, load_view(context, cluster.nodes[0].address))

    assert findings.errors == [f"[ERR] The replica {OLD[3]} could not run the command ARSET of its master."]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "complaint"),
    [
        (NEW[:2], "The cluster has 6 nodes, and 2 new ones were given"),
        ([NEW[0], f"{OLD[1]}={NEW[1]}"], "Give either new nodes for the whole cluster, or old=new"),
        ([f"{OLD[0]}={NEW[0]}", f"{OLD[1]}={NEW[0]}"], "is named more than once"),
        ([f"{OLD[0]}={OLD[0]}"], "is named more than once"),
        ([f"10.9.9.9:1={NEW[0]}"], "No such node ID 10.9.9.9:1"),
        (["nowhere"], "Invalid address format: nowhere"),
        ([*NEW[:5], "10.0.1.9:7000"], "Could not connect to Redis at 10.0.1.9:7000"),
    ],
)
def test_what_is_refused(words: list[str], complaint: str) -> None:
    cluster = six_nodes()
    with pytest.raises(AdminError, match=complaint):
        run(cluster, *words)
    assert not any(words[1:2] == [b"MEET"] for _, words in cluster.trace)


def test_new_nodes_with_data_are_refused() -> None:
    cluster = six_nodes()
    cluster.nodes[7].data[b"k"] = b"v"
    with pytest.raises(Refused, match="is not empty"):
        run(cluster, *NEW)


def test_a_cluster_with_an_unresponsive_node_is_refused() -> None:
    cluster = six_nodes()
    cluster.nodes[4].is_down = True
    with pytest.raises(Refused, match=r"10\.0\.0\.5:7000 is part of the cluster and does not answer"):
        run(cluster, *NEW)


def test_a_damaged_cluster_is_refused() -> None:
    cluster = six_nodes()
    cluster.nodes[0].migrating[1] = cluster.nodes[1].node_id
    with pytest.raises(Refused, match="fix your cluster problems"):
        run(cluster, *NEW)


# The plan


def test_a_master_and_its_replica_go_to_different_hosts() -> None:
    hosts = {"a": "h1", "b": "h2", "a2": "h2", "b2": "h1", "1": "x", "2": "x", "3": "y", "4": "y"}
    pairs = pair_nodes({"a": "a", "b": "b", "a2": "a", "b2": "b"}, dict.fromkeys("1234", 0), hosts)
    place = {old: hosts[new] for old, new in pairs.items()}

    assert place["a"] != place["a2"]
    assert place["b"] != place["b2"]


def test_a_new_node_on_the_same_host_is_preferred() -> None:
    hosts = {"a": "h1", "b": "h2", "1": "h1", "2": "h2"}

    assert pair_nodes({"a": "a", "b": "b"}, {"2": 0, "1": 0}, hosts) == {"a": "1", "b": "2"}


def test_the_plan_has_only_the_shards_with_new_nodes_in_the_order_of_their_masters() -> None:
    shards = plan_shards({"a": "a", "b": "b", "c": "c", "a2": "a", "b2": "b"}, {"b2": "1", "a2": "2", "a": "3"})

    assert list(shards.items()) == [("a", ["2", "3"]), ("b", ["1"])]


# Copying


UP, COPYING, DOWN = (
    {"master_link_status": "up", "slave_repl_offset": "100"},
    {"master_link_status": "down", "master_sync_in_progress": "1"},
    {"master_link_status": "down", "master_sync_in_progress": "0"},
)


def test_a_replica_is_in_sync_when_it_has_what_the_master_had() -> None:
    watch = SyncWatch()
    assert not watch.is_in_sync(UP, 0)
    watch.wanted_bytes = 101
    assert not watch.is_in_sync(UP, 0)
    watch.wanted_bytes = 100
    assert watch.is_in_sync(UP, 0)


def test_a_long_sync_is_waited_for_and_an_idle_replica_is_not() -> None:
    watch = SyncWatch()
    for hour in range(5):
        assert not watch.is_in_sync(COPYING, hour * 3_600_000) and not watch.has_given_up
    assert not watch.is_in_sync(DOWN, 20_000_000) and not watch.has_given_up
    assert not watch.is_in_sync(DOWN, 20_030_000) and watch.has_given_up


def test_a_sync_that_fails_again_and_again_is_given_up() -> None:
    watch = SyncWatch()
    for second, info in enumerate([COPYING, DOWN, COPYING, DOWN, COPYING]):
        watch.is_in_sync(info, second * 1000)
        assert not watch.has_given_up
    watch.is_in_sync(DOWN, 6000)
    assert watch.has_given_up


def test_the_new_node_with_the_lowest_priority_replaces_the_master() -> None:
    hosts = {"master": "a", "replica": "b", "far": "a", "near": "b"}

    pairs = pair_nodes({"master": "master", "replica": "master"}, {"far": 10, "near": 0}, hosts)

    assert pairs == {"master": "near", "replica": "far"}


@pytest.mark.parametrize(
    ("name", "old", "new", "is_refused"),
    [
        ("notify-keyspace-events", "xE", "", True),
        ("notify-keyspace-events", "xE", "AKE", False),
        ("notify-keyspace-events", "x", "", False),
        ("maxmemory-policy", "volatile-lru", "allkeys-lru", True),
        ("proto-max-bulk-len", "2000000", "1999999", True),
        ("proto-max-bulk-len", "2000000", "2000001", False),
        ("cluster-require-full-coverage", "no", "yes", True),
        ("cluster-allow-reads-when-down", "yes", "no", True),
        ("cluster-preferred-endpoint-type", "hostname", "ip", True),
        ("repl-timeout", "60", "30", False),
    ],
)
def test_hand_over_refuses_settings_that_change_results(name: str, old: str, new: str, is_refused: bool) -> None:
    cluster = six_nodes()
    cluster.nodes[3].settings[name], cluster.nodes[9].settings[name] = old, new
    if is_refused:
        with pytest.raises(Refused, match=f"has {name} '{new}' instead of") as refusal:
            run(cluster, f"{OLD[3]}={NEW[3]}")
        assert f"copy-config {OLD[3]} {NEW[3]} --setting={name}" in refusal.value.hint
    else:
        assert run(cluster, f"{OLD[3]}={NEW[3]}")[0]


@pytest.mark.parametrize(("new", "is_refused"), [("8.2.9", True), ("8.4.0", False), ("8.10.0", False)])
def test_hand_over_refuses_an_older_release_of_redis(new: str, is_refused: bool) -> None:
    cluster = six_nodes()
    cluster.nodes[3].info, cluster.nodes[9].info = {"redis_version": "8.4.2"}, {"redis_version": new}
    cluster.nodes[3].replies = cluster.nodes[9].replies = {"ACL LIST": []}
    if is_refused:
        with pytest.raises(Refused, match=r"can miss writes of version 8\.4\.2"):
            run(cluster, f"{OLD[3]}={NEW[3]}")
    else:
        assert run(cluster, f"{OLD[3]}={NEW[3]}")[0]


@pytest.mark.parametrize(
    ("info", "command"),
    [({"hashslot_version": "0.9.0"}, b"CLUSTER RESET PUBSUB"), ({"pubsub_patterns": 1}, b"CLIENT KILL TYPE pubsub")],
)
def test_hand_over_disconnects_the_subscribers_of_an_old_node(info: dict[str, object], command: bytes) -> None:
    cluster = six_nodes()
    cluster.nodes[3].info, cluster.nodes[3].replies = info, {"CLIENT KILL": 1}
    assert run(cluster, f"{OLD[3]}={NEW[3]}")[0]
    assert (OLD[3], command.split()) in cluster.trace
