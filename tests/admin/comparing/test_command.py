"""``compare`` with running servers."""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from checks.backups import repeating
from checks.tool_faults.tool import run_cli
from cluster.admin.comparing import pairs, scan, suspects
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.every_type import LIBRARIES, every_type, run
from tests.support.replication import in_sync
from tests.support.servers import OurNode, RealRedis, Server, make_server

pytestmark = pytest.mark.slow


@pytest.fixture(autouse=True)
def short_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suspects, "WATCH_MS_MIN", 20)
    monkeypatch.setattr(suspects, "WATCH_MS_MAX", 200)
    monkeypatch.setattr(suspects, "STILL_MS", 10)
    monkeypatch.setattr(scan, "_LIBRARY_PAUSE_S", 0)


@pytest.fixture(scope="module")
def running() -> Iterator[tuple[Server, Server, ClusterFixture]]:
    with OurNode() as one, OurNode(rdbcompression="no") as other, ClusterFixture(masters=2) as cluster:
        yield one, other, cluster.prevent_failovers()


@pytest.fixture
def servers(running: tuple[Server, Server, ClusterFixture]) -> tuple[Server, Server, ClusterFixture]:
    for server in (*running[:2], *running[2].nodes):
        run(server, [("FLUSHALL",), ("FUNCTION", "FLUSH")])
    return running


def compare(*words: object) -> dict:
    ending = run_cli(["compare", "--json", *(getattr(word, "address", None) or str(word) for word in words)])
    document = json.loads(ending.out)
    assert ending.status == (0 if document["ok"] else 1), ending
    return document


def differences(*words: object) -> set[tuple[str, str]]:
    document = compare(*words)
    assert document["undecided"] == [] and document["ok"] is not bool(document["differences"]), document
    return {(row["name"], row["how"]) for row in document["differences"]}


@pytest.mark.ci
def test_compare_names_each_difference_in_both_directions_and_all_databases(servers) -> None:
    server, _, cluster = servers
    run(server, [("MSET", *(word for number in range(3000) for word in (number, "v"))), ("HSET", "h", "f", 1)])
    assert run_cli(["import", cluster.nodes[0].address, "--from", server.address]).status == 0
    assert differences(server, cluster.nodes[1]) == set()

    run(server, [("SET", 1, "w"), ("EXPIRE", 2, 900), ("DEL", 3, "h"), ("SET", "h", 1), ("SET", b"new\n\xff", 1)])
    run(server, [("SELECT", 5), ("SET", "elsewhere", 1), ("FUNCTION", "LOAD", LIBRARIES[0])])

    both = {("1", "value"), ("2", "ttl"), ("h", "type")}
    only_here = ("new\\x0a\\xff", "elsewhere", "first")
    assert differences(server, cluster.nodes[0]) == {*both, ("3", "extra"), *((name, "missing") for name in only_here)}
    assert differences(cluster.nodes[0], server) == {*both, ("3", "missing"), *((name, "extra") for name in only_here)}


@pytest.mark.ci
def test_compare_takes_a_backup_on_either_side(servers, tmp_path: Path) -> None:
    server, backup = servers[0], tmp_path / "backup"
    run(server, [("MSET", "a", 1, "b", 2, "c", 3), ("FUNCTION", "LOAD", LIBRARIES[0]), ("SELECT", 1), ("SET", "a", 4)])
    assert run_cli(["backup", server.address, str(backup)]).status == 0
    assert differences(backup, server) == set()

    run(server, [("SET", "a", 5), ("RENAME", "b", "d")])

    assert differences(backup, server) == {("a", "value"), ("b", "missing"), ("d", "extra")}
    assert differences(server, backup / "shard-1.rdb") == {("a", "value"), ("b", "extra"), ("d", "missing")}


def test_database_that_only_some_masters_have_is_compared(servers) -> None:
    server = servers[0]
    with ClusterFixture(masters=2) as cluster:
        second = cluster.prevent_failovers().master_of(key_slot(b"a"))
        second.stop()
        second.directives["cluster-databases"] = 2
        second.start()
        cluster.wait_ok()
        run(second, [("SELECT", 1), ("SET", "a", 1)])
        run(server, [("SELECT", 1), ("MSET", "a", 1, "b", 2)])

        assert differences(server, cluster.nodes[0]) == {("b", "missing")}


