"""cluster-silence-timeout on the master of an ordinary shard."""

from __future__ import annotations

import pytest

from cluster.gossip.failure_detection.extensions import unresponsive_hosts
from cluster.gossip.state import Todo
from tests.support.rule_harness import RuleHarness


@pytest.mark.parametrize(("elapsed_ms", "replicas", "asks"), [(100, "rs", False), (600, "rs", True), (600, "", True)])
def test_master_broadcasts_a_pong_after_it_was_stalled_for_cluster_silence_timeout(
    elapsed_ms: int, replicas: str, asks: bool
) -> None:
    bench = RuleHarness(slots=[0])
    bench.settings.cluster_silence_timeout = 600
    bench.peer("a", slots=[1], epoch=1)
    bench.peer("b", slots=[2], epoch=2)
    for letter in replicas:
        bench.peer(letter, of=bench.myself)

    unresponsive_hosts.review(bench.ctx, elapsed_ms)

    assert bool(bench.state.todo & Todo.ANNOUNCE) is asks
