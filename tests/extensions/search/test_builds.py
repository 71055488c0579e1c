"""Requests, readiness and the CLI during a build, and the cost of writes that change no indexed value."""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import Any
from unittest.mock import Mock

import msgspec
import pytest

from cluster.extensions.search import catalog, index, progress
from cluster.extensions.search.cluster import collecting, shard
from cluster.extensions.search.cluster.messages import ShardRequest, ShardResponse
from cluster.extensions.search.commands import ft__dropindexifx
from cluster.extensions.search.extraction import Extractor
from cluster.extensions.search.follower import Follower
from cluster.node.monitoring.readiness import reason_to_wait, unmet_condition
from cluster.simulation.clients.connection import Connection, Reply
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.world import World
from tests.extensions.search import test_cluster as shards
from tests.extensions.search.test_commands import CREATE, OK, ask, awaited, fill, found, info, tick
from tests.support.costs import counted_calls
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.wire import decode

COUNT = 200


@pytest.fixture
def bench_settings(tmp_path: Path) -> dict[str, Any]:
    return {"dir": str(tmp_path), "logfile": str(tmp_path / "log"), "enable_debug_command": "yes"}


@pytest.fixture
def held(monkeypatch: pytest.MonkeyPatch) -> set[Any]:
    """Return the keyspaces whose builds make no progress."""
    keyspaces: set[Any] = set()
    build = Follower.build
    monkeypatch.setattr(
        Follower, "build", lambda self, end: self._database.keyspace not in keyspaces and build(self, end)
    )
    return keyspaces


@pytest.fixture
def building(client: HarnessClient, still_time: FakeClock) -> None:
    """Create an index while the clock runs so fast that each key takes a millisecond."""
    fill(client, COUNT)
    still_time.per_look_ms = 1
    assert ask(client, CREATE) == OK


def finish(bench: ServerHarness) -> None:
    for _ in range(10 * COUNT):
        if not bench.server.search.progress.count:
            return
        tick(bench)
    raise AssertionError("the build does not end")


def indexed(bench: ServerHarness) -> int:
    return sum(len(follower.index) for follower in bench.server.search.followers.values())


# One server ---------------------------------------------------------------------------------------------------


@pytest.mark.usefixtures("building")
def test_a_long_build_after_a_load_is_named_to_the_client_and_the_operator(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, tmp_path: Path
) -> None:
    assert reason_to_wait(bench.server) is None
    assert ask(client, "DEBUG RELOAD") == OK
    assert client.pipeline(("FT.SEARCH", "i", "*"), ("PING",)) == b""
    still_time.pass_ms(catalog.WAIT_MS)

    reply = awaited(bench, client)

    percent = int(100 * bench.server.search.progress.share)
    assert 0 < percent < 100
    assert reply == b"-LOADING The index i is being built: %d%% done\r\n+PONG\r\n" % percent
    assert b"search_index_builds:1\r\nsearch_index_build_perc:%d\r\n" % percent in ask(client, "INFO persistence")
    finish(bench)
    assert b"search_index_build" not in ask(client, "INFO persistence")
    log = (tmp_path / "log").read_text()
    assert "Building search indexes: 1 left" in log and "Finished building search indexes" in log


@pytest.mark.slow
@pytest.mark.usefixtures("building")
@pytest.mark.parametrize("alters", [False, True])
def test_a_query_waits_for_the_whole_build_of_a_command(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, alters: bool
) -> None:
    if alters:
        finish(bench)
        ask(client, "FT.ALTER i SCHEMA ADD n AS m NUMERIC")
    query = "@m:[0 inf]" if alters else "*"
    assert client.pipeline(("FT.SEARCH", "i", query, "LIMIT", 0, 0), ("PING",)) == b""
    still_time.pass_ms(100 * catalog.WAIT_MS)
    assert ask(bench.connect(), "FT.ALTER i SCHEMA ADD more TAG") == OK

    assert awaited(bench, client) == b"*1\r\n:%d\r\n+PONG\r\n" % COUNT


def test_an_index_of_few_keys_is_complete_at_once_on_a_slow_machine(
    client: HarnessClient, still_time: FakeClock
) -> None:
    fill(client, 60)
    still_time.per_look_ms = 50
    ask(client, CREATE)
    assert info(client)[b"indexing"] == 0


@pytest.mark.slow
def test_a_transaction_completes_a_small_build_on_a_slow_machine(client: HarnessClient, still_time: FakeClock) -> None:
    fill(client, 1000)
    still_time.per_look_ms = 50
    reply = client.pipeline(("MULTI",), CREATE.split(), ("FT.SEARCH", "i", "*", "LIMIT", 0, 0), ("EXEC",))
    assert reply.endswith(b"+OK\r\n*1\r\n:1000\r\n")


