"""BGREWRITEAOF with ``appendfsync no``, on a disk that needs half a second to sync the append-only file."""

from __future__ import annotations

import pytest

from cluster.base.errors import CommandError
from cluster.simulation.clients.connection import Reply, Word
from cluster.simulation.machines.node import Node
from cluster.simulation.world import World
from cluster.store.persistence.aof import SYNC_AHEAD_BYTES

pytestmark = pytest.mark.ci

STARTED = b"Background append only file rewriting started"
SCHEDULED = b"Background append only file rewriting scheduled"


@pytest.fixture
def node() -> Node:
    world = World(0, appendonly=True, appendfsync="no", save="", auto_aof_rewrite_percentage=0)
    world.start_servers(1)
    (node,) = world.nodes
    node.disk.sync_ms_per_mb = 125
    write_much(node)
    return node


def write_much(node: Node) -> None:
    node.command("SET", "large", bytes(SYNC_AHEAD_BYTES), wait_ms=1000)
    node.command("DEL", "large")


def rewrite_state(node: Node) -> tuple[int, ...]:
    """Return whether a rewrite is in progress or scheduled, and the number of forks. Fails if the node stalls."""
    info = node.command("INFO", "persistence")
    assert info is not None, "the node does not answer at once"
    fields = dict(line.split(":") for line in info.decode().splitlines()[1:])
    return tuple(int(fields[name]) for name in ("aof_rewrite_in_progress", "aof_rewrite_scheduled", "aof_rewrites"))


def count_until(node: Node, state: tuple[int, ...]) -> None:
    """Increment a counter every 20 ms, until the rewrite is in this state. Each reply must come at once."""
    for _ in range(100):
        assert node.command("INCR", "counter") is not None, "the node does not answer at once"
        if rewrite_state(node) == state:
            return
        node.world.run(20)
    raise AssertionError(f"the rewrite stays in the state {rewrite_state(node)}")


def test_no_client_waits_and_all_see_a_rewrite_in_progress(node: Node) -> None:
    assert node.command("BGREWRITEAOF") == STARTED
    assert rewrite_state(node) == (1, 0, 0)
    with pytest.raises(CommandError, match="already in progress"):
        node.command("BGREWRITEAOF")

    count_until(node, (0, 0, 1))

    assert node.server.aof.current_size < SYNC_AHEAD_BYTES


def test_a_transaction_schedules_the_rewrite_and_no_client_waits(node: Node) -> None:
    replies: list[Reply] = []
    requests: list[list[Word]] = [["MULTI"], ["BGREWRITEAOF"], ["EXEC"]]
    node.request(requests, replies.extend)
    node.process.run_now()

    assert replies[-1] == [SCHEDULED]
    count_until(node, (0, 0, 1))


def test_an_idle_node_forks_when_the_sync_ends(node: Node) -> None:
    node.world.run(3000)
    node.command("BGREWRITEAOF")
    node.world.run(900)

    assert rewrite_state(node) == (0, 0, 1)


def test_no_client_waits_if_a_snapshot_comes_between(node: Node) -> None:
    node.child_ms = 1500
    node.command("BGREWRITEAOF")
    node.world.run(200)
    node.command("BGSAVE")
    write_much(node)

    count_until(node, (1, 0, 1))


def test_a_failure_after_the_reply_shows_when_the_rewrite_is_no_longer_in_progress(node: Node) -> None:
    node.command("BGREWRITEAOF")
    node.disk.free_bytes = 0

    node.world.run_until(lambda: rewrite_state(node) == (0, 0, 0), 1000)

    assert b"aof_last_bgrewrite_status:err" in node.command("INFO", "persistence")


def test_appendonly_no_ends_the_rewrite(node: Node) -> None:
    node.command("BGREWRITEAOF")
    node.command("CONFIG", "SET", "appendonly", "no", wait_ms=1000)
    node.world.run(1000)

    assert rewrite_state(node) == (0, 0, 0)


def test_the_old_file_is_on_disk_when_the_next_one_begins(node: Node) -> None:
    node.child_ms = 1000
    path = node.server.aof.directory.path("appendonly.aof.1.incr.aof")
    node.command("BGREWRITEAOF")

    count_until(node, (1, 0, 1))

    written, synced = node.disk.read(path), node.disk.read(path, is_synced=True)
    assert written and synced
    assert len(synced) == len(written)


def test_no_client_waits_for_the_rewrite_after_one_that_was_ended(node: Node) -> None:
    node.command("BGREWRITEAOF")
    node.world.run(200)
    node.command("CONFIG", "SET", "appendonly", "no", wait_ms=1000)
    node.command("CONFIG", "SET", "appendonly", "yes", wait_ms=1000)
    node.world.run(1000)
    write_much(node)

    node.command("BGREWRITEAOF")

    count_until(node, (0, 0, 2))
