"""Files that lose against newer data become a safety snapshot, with an alarm only if they may be a backup."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import NODES_CONF, Configuration
from cluster.simulation.script import perform
from cluster.store.recovery.safety_snapshots import Reason, State
from tests.support.simulated_restarts import (
    AOF,
    CRASH,
    DUMP,
    HANDS_OVER,
    NEW,
    SNAPSHOTS,
    kept_files,
    outcome,
    shard,
)

pytestmark = pytest.mark.slow


def test_a_backup_that_comes_too_late_is_kept_as_soon_as_a_partial_resync_begins() -> None:
    world = shard(SNAPSHOTS, f"send node1 SAVE; copy-folder node1; {NEW}; stop node1; put-back node1 data; start node1")
    replica = world.nodes[1]
    world.run_until(lambda: replica.is_ready and replica.replication.state.link_up, 5000)
    perform(world, "stop node1; start node1; wait 1500")

    assert [(reason, state) for reason, state, _ in kept_files(world, 1)] == [(Reason.BACKUP, State.MISSING)]


@pytest.mark.parametrize("settings", [SNAPSHOTS, AOF], ids=["snapshot", "aof"])
def test_the_alarm_for_a_copied_directory_names_the_command_that_applies_it(settings: Configuration) -> None:
    world = shard(settings, f"send node0 SAVE; copy-folder node0; {NEW}; kill node0; put-back node0")
    assert outcome(world, "start nodes") == ("node0", b"new")
    perform(world, "send node0 SET k new; wait 200; send node0 SAVE")

    ((reason, state, data),) = kept_files(world, 0)
    assert (reason, state) == (Reason.BACKUP, State.MISSING) and b"old" in data and b"new" not in data
    assert world.nodes[0].has_logged("--slots 0-16383 --replace")


def test_the_files_of_a_crash_are_kept_without_an_alarm() -> None:
    world = shard(SNAPSHOTS, f"send node0 SAVE; {NEW}")
    assert outcome(world, CRASH) == ("node0", b"new")

    ((reason, state, data),) = kept_files(world, 0)
    assert (reason, state) == (Reason.YIELDED, State.QUIET) and b"old" in data


@pytest.mark.parametrize("is_of_redis", [False, True])
def test_copied_files_that_the_replica_has_synced_raise_no_alarm_at_a_later_failover(is_of_redis: bool) -> None:
    world = shard(AOF | HANDS_OVER, "stop node1; stop node0; copy-folder node0; put-back node0")
    if is_of_redis:
        world.nodes[0].disk.write(f"{NODES_CONF}.files", None)
    assert outcome(world, "start nodes") == ("node0", b"old")

    assert outcome(world, "wait 1500; stop node0; send node1 SET k new; start node0") == ("node1", b"new")
    assert not kept_files(world, 0)


def test_the_same_backup_on_master_and_replica_raises_no_alarm() -> None:
    world = shard(SNAPSHOTS, f"send node0 SAVE; {NEW}")
    backup = world.nodes[0].disk.read(DUMP)
    perform(world, "stop node0; stop node1")
    for node in world.nodes:
        node.disk.write(DUMP, backup)

    assert outcome(world, "start nodes") == ("node0", b"old")
    assert all(state is State.QUIET for index in (0, 1) for _, state, _ in kept_files(world, index))
