"""Each member keeps the stream back to the slowest member, up to a limit."""

from __future__ import annotations

import pytest

from cluster.simulation.machines.node import Node
from cluster.store.replication import feed
from cluster.store.replication.backlog import CHUNK_BYTES, MIN_SIZE_BYTES
from tests.extensions.durability.harness import ShardHarness

pytestmark = pytest.mark.ci

USUAL_BYTES = MIN_SIZE_BYTES + 2 * CHUNK_BYTES
LIMIT_BYTES = 200_000


def shard_with_absent_member() -> ShardHarness:
    shard = ShardHarness(3, repl_backlog_size=MIN_SIZE_BYTES, appendonly=False, cluster_node_timeout=15_000)
    shard.cut(shard.nodes[2])
    return shard


def fill(shard: ShardHarness, size_bytes: int) -> None:
    for _ in range(size_bytes // 10_000):
        shard.nodes[0].command("SET", "other", "v" * 10_000, wait_ms=100)


def kept_bytes(node: Node) -> int:
    backlog = node.replication.feed.backlog
    assert backlog is not None
    return backlog.histlen


def test_a_successor_continues_the_stream_of_a_lagging_member_and_frees_it_then() -> None:
    shard = shard_with_absent_member()
    master, successor, slow = shard.nodes
    fill(shard, 300_000)
    shard.run(300)
    assert (
        kept_bytes(successor) > 300_000 and successor.server.memory_limit.not_counted_bytes() > 300_000 - MIN_SIZE_BYTES
    )
    master.cut_power()
    shard.world.network.reset(next(end for end in slow.endpoints if end.is_outbound and end.port == slow.settings.port))
    master.start()
    shard.cut(master)
    shard.world.network.cut -= {(successor.ip, slow.ip), (slow.ip, successor.ip)}
    shard.until(lambda: successor.leads and successor.admits_clients(), 20_000)
    assert successor.replication.sync_partial_ok and not successor.replication.full_sync.count
    shard.repair()
    shard.settle()
    shard.until(lambda: max(map(kept_bytes, shard.nodes)) < USUAL_BYTES, 1000)


@pytest.mark.parametrize("limit", ["constant", "output buffer"])
def test_a_dead_member_costs_no_more_than_the_limit_and_nothing_beyond_it(
    limit: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    shard = shard_with_absent_member()
    successor = shard.nodes[1]
    if limit == "constant":
        monkeypatch.setattr(feed, "KEPT_BYTES_MAX", LIMIT_BYTES)
    else:
        successor.command("CONFIG", "SET", "client-output-buffer-limit", f"replica {2 * LIMIT_BYTES} 0 0")
    shard.run(200)
    sizes = []
    for _ in range(30):
        fill(shard, 10_000)
        sizes.append(kept_bytes(successor))
    assert LIMIT_BYTES <= max(sizes) < LIMIT_BYTES + 2 * CHUNK_BYTES
    shard.until(lambda: kept_bytes(successor) < USUAL_BYTES, 300)


def test_members_in_sync_keep_only_their_backlog_soon_after_a_burst() -> None:
    shard = shard_with_absent_member()
    shard.repair()
    fill(shard, 300_000)
    shard.until(lambda: max(map(kept_bytes, shard.nodes)) < USUAL_BYTES, 300)
