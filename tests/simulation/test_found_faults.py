"""Faults that the simulator has found. Each test repeats the shortest run that showed one."""

from __future__ import annotations

import pytest

from cluster.simulation.faults import Fault
from cluster.simulation.machines.node import NODES_CONF
from cluster.simulation.runs import Run, plan_run, run
from cluster.simulation.scenarios import Cluster, Settings
from cluster.simulation.world import World

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("killed_ms", [1500, 1800])
def test_sentinels_promote_no_replica_that_was_restarted_without_data(killed_ms: int) -> None:
    """Both replicas are restarted without a file. Their master fails before they have its data, and returns soon."""
    faults = (
        Fault(1000, "kill-all", (1, 2)),
        Fault(1010, "start", (1, 2)),
        Fault(killed_ms, "shut-down", (0,)),
        Fault(killed_ms + 100, "start", (0,)),
    )

    outcome = run(Run(0, Cluster(1, 2), faults, 12_000, 3000, {"appendonly": False}, sentinels=3))

    assert outcome.lost == {}


def test_no_replica_is_elected_that_was_cut_off_from_its_master_for_long() -> None:
    """The replica notices the loss of the connection when the network works again. Its master has failed by then."""
    faults = (
        Fault(500, "cut-link", (1, 4)),
        Fault(6560, "kill", (1,)),
        Fault(6560, "mend"),
        Fault(8560, "start", (1,)),
    )
    settings: Settings = {"cluster_replica_validity_factor": 2, "repl_ping_replica_period": 1}

    assert run(Run(0, Cluster(3, 1), faults, 8600, 0, settings)).lost == {}


def test_masters_that_take_slots_from_each_other_at_once_lose_none() -> None:
    """Node 0 takes a slot when it does not know the new epoch of node 1, which still claims the slot in a message."""
    faults = (
        Fault(100, "slow-down", (), 400),
        Fault(1000, "move-slot-now", (0,), 5600),
        Fault(1800, "move-slot-now", (1,), 700),
        Fault(1810, "move-slot-now", (0,), 6300),
        Fault(4000, "mend"),
    )

    assert run(Run(0, Cluster(3, 1), faults, 5000)).lost == {}


def test_the_final_check_waits_for_a_failover_that_was_ordered_during_the_faults() -> None:
    """The order reaches the master when the partition ends. Until then, all nodes agree."""
    faults = (Fault(1000, "partition", (1,)), Fault(1050, "failover", (1,)))

    assert run(Run(8, Cluster(1, 2), faults, 1600, 0, {"durable_writes": "yes"})).lost == {}


@pytest.mark.release
def test_all_nodes_follow_a_durable_master_after_many_elections_in_partitions() -> None:
    """With another order of messages, such faults can leave a master with a smaller epoch than its predecessor's."""
    faults = (
        Fault(0, "partition", (0, 3), 0),
        Fault(400, "mend", (), 0),
        Fault(400, "partition", (0,), 0),
        Fault(400, "failover-force", (3,), 0),
        Fault(400, "cut-off-heir", (3,), 2),
        Fault(3500, "mend", (0, 1, 2, 3, 4), 0),
        Fault(5000, "master-first", (), 0),
        Fault(5400, "partition", (0,), 0),
        Fault(5400, "failover-force", (4,), 0),
        Fault(5400, "cut-off-heir", (4,), 0),
        Fault(8500, "mend", (0, 1, 2, 3, 4), 0),
        Fault(10000, "master-first", (), 0),
        Fault(10000, "partition", (0, 4), 0),
        Fault(10400, "mend", (), 0),
        Fault(10400, "partition", (0,), 0),
        Fault(10400, "failover-force", (4,), 0),
        Fault(10400, "cut-off-heir", (4,), 2),
        Fault(13500, "mend", (0, 1, 2, 3, 4), 0),
        Fault(15000, "master-first", (), 0),
        Fault(15000, "partition", (0, 4), 0),
        Fault(15400, "mend", (), 0),
        Fault(15400, "partition", (0,), 0),
        Fault(15400, "failover-force", (4,), 0),
        Fault(15400, "cut-off-heir", (4,), 0),
        Fault(18500, "mend", (0, 1, 2, 3, 4), 0),
    )
    settings: Settings = {"cluster_require_full_coverage": False, "durable_writes": "yes", "appendfsync": "always"}

    run(Run(700936, Cluster(1, 4), faults, 20_000, 0, settings))


@pytest.mark.parametrize("source_back_ms", [2300, 3308])
def test_a_slot_returns_to_its_source_if_both_masters_start_from_backups_older_than_its_move(
    source_back_ms: int,
) -> None:
    """The source returns before or after its replica has replaced it. Redis gives it the slot in both cases."""
    faults = (
        *(Fault(500, "back-up", (2, 0)), Fault(1000, "move-slot", (0,), 11900)),
        *(Fault(2000, "kill-all", (2, 0)), Fault(2000, "restore", (2, 0))),
        *(Fault(2000, "start", (0,)), Fault(source_back_ms, "start", (2,))),
        Fault(source_back_ms + 3700, "expect-service", (), 11900),
    )

    run(Run(1, Cluster(3, 1), faults, 5000, 0, {"repl_diskless_sync": False}))