@pytest.mark.usefixtures("building")
@pytest.mark.parametrize("line", ["FT.SEARCH i *", "FT.AGGREGATE i *", "FT.DROPINDEX i DD"])
def test_a_transaction_builds_only_for_a_moment(
    bench: ServerHarness, client: HarnessClient, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.setattr(catalog, "SMALL_BUILD_COST", 5000)
    reply = client.pipeline(("MULTI",), *[line.split()] * 20, ("EXEC",))

    assert reply.count(b"-LOADING The index i is being built") == 20
    assert indexed(bench) <= catalog.BORROWED_US // 1000


def test_a_script_completes_a_small_index(client: HarnessClient, still_time: FakeClock) -> None:
    fill(client, 3)
    ask(client, CREATE)
    script = "redis.call('SWAPDB', 0, 1) redis.call('SWAPDB', 0, 1) return redis.call('FT.SEARCH', 'i', '*')[1]"
    assert client.ask("EVAL", script, 0) == b":3\r\n"


@pytest.mark.usefixtures("building")
def test_many_definitions_share_the_time_for_building(bench: ServerHarness, client: HarnessClient) -> None:
    client.pipeline(("MULTI",), *(("FT.CREATE", n, "SCHEMA", "t", "TAG") for n in range(20)), ("EXEC",))
    assert indexed(bench) <= catalog.BORROWED_US // 1000


def test_dd_of_a_master_deletes_the_documents_without_indexing_them(
    bench: ServerHarness, client: HarnessClient, held: set[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    fill(client, COUNT)
    client.pipeline(("HSET", "d:word", "n", "x"), ("HSET", "d:short", "v", "x"), ("HSET", "other", "n", 1))
    held.add(bench.server.keyspace)
    ask(client, f"{CREATE} v VECTOR FLAT 6 TYPE INT8 DIM 2 DISTANCE_METRIC L2")
    ask(client, "HSET d:new v xx")
    monkeypatch.setattr(index.Index, "put", put := Mock())
    master = Mock(server=bench.server, db=bench.server.keyspace.databases[0], is_master_link=True)

    assert ft__dropindexifx(master, [b"FT._DROPINDEXIFX", b"i", b"DD"]) == OK

    assert sorted(decode(ask(client, "KEYS *"))) == [b"d:short", b"d:word", b"other"]
    put.assert_not_called()


@pytest.mark.parametrize(
    ("line", "waits"),
    [
        ("FT.SEARCH i @t:{t0}", False),
        ("FT.SEARCH i * SORTBY n RETURN 1 m", False),
        ("FT.SEARCH i @old:fox", False),
        ("FT.SEARCH i fox INFIELDS 1 old", False),
        ("FT.AGGREGATE i * GROUPBY 1 @t SORTBY 1 @t", False),
        ("FT.SEARCH i @m:[", False),
        ("FT.SEARCH i fox", True),
        ("FT.SEARCH i -@w:fox", True),
        ("FT.SEARCH i @m>1 DIALECT 2", True),
        ("FT.SEARCH i ismissing(@m) DIALECT 2", True),
        ("FT.SEARCH i * FILTER m 1 2", True),
        ("FT.SEARCH i * SORTBY m DESC", True),
        ("FT.AGGREGATE i * GROUPBY 1 @m", True),
        ("FT.SEARCH i *=>[KNN\t1\t@v\t$b] PARAMS 2 b x DIALECT 2", True),
    ],
)
def test_after_alter_only_a_query_of_a_new_field_waits(
    bench: ServerHarness, client: HarnessClient, held: set[Any], line: str, waits: bool
) -> None:
    ask(client, f"{CREATE} old TEXT")
    client.pipeline(*(("HSET", f"d:{n}", "t", f"t{n}", "n", n, "m", n, "w", "fox", "v", n) for n in range(3)))
    held.add(bench.server.keyspace)
    assert ask(client, "FT.ALTER i SCHEMA ADD m NUMERIC SORTABLE INDEXMISSING w TEXT") == OK
    assert ask(client, "FT.ALTER i SCHEMA ADD v VECTOR FLAT 6 TYPE INT8 DIM 1 DISTANCE_METRIC L2") == OK

    reply = client.ask(*line.split(" "))

    assert (reply == b"") == waits
    held.clear()
    finish(bench)
    assert (reply or awaited(bench, client)) == client.ask(*line.split(" "))


def test_alter_builds_anew_if_the_filter_names_the_field(client: HarnessClient, still_time: FakeClock) -> None:
    ask(client, "FT.CREATE i FILTER @m>0 SCHEMA t TAG")
    ask(client, "HSET d:1 n 1")
    assert found(client) == []
    ask(client, "FT.ALTER i SCHEMA ADD n AS m NUMERIC")
    assert found(client) == [b"d:1"]


@pytest.mark.usefixtures("building")
def test_a_load_keeps_the_node_unready_for_a_limited_time(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock
) -> None:
    assert ask(client, "DEBUG RELOAD") == OK
    assert str(reason_to_wait(bench.server)).startswith("the node is building its search indexes: ")

    still_time.pass_ms(progress.UNREADY_MS)

    assert (reason_to_wait(bench.server), info(client)[b"indexing"]) == (None, 1)


@pytest.mark.parametrize("line", ["FT.DROPINDEX i", "FLUSHALL", "SWAPDB 0 1"])
def test_a_dropped_index_is_freed_in_slices(
    bench: ServerHarness, client: HarnessClient, still_time: FakeClock, monkeypatch: pytest.MonkeyPatch, line: str
) -> None:
    monkeypatch.setattr(catalog, "_FREED_AT_ONCE_BYTES", 0)
    ask(client, CREATE)
    fill(client, 20)
    dropped = bench.server.search.followers[b"i"].index
    still_time.per_look_ms = 1
    ask(client, line)
    sizes = []
    for _ in range(40):
        tick(bench)
        sizes.append(len(dropped))
    assert sizes[0] > 10 and sizes[-1] == 0


@pytest.mark.isolated
@pytest.mark.parametrize(
    ("on", "write", "line"),
    [
        ("HASH SCHEMA w", ("HSET", "d", "w", "{}"), "HINCRBY d views 1"),
        ("JSON SCHEMA $.w", ("JSON.SET", "d", "$", '{{"views":0,"w":"{}"}}'), "JSON.NUMINCRBY d $.views 1"),
    ],
)
def test_a_counter_costs_no_indexing_and_an_expiry_no_reading(
    client: HarnessClient, monkeypatch: pytest.MonkeyPatch, on: str, write: tuple[str, ...], line: str
) -> None:
    ask(client, f"FT.CREATE i ON {on} TEXT")
    client.ask(*write[:-1], write[-1].format(" ".join(f"word{n}" for n in range(2000))))
    ask(client, line)
    with counted_calls() as calls:
        ask(client, line)
    assert calls.count < 1000
    monkeypatch.setattr(Extractor, "read", read := Mock())
    assert client.pipeline(("EXPIRE", "d", 100), ("PERSIST", "d")) == b":1\r\n" * 2
    read.assert_not_called()
    assert found(client, "word7") == [b"d"]


# A cluster ----------------------------------------------------------------------------------------------------


@pytest.fixture
def simulated(monkeypatch: pytest.MonkeyPatch) -> None:
    """Shorten the wait of queries. Lift the limit of /ready, which a test would compare with the real clock."""
    monkeypatch.setattr(collecting, "WAIT_MS", 500)
    monkeypatch.setattr(progress, "UNREADY_MS", 10**18)


def hold(held: set[Any], node: Node) -> None:
    held.add(node.server.keyspace)


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
def test_a_load_of_another_master_gives_loading_and_blocks_no_other_index(
    held: set[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(progress.Progress, "follows_load", lambda *_: True)
    world = shards.start(2)
    first, second = world.nodes
    shards.ask(first, ["FT.CREATE", "other", *shards.CREATE[2:]])
    hold(held, second)
    shards.ask(first, shards.CREATE)
    replies: list[Reply] = []
    for _ in range(10):
        Connection(first, PORT).send([shards.SEARCH], replies.extend)
    world.run(50)

    assert shards.ask(first, ["FT.SEARCH", "other", *shards.SEARCH[2:]]) == shards.FOUND
    assert [reason_to_wait(node.server) for node in world.nodes] == [None, None]
    assert not replies
    refusal = f"LOADING The index i is being built on master {second.ip}:{PORT}: 0% done"
    assert shards.ask(second, shards.SEARCH) == refusal
    assert list(map(str, replies)) == [refusal] * 10
    world.cli.call("doctor", f"{first.ip}:{PORT}")
    assert any(f"{second.ip}:{PORT} is building search indexes: 0% done" in line for line in world.cli.lines)
    Connection(first, PORT).send([shards.SEARCH], replies.extend)
    world.run(200)
    held.clear()
    world.run(200)
    assert replies[10:] == [shards.FOUND]


@pytest.mark.slow
@pytest.mark.usefixtures("simulated")
@pytest.mark.parametrize("is_dropped", [False, True])
def test_a_query_outlasts_its_limits_while_a_master_builds(
    held: set[Any], monkeypatch: pytest.MonkeyPatch, is_dropped: bool
) -> None:
    monkeypatch.setattr(collecting, "COLLECT_MS", 300)
    monkeypatch.setattr(collecting, "COLLECT_MS_MAX", 600)
    world = shards.start(2)
    first, second = world.nodes
    hold(held, second)
    shards.ask(first, shards.CREATE)
    replies: list[Reply] = []
    for node in world.nodes:
        Connection(node, PORT).send([shards.SEARCH], replies.extend)
    world.run(1000)
    assert not replies

    if is_dropped:
        shards.ask(first, ["FT.DROPINDEX", "i"])
    held.clear()

    world.run_until(lambda: len(replies) == 2, 2000)
    assert list(map(str, replies)) == ["i: no such index" if is_dropped else str(shards.FOUND)] * 2


@pytest.mark.slow
def test_queries_go_on_while_all_nodes_alter_an_index(held: set[Any]) -> None:
    world = shards.start(2)
    first, second = world.nodes
    shards.ask(first, shards.CREATE)
    checksum = shard.checksum_of(second.server.search.followers[b"i"].definition)
    hold(held, second)
    assert shards.ask(first, ["FT.ALTER", "i", "SCHEMA", "ADD", "t", "TAG"]) == b"OK"

    replies: list[Any] = []
    for query in (b"*", b"@t:{x}"):  # These queries began before FT.ALTER.
        question = msgspec.msgpack.encode(ShardRequest([b"FT.SEARCH", b"i", query], checksum, b"\xff" * 2048))
        Connection(second, PORT).send([["FT._PART", question]], replies.extend)
    world.run(catalog.WAIT_MS + 100)

    assert [shards.ask(node, shards.SEARCH) for node in world.nodes] == [shards.FOUND] * 2
    responses = [msgspec.msgpack.decode(reply, type=ShardResponse) for reply in replies]
    assert [(one.part is not None, bool(one.building)) for one in responses] == [(True, False), (False, True)]


@pytest.mark.slow
def test_dd_waits_for_a_build_beyond_the_limit_of_a_query(held: set[Any], monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(collecting, "COLLECT_MS", 300)
    monkeypatch.setattr(collecting, "WAIT_MS", 100)
    world = shards.start(2)
    first = world.nodes[0]
    hold(held, first)
    replies: list[Reply] = []
    Connection(first, PORT).send([shards.CREATE, ["FT.DROPINDEX", "i", "DD"]], replies.extend)
    world.run(900)
    assert not replies

    held.clear()

    world.run_until(lambda: bool(replies), 1000)
    assert (replies, [shards.ask(node, ["DBSIZE"]) for node in world.nodes]) == ([b"OK"] * 2, [0, 0])


def hold_while(monkeypatch: pytest.MonkeyPatch, is_held: Callable[[], bool]) -> None:
    build = Follower.build
    monkeypatch.setattr(Follower, "build", lambda self, end: not is_held() and build(self, end))


@pytest.mark.usefixtures("simulated")
@pytest.mark.parametrize("role", ["master", "replica"])
@pytest.mark.slow
def test_a_node_that_starts_is_ready_only_with_its_indexes(monkeypatch: pytest.MonkeyPatch, role: str) -> None:
    """The append-only file has no definition, so the index comes from the shared records."""
    world = shards.start(1, int(role == "replica"), appendonly=True, appendfsync="always")
    node = world.nodes[-1]
    shards.ask(world.nodes[0], shards.CREATE)
    world.run(200)
    is_held = True
    hold_while(monkeypatch, lambda: is_held)
    node.kill()
    node.start()

    world.run_until(lambda: not node.is_starting and unmet_condition(node.server) is None, 9000)

    assert reason_to_wait(node.server) == "the node is building its search indexes: 0% done"
    assert shards.ask(node, ["READONLY"], shards.SEARCH) == "LOADING The index i is being built: 0% done"
    is_held = False
    world.run(50)
    assert reason_to_wait(node.server) is None


@pytest.mark.slow
def test_a_hand_over_passes_the_role_only_after_the_build(monkeypatch: pytest.MonkeyPatch) -> None:
    world: World = shards.start(1)
    old, new = world.nodes[0], world.add_node()
    shards.ask(old, shards.CREATE)
    world.run(200)
    roles: list[bool] = []

    def is_held() -> bool:
        roles.append(new.state.myself.is_master)
        return len(roles) < 3000

    hold_while(monkeypatch, is_held)

    assert world.cli.call("hand-over", f"{old.ip}:{PORT}", f"{new.ip}:{PORT}", "--yes") == 0, world.cli.lines

    assert len(roles) >= 3000 and not any(roles)
    assert shards.ask(new, shards.SEARCH) == shards.FOUND
