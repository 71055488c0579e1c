"""Tests of the engine's assertions. Each test damages the state of a node, because no input can."""

from __future__ import annotations

import contextlib
import random
import sys
from collections.abc import Callable

import pytest

from cluster.extensions.durability.engine import HALTED
from cluster.extensions.durability.records import LogIntegrity, MessageKind
from cluster.extensions.durability.shard_configs import ShardConfigs
from cluster.simulation.machines.node import Node
from tests.extensions.durability.harness import ShardHarness, finish_iteration

DEFECTS: dict[str, Callable[[Node], None]] = {
    "the term has decreased": lambda node: setattr(node.shard, "term", 0),
    "the vote of a term has changed": lambda node: setattr(node.shard, "voted_for", "f" * 40),
    "the committed index has decreased": lambda node: setattr(node.durability.commits, "committed", 0),
    "the committed index is beyond the position": lambda node: setattr(node.durability.commits, "committed", 1000),
    "a master has incomplete data": lambda node: setattr(node.shard, "data_set", -1),
    "a master was not elected in its term": lambda node: setattr(node.shard, "term", 9),
}


def log_exceptions(node: Node) -> list[BaseException | None]:
    """Let the simulation go on after an unexpected exception of this node. Return the list that collects them."""
    reported: list[BaseException | None] = []
    node.engine.context.report_exception = lambda: reported.append(sys.exception())
    return reported


@pytest.mark.parametrize("defect", DEFECTS)
@pytest.mark.slow
def test_a_false_invariant_ends_a_simulation(defect: str) -> None:
    master = ShardHarness(2).nodes[0]
    DEFECTS[defect](master)
    with pytest.raises(AssertionError, match=f"unexpected exception.*{defect}"):
        finish_iteration(master)


@pytest.mark.ci
def test_a_shard_config_that_changes_two_members_ends_a_simulation(monkeypatch: pytest.MonkeyPatch) -> None:
    shard = ShardHarness()
    monkeypatch.setattr(ShardConfigs, "_next_members", lambda *_: (shard.nodes[0].shard.my_id,))
    with pytest.raises(AssertionError, match=r"unexpected exception.*more than one member"):
        shard.run(200)


@pytest.mark.ci
def test_a_halted_master_gives_no_reply_and_is_replaced() -> None:
    shard = ShardHarness()
    master, *replicas = shard.nodes
    reported = log_exceptions(master)
    DEFECTS["the committed index is beyond the position"](master)
    assert not shard.write(master, 1).has_left
    notes = shard.notes_of(master)
    shard.until(shard.elected(replicas).admits_clients)
    assert master.durability.refusal(master.now_ms) == HALTED and shard.notes_of(master) == notes
    assert len(reported) == 1


@pytest.mark.ci
def test_a_halted_replica_gives_no_reply_and_no_acknowledgement_until_its_restart() -> None:
    shard = ShardHarness(2, appendonly=True, appendfsync="always")
    master, replica = shard.nodes
    log_exceptions(replica)
    DEFECTS["the committed index is beyond the position"](replica)
    read, write = shard.read(replica), shard.write(master, 1)
    shard.run(100)
    assert not read.has_left and not write.has_left
    replica.kill()
    replica.start()
    shard.settle()


@pytest.mark.ci
def test_no_message_marker_or_acknowledgement_makes_an_invariant_false() -> None:
    shard, rng = ShardHarness(), random.Random(1)
    shard.cut_all()
    shard.world.fail = lambda _text: None  # type: ignore[method-assign, assignment]  # The peers lie.
    ids = [node.shard.my_id for node in shard.nodes]
    for _ in range(300):
        node, sender = rng.sample(shard.nodes, 2)
        term = max(0, node.shard.term + rng.choice((-1, *[0] * 30, 1)))
        index, committed = (node.shard.position[1] + rng.randint(-9, 3) for _ in range(2))
        with contextlib.suppress(ValueError):
            node.durability.commits.on_marker(b"%d %d %d 0" % (term, index, committed), node.now_ms)
        node.durability.commits.on_ack(f"{sender.shard.my_id} {term} {index} 0 {committed}".encode(), node.now_ms)
        position, members = (term, max(0, index)), tuple(rng.sample(ids, rng.randint(1, 3)))
        shard_config = node.shard.shard_config._replace(position=position, members=members)
        kind, integrity = rng.choice(list(MessageKind)), rng.choice(list(LogIntegrity))
        shard.hear(node, sender, kind, term=term, shard_config=shard_config, position=position, integrity=integrity)
        shard.run(1)
    assert not any(node.shard.is_halted or node.server.statistics.internal_errors for node in shard.nodes)