def test_a_member_does_not_follow_its_former_master_into_another_shard() -> None:
    """Node 2 misses a failover. Without it, its shard has no majority, because the former master has left."""
    faults = (
        *(Fault(0, "focus", (), 0), Fault(0, "reject", (1,), 1), Fault(955, "failover", (2,))),
        *(Fault(2960, "focus", (), 0), Fault(2960, "reject", (0,)), Fault(3760, "change-shard", (1,), 1)),
        *(Fault(4635, "focus", (), 0), Fault(4635, "failover-force", (2,))),
    )
    settings: Settings = {"cluster_require_full_coverage": False, "durable_writes": "yes", "appendfsync": "always"}
    settings |= {"cluster_allow_replica_migration": False, "compatible_with": "valkey-9.1"}

    run(Run(253805, Cluster(2, 2), faults, 5000, 100, settings, modes=("yes", "yes")))


def test_the_operator_joins_an_ordinary_shard_that_a_failover_has_split() -> None:
    """A slot is added just before the failover. As in Redis, the replaced master keeps it."""
    faults = (
        *(Fault(5, "delete-slot", (0,)), Fault(95, "take-over", (2,)), Fault(295, "focus")),
        *(Fault(945, "set-durable-writes", (0,)), Fault(1600, "add-slots", (0,)), Fault(1650, "failover-force", (2,))),
    )
    settings: Settings = {"cluster_require_full_coverage": False, "durable_writes": "yes", "appendfsync": "always"}
    settings |= {"cluster_allow_replica_migration": False, "compatible_with": "valkey-9.1"}

    run(Run(251306, Cluster(1, 2), faults, 5000, 100, settings, modes=("yes",)))


def test_no_append_only_file_begins_during_a_load_beside_the_old_data() -> None:
    """The file would have the old data, and then the stream behind the snapshot."""
    faults = (
        *(Fault(2390, "appendonly-no", (1,)), Fault(2595, "new-history", (0,))),
        *(Fault(2815, "appendonly-yes", (1, 2), 300), Fault(4310, "cut-power", (0, 1, 2))),
    )
    settings: Settings = {"durable_writes": "yes", "appendfsync": "always", "repl_diskless_load": "swapdb"}
    settings |= {"cluster_require_full_coverage": False, "cluster_allow_replica_migration": False}

    run(Run(290331, Cluster(1, 2), faults, 5000, 600, settings, modes=("yes",)))


def test_a_node_syncs_its_append_only_file_each_second_after_its_clock_was_set_back() -> None:
    faults = (Fault(100, "set-clock", (0,), -3_600_000), Fault(3000, "cut-power", (0,)))

    outcome = run(Run(1, Cluster(1, 0), faults, 3000))

    assert set(outcome.lost) == {"fsync"}


def test_a_master_is_not_replaced_whose_port_refuses_before_its_replica_hears_of_the_stop() -> None:
    """The master returns with a backup, which an early successor would overwrite."""
    assert set(run(plan_run("restart-backup-now", 200164)).lost) == {"operator"}


def test_a_master_may_send_two_votes_after_one_save() -> None:
    """The requests of two epochs arrive together when a link works again."""
    assert run(plan_run("restart-empty-no-votes", 200069)).lost == {}


def test_a_node_syncs_the_nodes_conf_that_a_killed_process_has_left() -> None:
    """The node would send an epoch that a power cut can still take back."""
    world = World(1, 0)
    world.start_cluster(1, 0)
    node = world.nodes[0]
    node.kill()
    file = node.disk.find(NODES_CONF)
    file.data = bytearray(file.data.replace(b"currentEpoch 1 ", b"currentEpoch 7 "))
    assert "currentEpoch 7 " not in node.synced_nodes_conf()

    node.start()
    world.run_until(lambda: not node.is_starting, 1000)

    assert "currentEpoch 7 " in node.synced_nodes_conf()


def test_a_follower_without_cluster_mode_passes_over_the_cluster_commands_in_its_stream() -> None:
    """A master with Valkey's dialect sends CLUSTER SETSLOT to its replicas. A logged error would fail the run."""
    run(plan_run("reshard-during-failover", 200328))


def test_a_full_disk_gets_the_name_of_a_nodes_conf_that_is_written_in_place() -> None:
    """A save without fsync has replaced the file. A power cut would bring the old file back, without the new epoch."""
    world = World(1, 0)
    world.start_cluster(1, 0)
    node = world.nodes[0]
    bus = node.server.bus
    assert bus is not None
    node.disk.write(NODES_CONF, b"old")  # The next save cannot overwrite the file that it has locked.
    node.inside(lambda: bus.save_config(fsync=False))
    assert node.synced_nodes_conf() == "old"
    node.disk.free_bytes = 0

    node.command("CLUSTER", "SAVECONFIG")

    assert "currentEpoch 1 " in node.synced_nodes_conf()
