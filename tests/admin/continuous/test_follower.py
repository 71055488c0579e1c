"""``backup --follow`` and ``restore --at`` with real servers. checks.backups and the simulator cover clusters."""

from __future__ import annotations

import resource
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.health import metrics_text
from tests.support.certificates import shared_certificates, tls_server
from tests.support.clusters import ClusterFixture
from tests.support.followers import Follower, now_ms
from tests.support.processes import require_linux
from tests.support.replication import follow, in_sync
from tests.support.sentinels import SentinelGroup
from tests.support.servers import OurNode, Server, hashslot_cli, make_server
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

AT_ONCE = {"repl_diskless_sync_delay": 0}


@pytest.fixture
def target() -> Iterator[Server]:
    with OurNode() as node:
        yield node


@pytest.fixture
def store(tmp_path: Path) -> Path:
    return tmp_path / "store"


def forks_of(server: Server) -> int:
    return int(server.info()["sync_full"])


@pytest.mark.ci
def test_find_and_at_bring_back_deleted_keys_and_the_follower_survives_its_crash(store: Path, target: Server) -> None:
    with OurNode(**AT_ONCE) as master, Follower(master.address, store) as follower:
        follower.await_point()
        with master.raw() as client:
            client.call("MSET", "order:1", "a", "order:2", "b", "other", "c")
            client.call("SELECT", 3)
            client.call("SET", "order:3", "kept", "EX", 3600)
            client.call("ACL", "SETUSER", "app", "on", ">secret", "~*", "+get")
        follower.kill9()
        follower.start()
        follower.await_point()
        master.call("FLUSHALL")
        master.call("SET", "order:2", "newer")
        assert follower.stop() == 0

        (use,) = follower.list("--find", "flushall")["uses"]
        assert follower.restore(master.address, use["point_unix_ms"], "--missing", "--match", "order:*")["ok"]
        assert hashslot_cli("restore", target.address, str(store), "--at", "latest").returncode == 0

        assert master.call("MGET", "order:1", "order:2", "other") == [b"a", b"newer", None]
        assert master.info("keyspace")["db3"].startswith("keys=1,expires=1")
        assert (target.call("KEYS", "*"), target.call("ACL", "USERS")) == ([b"order:2"], [b"app", b"default"])
        assert forks_of(master) == 1


def test_time_in_a_gap_and_a_damaged_segment_are_refused_and_change_nothing(store: Path, target: Server) -> None:
    with OurNode(**AT_ONCE) as master, Follower(master.address, store) as follower:
        first_ms = follower.await_point()
        master.call("SET", "k", "v")
        last_ms = follower.await_point()
        assert follower.stop() == 0
    (segment,) = store.glob("streams/*.zst")
    segment.write_bytes(segment.read_bytes()[:20] + b"x" + segment.read_bytes()[21:])

    errors = [follower.restore(target.address, at)["error"] for at in (first_ms - 60_000, now_ms() + 60_000, last_ms)]
    listed = follower.list("--check")

    assert "gap before the first" in errors[0]
    assert "gap that begins" in errors[1]
    assert f"{segment} is damaged" in errors[2]
    assert target.call("DBSIZE") == 0
    assert [one["name"] for one in listed["left_out"]] == [str(segment)]
    assert first_ms <= listed["periods"][0]["last_unix_ms"] < last_ms


def test_damaged_base_is_replaced_by_an_earlier_one_and_the_stream_between(store: Path, target: Server) -> None:
    with OurNode(**AT_ONCE) as master, Follower(master.address, store, "--keep-days", str(5 / 86_400)) as follower:
        follower.await_point()
        with Archive(str(store)).kept_from_retention():
            eventually(lambda: master.call("INCR", "n") and len(list(store.glob("streams/*.rdb"))) > 1, timeout=90)
            count = master.call("INCR", "n")
            at_ms = follower.await_point()
            follower.kill9()
    first, *later = sorted(store.glob("streams/*.rdb"), key=lambda path: int(path.name.split("-")[1]))
    for base in later:
        base.write_bytes(bytes(base.stat().st_size))

    restored = follower.restore(target.address, at_ms)
    first.write_bytes(b"")
    refused = follower.restore(target.address, at_ms, "--replace")

    assert restored["ok"]
    assert f"{first} is damaged" in refused["error"]
    assert target.call("GET", "n") == b"%d" % count