def test_library_that_one_master_lacks_is_a_difference(servers) -> None:
    server, _, cluster = servers
    for node in (server, cluster.nodes[0]):
        node.call("FUNCTION", "LOAD", LIBRARIES[0])

    assert differences(server, cluster.nodes[0]) == {("first", "missing")}


def test_database_in_a_url_limits_the_comparison(servers) -> None:
    one, other, _ = servers
    run(one, [("SET", "ignored", 1), ("SELECT", 2), ("SET", "a", 1)])
    other.call("SET", "a", 1)

    assert differences(f"redis://{one.address}/2", other) == set()
    assert differences(f"redis://{one.address}/2", f"redis://{one.address}/0") == {
        ("a", "missing"),
        ("ignored", "extra"),
    }
    assert "has no database 99" in compare(f"redis://{one.address}/99", other)["error"]


def test_compare_refuses_sides_that_would_prove_nothing(servers, tmp_path: Path) -> None:
    one, _, cluster = servers

    assert "the same data" in compare(*cluster.nodes)["error"]
    assert "knows no replica" in compare(one, "--replicas")["error"]
    assert "neither an address nor" in compare(one, tmp_path / "absent")["error"]
    assert "Give two data sets" in compare(one)["error"]
    assert "address of a server" in compare(tmp_path, tmp_path)["error"]


