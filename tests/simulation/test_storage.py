"""Servers start with what their files have promised, and the checker notices a disk that lacks it."""

from __future__ import annotations

import pytest

from cluster.simulation.checkers.syncs import has_hole, log_paths
from cluster.simulation.script import perform
from cluster.simulation.world import World

pytestmark = pytest.mark.ci


def world_after(steps: str, **settings: int | bool | str) -> World:
    world = World(0, **settings)
    perform(world, f"pace 60; {steps}")
    return world


def test_a_flushall_in_the_append_only_file_does_not_replace_a_later_snapshot() -> None:
    world = world_after("servers 1; clients log; flush node0; wait 200; writes off; wait 100; send node0 SAVE")

    perform(world, "kill node0; start node0; until node0 ready; kill node0; set appendonly no; heal")

    assert world.nodes[0].key_count == 2


def test_a_replica_that_has_missed_a_flushall_does_not_continue_with_the_empty_snapshot() -> None:
    world = world_after("servers 2; clients log; wait 200; writes off; cut node0 node1", appendonly=False)

    perform(world, "flush node0; cut-power node0; heal")

    assert not world.nodes[1].has_logged("Successful partial resynchronization")
    assert world.nodes[0].key_count == world.nodes[1].key_count


def test_a_file_that_is_cut_at_its_hole_has_all_that_was_synced_before() -> None:
    world = world_after("servers 1; page-size node0 16; clients log; wait 200", appendfsync="always")
    (node,) = world.nodes
    perform(world, "fail-call node0 sync error; until node0 exit")
    file = node.disk.find(log_paths(node)[-1])
    synced = file.synced_data
    file.data += b"*1\r\n$4\r\nPING\r\n" * 3  # Later pages can reach the disk although earlier ones have failed.
    node.disk.sync(file)

    perform(world, "writes off; cut-power node0; heal")

    assert node.has_logged("is damaged")
    assert node.disk.read(log_paths(node)[-1]) == synced


@pytest.mark.parametrize(("appendfsync", "end"), [("always", "until node0 exit"), ("everysec", "wait 50; kill node0")])
def test_restart_after_a_failed_fsync_leaves_no_hole_before_later_writes(appendfsync: str, end: str) -> None:
    world = world_after("child-time 400; servers 1; page-size node0 16; clients log; wait 200", appendfsync=appendfsync)
    (node,) = world.nodes
    perform(world, f"fail-call node0 sync error; until node0 failed-call; {end}")
    assert has_hole(node)

    node.start_when_down()
    perform(world, "wait 1500; writes off; wait 1500; cut-power node0; heal")

    assert not node.has_logged("is damaged")


def test_the_checker_notices_a_start_without_a_promised_write() -> None:
    world = world_after("servers 1; clients log; wait 100")
    file = world.nodes[0].disk.find(log_paths(world.nodes[0])[-1])
    size = len(file.data)
    perform(world, "wait 100; kill node0")
    del file.data[size:]

    with pytest.raises(AssertionError, match="starts with a state that is older than its files have promised"):
        perform(world, "heal")


def test_the_checker_notices_a_gap_between_writes() -> None:
    world = world_after("servers 1; clients log; wait 100")
    file = world.nodes[0].disk.find(log_paths(world.nodes[0])[-1])
    begin = len(file.data)
    world.run(100)
    end = len(file.data)
    perform(world, "wait 100; kill node0")
    del file.data[begin:end]

    with pytest.raises(AssertionError, match="starts with a state that it has never had"):
        perform(world, "heal")


def test_the_checker_notices_at_once_a_sync_that_saves_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    world = world_after("servers 1; clients log")
    monkeypatch.setattr(world.nodes[0].disk, "sync", lambda _inode: None)

    with pytest.raises(AssertionError, match="considers its append-only file synced, but a power cut can lose"):
        world.run(1500)
