"""The limits of the wait of an atomic slot migration for the replicas. test_replica_acks.py has simulated nodes."""

from __future__ import annotations

from types import SimpleNamespace

import pytest

from cluster.extensions.durability.commits import DROP, SEND, WAIT, Commits
from cluster.extensions.durability.replica_acks import ReplicaAcks
from cluster.gossip.nodes import NodeFlags
from cluster.slots.shard_rules import DURABLE, ORDINARY
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.extensions.durability.member_harness import ME, SHARD_CONFIG, MemberHarness
from tests.support.engines import TIMEOUT_MS
from tests.support.situations import Facts, calls_of, given, rows

NOW_MS, OFFSET = 50_000, 100


class Master(MemberHarness):
    """A master whose replica ``r`` has one link, and lacks the last byte of the stream."""

    def __init__(self, *, is_durable: bool = False) -> None:
        super().__init__()
        self.shard.is_active = self.shard.leads = is_durable
        self.stream, self.links = self.shard.replication.state, self.shard.replication.feed.replicas
        self.stream.master_repl_offset, self.commits = OFFSET, Commits(self.shard)
        self.r = self.peer("r", of=self.myself)
        self.link = self.add_link(self.r.node_id, OFFSET - 1)
        self.engine = SimpleNamespace(
            shard=self.shard, commits=self.commits, is_wanted=is_durable, refusal=lambda _ms: b"no"
        )
        self.acks = ReplicaAcks(self.engine)

    def add_link(self, node_id: str, offset: int) -> Replica:
        self.links.append(Replica(None, Announcement(node_id=node_id), ReplicaState.ONLINE, 0, 0, offset))
        return self.links[-1]


@pytest.mark.parametrize(
    ("facts", "is_done"),
    [
        ({}, False),
        ({"link.acknowledged_offset": OFFSET}, True),
        ({"link.acknowledged_offset": OFFSET + 1}, True),
        ({"link.acknowledged_offset": OFFSET, "link.state": ReplicaState.SEND_BULK}, False),
        ({"r.flags": NodeFlags.SLAVE | NodeFlags.PFAIL}, True),
        ({"r.refused_since_ms": 1}, True),
    ],
    ids=rows,
)
def test_slot_migration_awaits_the_latest_link_of_each_working_replica(facts: Facts, is_done: bool) -> None:
    master = Master()
    master.add_link(master.r.node_id, 0 if is_done else OFFSET)
    master.links.reverse()
    for node_id in ("a" * 40, "z" * 40):
        master.add_link(node_id, 0 if is_done else OFFSET)
    calls = calls_of(master.shard.replication.feed, "waits.request_acks")
    given(master, facts)

    assert master.acks.ask(NOW_MS)(NOW_MS) is is_done and calls


def test_patience_with_a_lagging_replica_runs_from_its_oldest_unanswered_request() -> None:
    master = Master()
    assert [master.acks.ask(0, 300)(NOW_MS + age_ms) for age_ms in (0, 300, 301)] == [False, False, True]

    for acknowledged, now_ms in ((OFFSET, NOW_MS + 400), (OFFSET + 11, NOW_MS + 800)):
        master.stream.master_repl_offset += 10
        master.link.acknowledged_offset = acknowledged
        assert [master.acks.ask(0, 300)(now_ms + age_ms) for age_ms in (0, 301)] == [False, True]

    assert master.acks.ask(0, 300)(now_ms + 301 + TIMEOUT_MS)
    assert not master.acks.ask(0, 300)(now_ms + 302 + 2 * TIMEOUT_MS)


def test_replica_without_a_link_is_awaited_for_a_node_timeout_each_time_it_goes_away() -> None:
    master = Master()
    is_done = master.acks.ask(0)
    for now_ms in (NOW_MS, NOW_MS + TIMEOUT_MS + 2):
        master.links[:] = [master.link]
        is_done(now_ms)
        master.links.clear()
        assert [is_done(now_ms + age_ms) for age_ms in (0, TIMEOUT_MS, TIMEOUT_MS + 1)] == [False, False, True]

    assert not is_done(now_ms + 2 * TIMEOUT_MS + 2)


@pytest.mark.parametrize("is_durable", [False, True])
def test_only_a_master_that_is_elected_or_needs_no_election_leads_a_slot_migration(is_durable: bool) -> None:
    master = Master(is_durable=is_durable)
    acks = master.acks
    assert (acks.leads(), acks.rules(), acks.refusal(0)) == (
        (True, DURABLE, b"no") if is_durable else (True, ORDINARY, b"")
    )

    given(master, {"shard.leads": False} if is_durable else {"stream.master_host": "other"})
    assert not acks.leads() and master.stream.node_id == ME

    master.state.rename_node(master.myself, "f" * 40)
    master.ctx.hooks.on_new_master[-1]()
    assert master.stream.node_id == "f" * 40


@pytest.mark.parametrize(
    ("verdict", "facts", "is_done"),
    [
        (SEND, {}, True),
        (SEND, {"commits.committed": 5}, True),
        (SEND, {"commits.committed": 3}, False),
        (SEND, {"commits.committed": 0, "shard.shard_config": SHARD_CONFIG._replace(position=(3, 0))}, False),
        (SEND, {"commits.committed": 1, "shard.shard_config": SHARD_CONFIG._replace(position=(3, 0))}, True),
        (SEND, {"is_described": False}, False),
        (WAIT, {}, False),
        (DROP, {}, False),
        (SEND, {"shard.leads": False}, False),
        (WAIT, {"shard.leads": False, "shard.is_active": False}, True),
    ],
    ids=rows,
)
def test_durable_slot_migration_awaits_the_commit_of_the_stream_and_of_the_slots(verdict, facts, is_done, monkeypatch):
    master = Master(is_durable=True)
    master.is_described, master.shard.shard_config = True, SHARD_CONFIG._replace(position=(3, 4))
    monkeypatch.setattr("cluster.extensions.durability.slots.is_described", lambda _shard: master.is_described)
    calls = calls_of(master.commits, "ticket", "count")
    ask = master.acks.ask(1)
    assert master.commits.is_marker_due
    given(master, {"commits.committed": 4, "commits.verdict()": verdict}, facts)

    assert ask(2) is is_done
    assert calls == [("ticket", 1)] + [("count", 2)] * master.shard.leads + [("ticket", 2)] * (verdict == DROP)
