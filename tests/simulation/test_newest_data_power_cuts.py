"""A master with an AOF loses its power, and refills if the history record proves that its replica has more."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import DIR, Configuration
from cluster.simulation.script import perform
from tests.support.simulated_restarts import AOF, CACHE, outcome, shard

pytestmark = pytest.mark.slow


@pytest.mark.parametrize(
    ("settings", "steps"),
    [(AOF, ""), (CACHE, "send node0 CONFIG SET appendonly yes; wait 300")],
    ids=["configured", "turned-on"],
)
def test_the_history_record_of_a_first_aof_survives_a_power_cut_so_the_master_refills(
    settings: Configuration, steps: str
) -> None:
    world = shard(settings, f"{steps}; wait 1500; send node0 CONFIG SET appendfsync no")
    value = b"new" * 300  # More than the error in the estimated end of the file.
    world.nodes[0].command("SET", "k", value)

    assert outcome(world, "wait 20; lose-unsynced node0; start node0") == ("node0", value)


@pytest.mark.parametrize(("kept_bytes", "value"), [(0, b"new"), (12, b"new" * 300)], ids=["empty", "torn"])
def test_an_aof_without_a_whole_command_after_a_power_cut_is_refilled(kept_bytes: int, value: bytes) -> None:
    world = shard({**AOF, "appendfsync": "no"}, f"send node0 SET k {value.decode()}; wait 200")
    disk, incr = world.nodes[0].disk, f"{DIR}/appendonlydir/appendonly.aof.1.incr.aof"
    rest = (disk.read(incr) or b"")[:kept_bytes]
    perform(world, "lose-unsynced node0")
    disk.write(incr, rest)

    assert outcome(world, "start node0") == ("node0", value)
