"""The cases in which a replica gives up its link to the master, instead of waiting for TCP."""

from __future__ import annotations

import pytest

from cluster.extensions.durability.records import MessageKind
from cluster.extensions.durability.stream_watchdog import CONFIRM_MS, SILENCE_MS
from cluster.store.replication.state import LinkState
from tests.extensions.durability.harness import ShardHarness

pytestmark = pytest.mark.ci


def after_silence() -> ShardHarness:
    """Return a shard whose first replica has heard nothing for a while, and has missed marks."""
    shard = ShardHarness(3, cluster_node_timeout=15_000)
    shard.cut(shard.nodes[1])
    shard.run(SILENCE_MS + 100)
    return shard


def keeps_link(shard: ShardHarness, *, is_retransmitting: bool = False) -> bool:
    replica = shard.nodes[1]
    for now_ms in (replica.now_ms, replica.now_ms + CONFIRM_MS):
        assert replica.replication.state.link_up
        replica.durability.stream_watchdog.tick(now_ms, is_retransmitting=is_retransmitting)
    return replica.replication.state.link_up


def test_an_unresponsive_link_ends_only_when_the_master_is_heard_again() -> None:
    shard = after_silence()
    master, replica, _ = shard.nodes
    assert keeps_link(shard, is_retransmitting=True)
    shard.hear(replica, master, MessageKind.LEADER)
    assert not keeps_link(shard)
    assert replica.replication.state.cached_master is not None


def test_a_link_stays_if_a_new_one_would_need_a_full_synchronisation() -> None:
    shard = after_silence()
    master, replica, _ = shard.nodes
    replica.settings.repl_backlog_size = 10
    shard.hear(replica, master, MessageKind.LEADER)
    assert keeps_link(shard, is_retransmitting=True)


def test_a_master_that_was_busy_keeps_its_link_unless_acknowledgements_do_not_arrive() -> None:
    shard = after_silence()
    master, replica, _ = shard.nodes
    shard.hear(replica, master, MessageKind.LEADER)
    link = replica.replication.state.master
    assert link is not None
    replica.state.nodes[master.shard.my_id].repl_offset = link.read_offset
    assert keeps_link(shard)
    assert not keeps_link(shard, is_retransmitting=True)


def test_a_replica_without_a_link_tries_early_only_after_the_bus_has_connected_anew() -> None:
    shard = ShardHarness(3, cluster_node_timeout=15_000)
    master, replica, _ = shard.nodes
    stream, bus = replica.replication.state, replica.state.nodes[master.shard.my_id].link
    assert bus is not None
    shard.hear(replica, master, MessageKind.LEADER)
    stream.master, stream.link, stream.link_last_io_ms = None, LinkState.CONNECT, replica.now_ms
    states = []
    for later_ms in (-1, 1):
        bus.created_ms = replica.now_ms + later_ms
        for now_ms in (replica.now_ms, replica.now_ms + CONFIRM_MS):
            replica.durability.stream_watchdog.tick(now_ms, is_retransmitting=False)
        states.append(stream.link)
    assert [state is LinkState.CONNECT for state in states] == [True, False]
