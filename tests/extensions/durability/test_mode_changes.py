"""The switch ``durable-writes`` is unanimous."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.extensions.durability.records import MODES, FenceReason, format_shard_config
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import TIMEOUT_MS, ShardHarness, set_mode
from tests.support.simulated import accepts_queries, fail_over


def switch(node: Node, mode: str) -> object:
    return node.command("CONFIG", "SET", "durable-writes", mode, wait_ms=2000)


def ordinary_shard() -> ShardHarness:
    """Return a shard that was durable, and whose configuration files still say so."""
    shard = ShardHarness(appendfsync="always")
    assert switch(shard.nodes[0], "no") == b"OK"
    shard.until(lambda: not any(node.durability.is_wanted for node in shard.nodes))
    shard.run(10)
    return shard


@pytest.mark.parametrize("mode", ["no", "on-request", "yes"])
@pytest.mark.slow
def test_the_switch_is_refused_until_an_absent_node_is_removed(mode: str) -> None:
    shard = ordinary_shard() if mode == "yes" else ShardHarness()
    master, _, absent = shard.nodes
    before = master.settings.durable_writes
    shard.cut(absent)
    with pytest.raises(CommandError, match=f"Node {absent.node_id} is unreachable.*CLUSTER FORGET"):
        switch(master, mode)
    assert master.settings.durable_writes == before
    shard.forget(master, absent)
    assert switch(master, mode) == b"OK"


@pytest.mark.ci
def test_a_replica_of_a_durable_shard_refuses_every_value_since_its_own_may_be_undecided() -> None:
    master, replica, _ = ShardHarness().nodes
    for mode in MODES:
        with pytest.raises(CommandError, match="Send this command to the master"):
            switch(replica, mode)
    assert replica.settings.durable_writes == "yes"
    assert switch(master, "no") == b"OK"
    master.world.run(200)
    assert switch(replica, "no") == b"OK"


@pytest.mark.parametrize("mode", ["on-request", "yes"])
@pytest.mark.parametrize("in_file", ["no", "yes"])
@pytest.mark.slow
def test_a_replica_of_an_ordinary_shard_refuses_to_promise(mode: str, in_file: str) -> None:
    replica = ordinary_shard().nodes[1]
    set_mode(replica, in_file)
    with pytest.raises(CommandError, match="A replica cannot make its shard durable"):
        switch(replica, mode)
    assert replica.settings.durable_writes == in_file
    assert switch(replica, "no") == b"OK"


def shard_with_yes_in_the_files_of_its_replicas() -> ShardHarness:
    shard = ShardHarness(durable_writes="no")
    for node in shard.nodes[1:]:
        node.directives["durable_writes"] = "yes"
        node.kill()
        node.start()
    shard.run(TIMEOUT_MS)
    shard.settle()
    assert not any(node.shard.is_active for node in shard.nodes)
    return shard


@pytest.mark.ci
def test_durable_writes_in_the_configuration_of_a_promoted_replica_makes_the_shard_durable() -> None:
    shard = shard_with_yes_in_the_files_of_its_replicas()
    fail_over(shard.nodes[1], "TAKEOVER")
    shard.until(lambda: all(node.shard.is_bound and node.admits_clients() for node in shard.nodes))
    assert shard.nodes[1].leads


@pytest.mark.ci
def test_a_promoted_replica_with_durable_writes_acknowledges_no_write_alone_and_logs_the_remedy() -> None:
    shard = shard_with_yes_in_the_files_of_its_replicas()
    master, successor, other = shard.nodes
    master.kill()
    other.kill()
    fail_over(successor, "TAKEOVER")
    shard.until(lambda: successor.has_logged("CONFIG SET durable-writes no"))
    with pytest.raises(CommandError, match="CLUSTERDOWN"):
        successor.command("SET", "key", "value")
    assert switch(successor, "no") == b"OK"
    shard.until(lambda: accepts_queries(successor))


@pytest.mark.ci
def test_at_the_ok_of_yes_all_nodes_have_stored_one_shard_config_under_a_new_id() -> None:
    shard = ordinary_shard()
    master, *replicas = shard.nodes
    ended_id = master.shard.shard_config.shard_id
    assert switch(master, "yes") == b"OK"
    members = ",".join(master.shard.shard_config.members)
    assert members.count(",") == 2 and master.shard.shard_config.shard_id != ended_id
    assert all(members in node.synced_nodes_conf() for node in shard.nodes)
    master.cut_power()
    shard.until(shard.elected(replicas).admits_clients)


@pytest.mark.ci
def test_a_master_with_a_failing_disk_refuses_to_enable_durable_writes() -> None:
    master = ordinary_shard().nodes[0]
    master.disk.is_failing = True
    with pytest.raises(CommandError, match="Can't update cluster config file: Input/output error"):
        switch(master, "yes")
    assert master.settings.durable_writes == "no" and accepts_queries(master)


@pytest.mark.ci
@pytest.mark.parametrize("restarts", [False, True])
@pytest.mark.parametrize("unsaved", ["shard", "members"])
@pytest.mark.release(except_for=["shard-False", "members-True"])
def test_a_master_announces_only_those_steps_of_a_new_shard_that_it_has_saved(unsaved: str, restarts: bool) -> None:
    """Otherwise the replicas elect a successor, and the restarted master leads beside it."""
    shard = ordinary_shard()
    master, *replicas = shard.nodes
    master.disk.is_failing = unsaved == "shard"
    set_mode(master, "yes")
    if unsaved == "members":
        shard.until(lambda: any(node.shard.is_active for node in replicas))
        master.disk.is_failing = True

    shard.run(2 * TIMEOUT_MS)

    saved_members = (master.node_id,) if unsaved == "members" else ()
    assert [node.state.durable_members for node in replicas] == [saved_members] * 2
    master.disk.is_failing = False
    if restarts:
        master.cut_power()
        master.start()
        shard.until(lambda: len(master.replication.feed.replicas) == 2 and accepts_queries(master))
        assert switch(master, "yes") == b"OK"
    shard.until(lambda: all(node.shard.is_bound and node.admits_clients() for node in shard.nodes))


@pytest.mark.ci
@pytest.mark.parametrize("has_aof", [False, True])
def test_no_ends_a_new_shard_that_its_master_cannot_save(has_aof: bool) -> None:
    shard = ShardHarness(durable_writes="no", appendonly=has_aof)
    master = shard.nodes[0]
    master.disk.is_failing = True
    set_mode(master, "yes")
    shard.run(2 * TIMEOUT_MS)
    with pytest.raises(CommandError, match=r"cannot save nodes\.conf"):
        master.command("GET", "key")
    assert switch(master, "no") == b"OK"
    shard.run(12_000)  # An ordinary node exits if it cannot begin its AOF within ten seconds.
    assert master.command("GET", "key") is None


@pytest.mark.ci
def test_no_takes_effect_only_when_all_members_have_stored_it() -> None:
    shard = ShardHarness()
    master, replica, absent = shard.nodes
    shard.cut(absent)
    set_mode(master, "no")
    shard.run(2 * TIMEOUT_MS)
    assert replica.shard.shard_config.mode == "no" and replica.shard.is_active and master.admits_clients()
    shard.cut(replica)
    assert not shard.write(master, 1).has_left
    shard.repair()
    shard.until(lambda: not any(node.durability.is_wanted for node in shard.nodes))


@pytest.mark.ci
def test_a_successor_completes_the_no_of_a_master_that_has_died() -> None:
    shard = ShardHarness(appendfsync="always")
    master, replica, other = shard.nodes
    shard.cut_between(master, other)
    set_mode(master, "no")
    shard.until(lambda: replica.shard.shard_config.mode == "no")
    master.cut_power()
    successor = shard.elected([replica, other])
    shard.until(successor.admits_clients)
    assert successor.shard.is_active
    shard.repair()
    master.start()
    shard.until(lambda: not any(node.durability.is_wanted for node in shard.nodes))
    assert [node for node in shard.nodes if node.state.myself.is_master] == [successor]


@pytest.mark.ci
def test_members_that_do_not_hear_of_the_end_elect_a_master_and_leave_one_later() -> None:
    shard = ShardHarness()
    master, *replicas = shard.nodes
    replies: list[object] = []

    def answered(new: list[object]) -> None:
        replies.extend(new)
        shard.cut(master)

    master.request([["CONFIG", "SET", "durable-writes", "no"]], answered)
    successor = shard.elected(replicas)
    assert replies == [b"OK"]
    shard.repair()
    shard.until(lambda: not any(node.durability.is_wanted for node in shard.nodes))
    shard.until(lambda: [node for node in shard.nodes if node.state.myself.is_master] == [successor])


@pytest.mark.ci
def test_a_node_that_was_removed_before_no_and_yes_is_told_so() -> None:
    shard = ShardHarness(appendfsync="always")
    master, replica, removed = shard.nodes
    removed.cut_power()
    for node in (master, replica):
        shard.forget(node, removed)
    assert [switch(master, mode) for mode in ("no", "yes")] == [b"OK", b"OK"]
    removed.start()
    shard.until(lambda: removed.shard.fence_reason is FenceReason.REMOVED)


@pytest.mark.ci
def test_a_member_acknowledges_no_markers_of_the_next_shard_before_it_has_joined() -> None:
    """Both shards are in term 1, and share a stream."""
    shard = ShardHarness()
    master, replica, _ = shard.nodes
    shard.cut_all()
    assert shard.marker(replica, 1, 100, 1)
    shard_config = format_shard_config(master.shard.shard_config._replace(shard_id="f" * 40))
    replica.inside(lambda: replica.durability.commits.on_marker(f"1 101 0 0 {shard_config}".encode(), replica.now_ms))
    assert not shard.marker(replica, 1, 102, 1)


@pytest.mark.ci
def test_the_record_of_an_end_wins_over_the_configuration_file() -> None:
    shard = ordinary_shard()
    master = shard.nodes[0]
    master.kill()
    master.start()
    shard.run(100)
    assert master.settings.durable_writes == "no"


@pytest.mark.ci
def test_yes_replaces_the_record_of_an_end_also_on_a_master_without_replicas() -> None:
    shard = ordinary_shard()
    master, *replicas = shard.nodes
    for replica in replicas:
        replica.cut_power()
        shard.forget(master, replica)
    assert switch(master, "yes") == b"OK"
    master.kill()
    master.start()
    shard.run(100)
    assert master.settings.durable_writes == "yes"


@pytest.mark.ci
def test_a_replica_drops_the_value_of_a_former_shard_at_its_promotion() -> None:
    shard = ShardHarness(durable_writes="no")
    replica = shard.nodes[1]
    set_mode(replica, "yes")
    assert not replica.durability.is_wanted
    fail_over(replica, "TAKEOVER")
    shard.run(TIMEOUT_MS)
    assert replica.state.myself.is_master and not replica.durability.is_wanted