def test_doctor_reports_a_follower_that_has_died_until_it_is_switched_off(store: Path) -> None:
    with OurNode(**AT_ONCE) as master, Follower(master.address, store) as follower:
        eventually(lambda: master.info().get("hashslot_restore_point_age", "-1") != "-1", timeout=60)
        assert hashslot_cli("doctor", master.address).returncode == 0
        follower.kill9()

        examined = hashslot_cli("doctor", master.address)
        master.call("REPLCONF", "BACKUP-POINT", "OFF")

        assert (examined.returncode, "the continuous backup is not running" in examined.stdout) == (1, True)
        assert hashslot_cli("doctor", master.address).returncode == 0


@pytest.mark.real_redis
def test_doctor_with_the_directory_reports_an_old_restore_point_of_a_redis_server(store: Path) -> None:
    with make_server("real", **AT_ONCE) as master, Follower(master.address, store) as follower:
        metrics = store / "metrics.prom"
        eventually(metrics.exists, timeout=60)
        assert hashslot_cli("doctor", master.address, "--backup", str(store)).returncode == 0
        with make_server("real") as other:
            assert f"is of {master.address}" in hashslot_cli("doctor", other.address, "--backup", str(store)).stdout
        metrics.with_name("metrics.prom.partial").mkdir()
        follower.await_text("Cannot write metrics.prom")
        follower.kill9()
        metrics.write_text(metrics_text(now_ms() - 100_000))

        examined = hashslot_cli("doctor", master.address, "--backup", str(store))

        assert (examined.returncode, f"restore point in {store} is 10" in examined.stdout) == (1, True)


def test_retention_takes_new_bases_without_a_gap_and_deletes_the_old_ones(store: Path, target: Server) -> None:
    with OurNode(**AT_ONCE) as master, Follower(master.address, store, "--keep-days", str(5 / 86_400)) as follower:
        follower.await_point()
        (first_base,) = store.glob("streams/*.rdb")

        def has_deleted_it() -> bool:
            master.call("INCR", "n")
            return not first_base.exists()

        eventually(has_deleted_it, timeout=90, interval=0.05)
        assert follower.stop() == 0
        first, last = follower.list()["periods"][0]["first_unix_ms"], follower.list()["periods"][-1]["last_unix_ms"]

        assert last - first >= 5000
        assert follower.restore(target.address, first)["ok"]
        assert follower.restore(target.address, last, "--replace")["ok"]
        assert target.call("GET", "n") == master.call("GET", "n")
        assert master.info()["sync_partial_ok"] == "0"


@pytest.mark.linux
def test_full_disk_is_an_error_and_the_stream_continues_without_a_fork(store: Path, target: Server) -> None:
    require_linux("prlimit")
    with OurNode(**AT_ONCE) as master, Follower(master.address, store) as follower:
        follower.await_point()
        resource.prlimit(follower.process.pid, resource.RLIMIT_FSIZE, (5000, resource.RLIM_INFINITY))
        value = b"".join(b"%d" % hash((number, 7)) for number in range(5000))
        master.call("SET", "k", value)
        follower.await_text("File too large")
        resource.prlimit(follower.process.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY,) * 2)

        assert follower.restore(target.address, follower.await_point())["ok"]
        assert (target.call("GET", "k") == value, forks_of(master), follower.stop()) == (True, 1, 0)


@pytest.mark.real_redis
def test_follower_of_a_redis_master_does_not_count_for_wait_and_moves_to_a_new_replica(store: Path) -> None:
    with make_server("real", **AT_ONCE) as master, make_server("real") as replica:
        with Follower(master.address, store) as follower, master.raw() as client:
            follower.await_point()
            client.call("SET", "k", "v")
            assert client.call("WAIT", 1, 1500) == 0

            follow(replica, master)
            follower.await_text(f"Reading from the replica {replica.address}")
            follower.await_point()

        assert (forks_of(master), forks_of(replica)) == (2, 0)


@pytest.mark.real_redis
def test_min_replicas_to_write_on_a_redis_master_without_a_replica_is_refused(store: Path) -> None:
    with make_server("real", min_replicas_to_write=1) as master:
        result = hashslot_cli("backup", master.address, str(store), "--follow")

        assert (result.returncode, "min-replicas-to-write" in result.stderr, forks_of(master)) == (1, True, 0)