def test_open_slot_prevents_the_verdict_equal(servers) -> None:
    server, _, cluster = servers
    slot = key_slot(b"a")
    source = cluster.master_of(slot)
    target = next(node for node in cluster.nodes if node is not source)
    for node in (server, source):
        node.call("SET", "a", 1)
    target.call("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(source))
    source.call("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(target))
    source.call("MIGRATE", "127.0.0.1", target.port, "a", 0, 5000)
    try:
        document = compare(server, source)
    finally:
        cluster.each(lambda node: node.call("CLUSTER", "SETSLOT", slot, "STABLE"))

    assert document["differences"] == [] and "were being migrated" in document["error"]


def test_scan_says_that_it_has_stopped_at_too_many_suspects(servers, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(suspects, "SUSPECTS_MAX", 2)
    servers[0].call("MSET", "a", 1, "b", 2, "c", 3)

    document = compare(*servers[:2])

    assert len(document["differences"]) == 2 and "stopped early" in document["error"]


def test_each_side_can_have_its_own_login(servers) -> None:
    with OurNode(password="secret") as locked:
        assert compare(f"redis://:secret@{locked.address}", servers[0])["ok"]
        assert compare(locked, servers[0], "--from-pass", "secret")["ok"]
        assert compare(servers[0], locked, "-a", "secret", "--from-pass", "")["ok"]
        assert "NOAUTH" in compare(locked, servers[0])["error"]


def test_key_that_the_user_may_not_read_fails_the_comparison(servers) -> None:
    one, other, _ = servers
    one.call("SET", "hidden", 1)
    one.call("ACL", "SETUSER", "reader", "on", ">secret", "+@all", "~shown")

    assert "NOPERM" in compare(f"redis://reader:secret@{one.address}", other)["error"]


@pytest.mark.ci
def test_replicas_are_compared_with_their_master_after_they_have_caught_up(monkeypatch: pytest.MonkeyPatch) -> None:
    with OurNode() as master, OurNode(replicaof=f"127.0.0.1 {master.port}", replica_read_only="no") as replica:
        master.call("MSET", "a", 1, "b", 2)
        in_sync(master, replica)
        assert differences(master, "--replicas") == set()
        assert "is a replica" in compare(replica, "--replicas")["error"]

        replica.call("SET", "b", 3)
        assert differences(master, "--replicas") == {("b", "value")}
        replica.call("DEL", "a")
        assert differences(replica, master) == {("a", "extra"), ("b", "value")}

        monkeypatch.setattr(pairs, "CATCH_UP_MS", 50)
        master.call("ACL", "SETUSER", "default", "-psync", "-sync")
        master.call("CLIENT", "KILL", "TYPE", "replica")
        master.call("SET", "b", 3)
        assert "has not caught up" in compare(master, replica)["error"]


@pytest.mark.ci
def test_match_that_an_increment_between_the_reads_has_caused_does_not_count(servers, monkeypatch) -> None:
    """The target lacks one increment. Each time the source has been read, a client increments both."""
    source, target, _ = servers
    source.call("SET", "counter", 1)
    target.call("SET", "counter", 0)

    def read_around_an_increment(one, other, database, keys):
        ones = one.read(database, keys)
        for server in (source, target):
            server.call("INCR", "counter")
        return ones, other.read(database, keys)

    monkeypatch.setattr(pairs, "read_both", read_around_an_increment)

    assert [row["name"] for row in compare(source, target)["undecided"]] == ["counter"]


@pytest.mark.parametrize("error", [-1, 1])
def test_hot_counter_is_equal_until_its_replica_is_off_by_one(error: int, monkeypatch: pytest.MonkeyPatch) -> None:
    with OurNode() as master, OurNode(replicaof=f"127.0.0.1 {master.port}", replica_read_only="no") as replica:
        master.call("INCR", "hot")
        in_sync(master, replica)
        with master.raw() as writer, repeating(lambda: writer.call("INCR", "hot")):
            with monkeypatch.context() as patient:
                patient.setattr(suspects, "WATCH_MS_MAX", 15_000)
                assert compare(master, "--replicas")["ok"]
            replica.call("INCRBY", "hot", error)

            documents = [compare(master, "--replicas") for _ in range(5)]

        assert [[row["name"] for row in each["differences"] + each["undecided"]] for each in documents] == [["hot"]] * 5


def test_replica_of_a_cluster_that_does_not_answer_is_left_out() -> None:
    with ClusterFixture(masters=2, replicas=1) as cluster:
        cluster.prevent_failovers().master_of(key_slot(b"a")).call("SET", "a", 1)
        cluster.wait_in_sync()
        assert compare(cluster.nodes[3], "--replicas")["keys"] == 1

        cluster.nodes[3].kill9()

        assert [row["name"] for row in compare(cluster.nodes[0], "--replicas")["left_out"]] == [
            cluster.nodes[3].address
        ]


def test_replicas_include_the_old_nodes_of_a_hand_over() -> None:
    with ClusterFixture(masters=1) as cluster, OurNode(cluster=True) as new:
        (old,) = cluster.nodes
        old.call("SET", "a", 1)
        assert run_cli(["hand-over", old.address, new.address, "--yes"]).status == 0
        in_sync(new, old)

        ending = run_cli(["compare", new.address, "--replicas"])

        assert ending.status == 0 and f"Comparing {new.address} with {old.address}" in ending.out, ending


def test_compare_does_not_count_as_a_use_of_a_key(servers) -> None:
    one, other, _ = servers
    for server in (one, other):
        server.call("SET", "a", 1)
        server.call("RESTORE", "a", 0, server.call("DUMP", "a"), "REPLACE", "IDLETIME", 5000)

    assert compare(one, other)["ok"]
    assert min(server.call("OBJECT", "IDLETIME", "a") for server in (one, other)) >= 5000


@pytest.mark.real_redis
def test_compare_asks_before_it_reads_an_lru_cache_of_redis_7_0(servers) -> None:
    with RealRedis(maxmemory="100mb", maxmemory_policy="allkeys-lru") as cache:
        cache.call("SET", "a", 1)
        servers[0].call("SET", "a", 1)

        assert not compare(cache, servers[0])["ok"] and "cmdstat_dump" not in cache.info("commandstats")
        assert compare(cache, servers[0], "--yes")["ok"]


@pytest.mark.real_redis
@pytest.mark.newer_servers
@pytest.mark.parametrize("product", ["real", "valkey-9.1", "redis-8.8"])
def test_every_type_is_equal_on_other_servers(servers, product) -> None:
    with make_server(product) as real:
        for server in (real, servers[1]):
            run(server, every_type())

        assert differences(real, servers[1]) == differences(servers[1], real) == set()
