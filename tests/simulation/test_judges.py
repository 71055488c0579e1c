"""The judge of the clients' writes: each configuration loses only in its own window, and other damage is found."""

from __future__ import annotations

import pytest

from cluster.simulation.clients.keys import entry, log_key
from cluster.simulation.faults import Fault
from cluster.simulation.machines.server import DIR
from cluster.simulation.runs import Run, run
from cluster.simulation.scenarios import Cluster, Settings
from cluster.simulation.world import World


@pytest.mark.parametrize(
    ("settings", "faults", "windows"),
    [
        ({"appendonly": False, "save": ""}, ["shut-down"], {"memory"}),
        ({"appendonly": False}, ["kill"], {"unsaved"}),
        ({"appendonly": False}, ["shut-down"], set()),
        ({"appendfsync": "always"}, ["cut-power"], set()),
        ({"appendfsync": "no"}, ["kill"], set()),
        ({}, ["fill-disk", "kill"], {"disk"}),
        ({}, ["back-up", "kill", "restore"], {"operator"}),
    ],
)
def test_an_end_loses_writes_only_in_the_window_of_its_persistence(
    settings: Settings, faults: list[str], windows: set[str]
) -> None:
    steps = tuple(Fault(300 + 100 * number, kind, (0,)) for number, kind in enumerate(faults))

    assert set(run(Run(1, Cluster(1, 0), steps, 600, 0, settings)).lost) == windows


@pytest.fixture
def world() -> World:
    """Return one node with some writes, which has no clients at the moment."""
    world = World(1, 0)
    world.start_cluster(1, 0)
    world.history.run_clients()
    world.run(300)
    world.history.is_writing = False
    world.run(50)
    return world


@pytest.mark.parametrize(
    ("added", "failure"), [(None, "is lost"), (0, "executed a write twice"), (999_999, "no client sent")]
)
def test_a_lost_doubled_or_invented_write_is_found(world: World, added: int | None, failure: str) -> None:
    slot, (write, *_) = next(iter(world.history.writes.items()))

    with pytest.raises(AssertionError, match=failure):
        if added is None:
            world.nodes[0].command("DEL", log_key(slot))
        else:
            world.nodes[0].command("APPEND", log_key(slot), entry(added or write.number))
        world.check_healed()


def test_a_restart_that_loses_what_the_files_promise_is_found(world: World) -> None:
    (node,) = world.nodes
    files = node.disk.files(DIR)
    world.history.write(node, 0)
    world.run(50)
    node.kill()
    node.disk.replace_files(DIR, files)

    with pytest.raises(AssertionError, match=r"has lost write \d+ in a restart"):
        node.start()
        world.check_healed()


def test_keys_that_return_after_their_deletion_are_found(world: World) -> None:
    (node,) = world.nodes
    files = node.disk.files(DIR)
    world.history.flushed(node)
    node.command("FLUSHALL")
    world.run(50)
    node.kill()
    node.disk.replace_files(DIR, files)

    with pytest.raises(AssertionError, match="has lost the deletion of write"):
        node.start()
        world.check_healed()


def test_healing_restarts_a_stopped_node_that_ends_by_a_waiting_signal(world: World) -> None:
    node = world.nodes[0]
    node.stop()
    node.shut_down()

    world.heal()
    world.run(1000)

    assert node.is_running


def test_the_checker_sees_bus_messages_that_leave_in_pieces() -> None:
    """No connection has room for a whole packet."""
    world = World(1, 0, network_buffer_bytes=2000)
    world.start_cluster(3, 1)

    world.nodes[0].kill()

    world.run_until(lambda: bool(world.checker.winners), 5000)
    assert len(world.checker.votes) == 2
