"""The follower's choice of a source for each shard, and of the time for a base."""

from __future__ import annotations

import pytest

from cluster.admin.address import Address
from cluster.admin.continuous.steering import (
    STALL_MS,
    SYNC_SILENCE_MS,
    Kind,
    Node,
    Orders,
    Recording,
    Situation,
    Start,
    Steering,
    new_branches,
)
from tests.admin.continuous.tables import catalog, position, replid, written

DAY_MS = 86_400_000
GB = 1 << 30


def node(name: str, at: str, **fields: object) -> Node:
    """Return the master ``m`` or a replica at a position. Its backlog has everything."""
    info = {"master_replid": replid(at[0]), "master_repl_offset": at[2:], "repl_backlog_active": 1}
    info |= {"role": "master"} if name.startswith("m") else {"role": "slave", "master_link_status": "up"}
    return Node(Address(name, 1), {field: str(value) for field, value in (info | fields).items()})


def reading(source: Node, at: str, kind: Kind = Kind.CONTINUE, *, is_syncing: bool = False) -> Recording:
    return Recording(Start(source, kind), position(at), is_syncing)


def text_of(orders: Orders) -> str:
    words = [f"stop {one.start.source.address.host}" for one in orders.stops]
    for start in orders.starts:
        where = f" from {start.offset}" * (start.kind is Kind.CONTINUE)
        words.append(" ".join([f"{start.kind.name} {start.source.address.host}{where}", *map(written, start.branches)]))
    words += ["refuse" if one.is_permanent else "obstacle" for one in orders.obstacles]
    return ", ".join(words)


def situation(nodes: list[Node], *recordings: Recording, **changes: object) -> Situation:
    return Situation(nodes, recordings, now_ms=0, unix_ms=0, free_bytes=GB)._replace(**changes)


M, R = node("m", "A@50"), node("r", "A@50")
HAVE = "A@0 A:0-40"
STRICT = {"min_slaves_good_slaves": 0}
AFTER_FAILOVER = {"master_replid2": replid("A")}

ROWS = {
    "a replica rather than the master": ("", situation([M, R]), "FULL_SYNC r"),
    "continues without a fork": (HAVE, situation([M, R]), "CONTINUE r from 40"),
    "a master without a replica": (HAVE, situation([M]), "CONTINUE m from 40"),
    "not before its replicas could answer": (HAVE, situation([M], is_connecting=True), ""),
    "a replica with a broken link": (
        HAVE,
        situation([M, node("r", "A@50", master_link_status="down")]),
        "CONTINUE m from 40",
    ),
    "a replica that lacks a write": (
        HAVE,
        situation([M, node("r", "A@50", replica_failed_command="x")]),
        "CONTINUE m from 40",
    ),
    "a replica of another history": (HAVE, situation([M, node("r", "C@50")]), "CONTINUE m from 40"),
    "waits for a replica behind the archive": (HAVE, situation([M, node("r", "A@39")]), ""),
    "the backlog just suffices": (
        HAVE,
        situation([M, node("r", "A@50", repl_backlog_first_byte_offset=41)]),
        "CONTINUE r from 40",
    ),
    "the backlog lacks one byte": (
        HAVE,
        situation([M, node("r", "A@50", repl_backlog_first_byte_offset=42)]),
        "FULL_SYNC r",
    ),
    "the replica with the longer backlog": (
        HAVE,
        situation([M, node("r", "A@50", repl_backlog_first_byte_offset=45), node("s", "A@49")]),
        "CONTINUE s from 40",
    ),
    "no base while the masters disagree": ("", situation([M], has_point=False), ""),
    "but a stream continues": (HAVE, situation([M, R], has_point=False), "CONTINUE r from 40"),
    "rewinds after a failover": (f"{HAVE} B<A@30", situation([node("m", "B@50")]), "CONTINUE m from 30 B<A@30"),
    "fetches the rest of the old id": (f"{HAVE} B<A@45", situation([node("m", "B@50")]), "CONTINUE m from 40 B<A@45"),
    "through two failovers": (
        f"{HAVE} B<A@48 C<B@45",
        situation([node("m", "C@50")]),
        "CONTINUE m from 40 B<A@45 C<B@45",
    ),
    "min-replicas-to-write on Redis": (HAVE, situation([node("m", "A@50", **STRICT)]), "refuse"),
    "while its replica syncs": (
        HAVE,
        situation([node("m", "A@50", slave0="ip=r,port=1,state=wait_bgsave", **STRICT)]),
        "obstacle",
    ),
    "on Hashslot 0.9": (HAVE, situation([node("m", "A@50", hashslot_version="0.9.0", **STRICT)]), "refuse"),
    "on Hashslot 0.10": (
        HAVE,
        situation([node("m", "A@50", hashslot_version="0.10.0", **STRICT)]),
        "CONTINUE m from 40",
    ),
    "with a replica": (HAVE, situation([node("m", "A@50", **STRICT), R]), "CONTINUE r from 40"),
    "no fork without space": ("", situation([M, node("r", "A@50", used_memory_dataset=8 * GB)]), "obstacle"),
    "no stream without space": (HAVE, situation([M, R], free_bytes=0), "obstacle"),
    "stays": (HAVE, situation([M, R], reading(R, "A@50")), ""),
    "leaves a master when a replica is back": (HAVE, situation([M, R], reading(M, "A@50")), "stop m"),
    "but not within a base": ("", situation([M, R], reading(M, "A@50", is_syncing=True)), ""),
    "nor when its first sync changes the id": ("", situation([M], reading(M, "C@0", is_syncing=True)), ""),
    "leaves a master at min-replicas-to-write": (
        HAVE,
        situation([node("m", "A@50", **STRICT)], reading(M, "A@50")),
        "stop m",
    ),
    "leaves a master that shuts down": (
        HAVE,
        situation([node("m", "A@50", shutdown_in_milliseconds=9000)], reading(M, "A@50")),
        "stop m",
    ),
    "and does not return to it": (HAVE, situation([node("m", "A@50", shutdown_in_milliseconds=9000)]), ""),
    "leaves a replica that does not answer": (HAVE, situation([M], reading(R, "A@50")), "stop r"),
    "ends the old id before the new one begins": (
        f"{HAVE} B<A@45",
        situation([node("m", "B@50"), R], reading(R, "A@40")),
        "stop r",
    ),
    "stays while the master is silent": (HAVE, situation([R], reading(R, "A@50"), has_point=False), ""),
    "leaves a removed shard": ("C@9", situation([node("m", "C@9")], reading(R, "A@50")), "stop r, CONTINUE m from 9"),
    "a daily base": (HAVE, situation([M, R], reading(R, "A@50"), unix_ms=DAY_MS), "BASE r"),
    "not sooner": (HAVE, situation([M, R], reading(R, "A@50"), unix_ms=DAY_MS - 1), ""),
    "one at a time": (
        HAVE,
        situation([M, R], reading(R, "A@50"), reading(R, "A@50", Kind.BASE, is_syncing=True), unix_ms=DAY_MS),
        "",
    ),
    "a base after 1 GB": (HAVE, situation([M, R], reading(R, f"A@{GB + 1}")), "BASE r"),
    "no further one until the recorder reaches it": (
        f"{HAVE} A@{2 * GB}",
        situation([M, R], reading(R, f"A@{GB + 1}")),
        "",
    ),
}


