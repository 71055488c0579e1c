"""Tests of the fail-stop rule in a simulated durable shard, with an exception at each step of committing an MSET."""

from __future__ import annotations

import sys
from functools import partial
from typing import Final
from unittest.mock import Mock

import pytest

from cluster.node.durable.held_output import HeldOutput
from cluster.simulation.checkers.exits import Exits
from cluster.simulation.clients.connection import Reply
from cluster.simulation.machines.node import Node
from cluster.simulation.script import perform
from cluster.simulation.world import World
from tests.support.sessions import ServerHarness
from tests.write_failures.injection import InjectedError, Tracer

_BELOW: Final = ("Reactor._run_iteration", "MasterStream.apply_slice")
_FILES: Final = (
    "extensions/durability/",
    "node/durable/",
    "commands/strings.py",
    "node/event_loop.py",
    "store/persistence/aof.py",
)
"""The code of durable writes. test_injected_exceptions.py fails the steps that all shards have in common."""
_KEYS: Final = ("{06S}a", "{06S}b")
"""Keys of slot 0."""
_COMMIT_MS: Final = 30


def _write(world: World, role: str, tracer: Tracer) -> str | None:
    """Run an MSET while one node is traced, let the shard recover, and return the violation."""
    master = world.owner_of(0)
    assert master is not None
    node = master if role == "master" else next(node for node in world.nodes if node is not master)
    before, value = _values(master), b"at %d" % world.now_ms
    replies: list[Reply] = []
    node.log.clear()
    node.expected_errors += 1
    node.inside(partial(sys.settrace, tracer.on_call))
    master.request([["MSET", _KEYS[0], value, _KEYS[1], value]], replies.extend)
    world.run(_COMMIT_MS)
    if node.is_running:
        node.inside(partial(sys.settrace, None))
    if tracer.has_failed and not node.has_logged(InjectedError.__name__):
        return "the cause was not logged"
    if not node.is_running and node.process.exit_code != 1:
        return f"the exit code was {node.process.exit_code}"
    world.heal()  # This includes the comparison of the nodes' data and files.
    found = [_values(node) for node in world.nodes]
    allowed = [[value, value]] if replies == [b"OK"] else [[value, value], before]
    return None if found[0] in allowed and found == [found[0]] * 3 else f"{found} after {replies}"


def _values(node: Node) -> list[object]:
    return [node.server.keyspace.databases[0].peek(key.encode()) for key in _KEYS]


@pytest.mark.isolated
@pytest.mark.timeout(1200)  # A master has hundreds of steps, and restarts after most of them.
@pytest.mark.parametrize("role", ["master", "replica"])
@pytest.mark.parametrize("stride", [pytest.param(97, id="sample"), pytest.param(1, marks=pytest.mark.release)])
def test_an_acknowledged_write_survives_and_none_is_split(
    monkeypatch: pytest.MonkeyPatch, role: str, stride: int
) -> None:
    monkeypatch.setattr(Exits, "ended", lambda _self, _node: None)
    world = World(1, appendfsync="always")
    perform(world, "cluster 3:yes")
    for tracer in (Tracer(_BELOW), Tracer(_BELOW)):  # The first write takes other steps than all later ones.
        assert _write(world, role, tracer) is None
    steps = [step for step in tracer.steps if step.repetition == 1 and str(step).startswith(_FILES)]
    tracers = {step: Tracer(_BELOW, step) for step in steps[::-stride]}

    assert [f"{step}: {found}" for step, tracer in tracers.items() if (found := _write(world, role, tracer))] == []
    # Whether a step occurs can depend on the moment, for example if it belongs to a heartbeat.
    assert sum(tracer.has_failed for tracer in tracers.values()) > 0.8 * len(tracers)


@pytest.mark.ci
def test_replies_that_are_too_large_to_hold_end_only_their_connection() -> None:
    with ServerHarness() as bench:
        client = bench.connect()
        client.session.out += [bytes(1 << 28)] * (1 << 20)  # 256 TB, which no system grants.
        HeldOutput(bench.server, Mock())._take_output(client.session)
        assert (client.read(), client.closed) == (b"", True)