@pytest.mark.real_redis
def test_unknown_command_is_reported_when_it_is_recorded_and_fails_the_restore(store: Path, target: Server) -> None:
    with make_server("redis-8.8", **AT_ONCE) as master, Follower(master.address, store) as follower:
        follower.await_point()
        master.call("SET", "text", "*1\r\n$5\r\nNOSUCH\r\n")
        master.call("MSETEX", 1, "known", "v")
        before_ms = follower.await_point()
        master.call("ARSET", "array", 0, "v")
        follower.await_text("ARSET, which Hashslot cannot replay")
        refused = follower.restore(target.address, follower.await_point())

        assert ("ARSET" in refused["error"], target.call("DBSIZE"), follower.stop()) == (True, 0, 1)
        assert follower.restore(target.address, before_ms)["restored_keys"] == 2
        assert "NOSUCH" not in follower.output()
        assert "MSETEX" not in follower.output()


@pytest.mark.real_redis
@pytest.mark.parametrize("product", ["ours", "real", "valkey-9.1"])
def test_tls_and_a_user_with_only_the_documented_permissions(product, store: Path, target: Server) -> None:
    rules = ["+info", "+replconf", "+psync", "+acl|list", "+acl|dryrun"]
    with tls_server(product, **AT_ONCE) as (master, port):
        master.call("ACL", "SETUSER", "backup", "on", ">secret", *rules[:2])
        login = [*shared_certificates().options(), "--user", "backup", "-a", "secret", "--no-auth-warning"]
        refused = hashslot_cli("backup", f"localhost:{port}", str(store), "--follow", *login)
        master.call("ACL", "SETUSER", "backup", *rules)
        with Follower(f"localhost:{port}", store, *login) as follower:
            follower.await_point()
            master.call("SET", "k", bytes(range(256)) * 20_000)

            assert follower.restore(target.address, follower.await_point())["ok"]

    assert (refused.returncode, "NOPERM" in refused.stderr) == (1, True)
    assert target.call("STRLEN", "k") == 256 * 20_000


@pytest.mark.real_redis
@pytest.mark.parametrize(("product", "asks_sentinel"), [("ours", True), ("real", False)])
def test_sentinel_failover_is_followed_without_a_fork(
    product, asks_sentinel: bool, store: Path, target: Server
) -> None:
    with SentinelGroup(sentinels=[product] * 3, nodes=[product] * 2, node_directives=AT_ONCE) as group:
        old, replica = group.nodes
        with Follower((group.sentinels[0] if asks_sentinel else old).address, store) as follower:
            old.call("RPUSH", "list", "before")
            in_sync(old, replica)
            follower.await_point()
            group.detect_failures()
            old.kill9()
            group.await_new_master(old).call("RPUSH", "list", "after")

            assert follower.restore(target.address, follower.await_point())["ok"]
            assert (target.call("LRANGE", "list", 0, -1), forks_of(replica)) == ([b"before", b"after"], 1)


@pytest.mark.parametrize(
    ("words", "error"),
    [
        ("backup 127.0.0.1:1 DIR --keep-days 3", "needs --follow"),
        ("backup 127.0.0.1:1 DIR --follow --keep 3", "--keep-days"),
        ("backup 127.0.0.1:1 DIR --follow --keep-days nan", "above 0"),
        ("restore --list DIR --replace", "only read"),
        ("restore 127.0.0.1:1 DIR", "needs --at"),
        ("restore 127.0.0.1:1 DIR --at noon", "Not a time"),
    ],
)
def test_options_that_do_not_go_together_are_refused(words: str, error: str, tmp_path: Path) -> None:
    (tmp_path / "archive.json").write_text('{"format_version": 1}')

    result = hashslot_cli(*words.replace("DIR", str(tmp_path)).split())

    assert (result.returncode, error in result.stderr) == (1, True)


def test_functions_documents_and_indexes_of_a_cluster_come_back_without_a_new_base(store: Path, target: Server) -> None:
    library = "#!lua name=lib\nredis.register_function('one', function() return 1 end)"
    with ClusterFixture(1, **AT_ONCE) as cluster, Follower(cluster.nodes[0].address, store) as follower:
        follower.await_point()
        cluster.nodes[0].call("FUNCTION", "LOAD", library)
        cluster.nodes[0].call("FT.CREATE", "index", "ON", "JSON", "SCHEMA", "$.n", "AS", "n", "NUMERIC")
        cluster.nodes[0].call("JSON.SET", "document", "$", '{"n":7}')

        assert follower.restore(target.address, follower.await_point())["ok"]

    assert target.call("FCALL", "one", 0) == 1
    assert target.call("FT.SEARCH", "index", "@n:[7 7]", "NOCONTENT") == [1, b"document"]