@pytest.mark.parametrize(("files", "given", "orders"), ROWS.values(), ids=ROWS)
def test_follower_reads_from_a_replica_and_forks_only_if_it_must(files: str, given: Situation, orders: str) -> None:
    assert text_of(Steering(catalog(files), DAY_MS).decide(given)) == orders


@pytest.mark.parametrize(
    ("replica_at", "recorded", "orders"),
    [
        pytest.param("A@50", "A@50", "stop r", id="a replica that stands still"),
        pytest.param("A@51", "A@51", "", id="a replica that is only behind"),
        pytest.param("A@90", "A@50", "stop r", id="a connection that brings nothing"),
    ],
)
def test_stalled_source_is_left_although_its_link_is_up(replica_at: str, recorded: str, orders: str) -> None:
    steering = Steering(catalog(HAVE), DAY_MS)
    steering.decide(situation([M, R], reading(R, "A@50")))

    later = situation([node("m", "A@90"), node("r", replica_at)], reading(R, recorded), now_ms=STALL_MS)

    assert text_of(steering.decide(later)) == orders


def test_base_outlasts_a_short_silence_of_its_node() -> None:
    steering, given = Steering(catalog(""), DAY_MS), situation([M], reading(R, "A@50", is_syncing=True))

    orders = [steering.decide(given._replace(now_ms=now_ms)) for now_ms in (0, STALL_MS, SYNC_SILENCE_MS)]

    assert list(map(text_of, orders)) == ["", "", "stop r"]


@pytest.mark.parametrize("files", ["", HAVE], ids=["requested", "in place of a partial sync"])
def test_failing_full_syncs_back_off(files: str) -> None:
    steering, forks = Steering(catalog(files), DAY_MS), []
    for second in range(1500):
        if steering.decide(situation([M, R], now_ms=1000 * second)).starts:
            forks.append(second)
            steering.note_fork(M.replid, 1000 * second)
            steering.note_failure(M.replid, 1000 * second)

    assert forks == [0, 5, 20, 65, 200, 800, 1400]


def test_branch_is_recorded_once_for_a_known_parent_and_as_the_master_tells_it() -> None:
    nodes = [node(name, "B@50", second_repl_offset=at, **AFTER_FAILOVER) for name, at in (("r", 21), ("m", 31))]

    assert list(map(written, new_branches(catalog(HAVE), nodes, has_point=False))) == ["B<A@30"]
    assert new_branches(catalog(f"{HAVE} B<A@20"), nodes, has_point=False) == []
    assert new_branches(catalog("C@0"), nodes, has_point=False) == []


def promoted(name: str, at: str, *, owns_slots: bool = True) -> Node:
    return node(name, at, second_repl_offset=31, **AFTER_FAILOVER)._replace(owns_slots=owns_slots)


B, C = promoted("mb", "B@50"), promoted("mc", "C@50")
SUCCESSORS = {
    "after a failover": (HAVE, [B, node("md", "D@9")._replace(owns_slots=True)], True, ["B<A@30"]),
    "not before all owners have answered": (HAVE, [B], False, []),
    "a reset replica has no slots": (HAVE, [promoted("mb", "B@50", owns_slots=False)], True, []),
    "or has got some, beside its former master": (HAVE, [B, M._replace(owns_slots=True)], True, []),
    "or beside that master's successor": (f"{HAVE} C<A@40", [B, C], True, []),
    "either of two could be the reset one": (HAVE, [B, C], True, []),
    "a reset replica with its own base is no rival": (f"{HAVE} B@40", [B, C], True, ["C<A@30"]),
}


@pytest.mark.parametrize(("files", "nodes", "has_point", "branches"), SUCCESSORS.values(), ids=SUCCESSORS)
def test_replica_emptied_by_cluster_reset_gets_no_branch(
    files: str, nodes: list[Node], has_point: bool, branches: list[str]
) -> None:
    assert list(map(written, new_branches(catalog(files), nodes, has_point=has_point))) == branches
