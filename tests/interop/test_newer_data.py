"""Data of every type goes from Redis 8 through our node to Valkey 9, and back: by replication, files and payloads."""

from __future__ import annotations

import shutil
from collections.abc import Iterator
from typing import Any, NamedTuple

import pytest

from tests.support.differential.servers import release_of
from tests.support.every_type import FAR_MS, Command, every_type, functions, run, touch_every_type
from tests.support.replication import follow, in_sync, link_is
from tests.support.servers import Kind, OurNode, RealRedis, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.newer_servers

OPTIONS: dict[str, Any] = {"repl_diskless_sync_delay": 0}


class Way(NamedTuple):
    source: Server
    ours: Server
    target: Server


@pytest.fixture(params=[("redis-8.0", "valkey-9.1"), ("valkey-9.1", "redis-8.0")], ids=" to ".join)
def way(request: pytest.FixtureRequest) -> Iterator[Way]:
    first, second = request.param
    with make_server(first, **OPTIONS) as source, OurNode(**OPTIONS) as ours, make_server(second) as target:
        yield Way(source, ours, target)


def expiring_fields(prefix: str = "fields") -> list[Command]:
    commands: list[Command] = []
    for count in (1, 5, 200, 700):
        key = f"{prefix}:{count}"
        commands.append(("HSET", key, *(word for number in range(count) for word in (f"f{number}", number))))
        commands += [("HPEXPIREAT", key, FAR_MS - n // 4, "FIELDS", 1, f"f{n}") for n in range(0, count, 2)]
        commands.append(("HINCRBYFLOAT", key, "f0", "0.5"))
    return [
        *commands,
        ("HSETEX", f"{prefix}:wide", "FNX", "EX", 9000, "FIELDS", 3, "", "x" * 5000, 7, "", "gone", 1),
        ("HGETDEL", f"{prefix}:wide", "FIELDS", 1, "gone"),
        ("HSETEX", f"{prefix}:persisted", "EX", 9000, "FIELDS", 1, "a", 1),
        ("HGETEX", f"{prefix}:persisted", "PERSIST", "FIELDS", 1, "a"),
        ("PEXPIREAT", f"{prefix}:5", FAR_MS),
    ]


def later_changes(source: Server) -> list[Command]:
    """Return the commands that ``source`` passes on in its replication stream or append-only file."""
    commands = touch_every_type("word") + expiring_fields("later")
    if release_of(source) == "redis-8.0.2":
        # Unlike 8.0.6, it passes HINCRBYFLOAT on as HSET, which removes the field's expiry. So set the expiry again.
        fields = [command[1:3] for command in expiring_fields("later") if command[0] == "HINCRBYFLOAT"]
        commands += [("HPEXPIREAT", key, FAR_MS, "FIELDS", 1, field) for key, field in fields]
    return commands


def all_data() -> list[Command]:
    """Return the commands for every type, without the two largest values."""
    return [command for command in every_type() if command[1] not in ("string:big", "zset:big")] + expiring_fields()


def data(server: Server, databases: tuple[int, ...] = (0, 9)) -> dict[Any, Any]:
    """Return facts that are equal on servers with the same data, whatever their versions."""
    facts: dict[Any, Any] = {"functions": functions(server)}
    with server.raw() as connection:
        call = connection.call
        for database in databases:
            call("SELECT", database)
            for key in call("KEYS", "*"):
                kind = call("TYPE", key)
                if kind == b"hash":
                    fields = sorted(call("HKEYS", key))
                    times = call("HPEXPIRETIME", key, "FIELDS", len(fields), *fields)
                    value = [fields, call("HMGET", key, *fields), times]
                elif kind == b"zset":
                    flat = call("ZRANGE", key, 0, -1, "WITHSCORES")
                    value = [flat[::2], list(map(float, flat[1::2]))]
                else:
                    value = call("DEBUG", "DIGEST-VALUE", key)
                if kind == b"stream":
                    value += [(group[:8], call("XPENDING", key, group[1])) for group in call("XINFO", "GROUPS", key)]
                facts[database, key] = kind, call("PEXPIRETIME", key), value
    return facts


def full_syncs(master: Server) -> int:
    return int(master.info("stats")["sync_full"])


def assert_replicated(master: Server, replica: Server) -> None:
    in_sync(master, replica)
    link_is(replica, "up")
    assert data(replica) == data(master)
    assert "CRITICAL" not in replica.log_text()


def restore_elsewhere(source: Server, server: Server) -> None:
    """Give ``server`` payloads that only the family of ``source`` accepts."""
    server.call("RESTORE", "restored", 900_000, source.call("DUMP", "fields:200"))
    server.call("FUNCTION", "RESTORE", source.call("FUNCTION", "DUMP"), "REPLACE")


def test_replication(way: Way) -> None:
    source, ours, target = way
    run(source, all_data())
    follow(ours, source)
    follow(target, ours)
    run(source, later_changes(source))
    source.call("HPEXPIRE", "later:1", 1, "FIELDS", 1, "f0")
    eventually(lambda: not source.call("EXISTS", "later:1"))
    assert_replicated(source, ours)
    assert_replicated(source, target)
    ours.call("REPLICAOF", "NO", "ONE")
    run(ours, expiring_fields("promoted"))
    restore_elsewhere(source, ours)
    assert_replicated(ours, target)
    assert full_syncs(ours) == 1


def test_redis_8_8_replicates_from_our_node() -> None:
    """Hashslot has no compatibility mode of Redis 8.8, but data can move there."""
    with OurNode(**OPTIONS) as ours, make_server("redis-8.8") as target:
        run(ours, all_data())
        follow(target, ours)
        run(ours, touch_every_type("word") + expiring_fields("later"))
        assert_replicated(ours, target)
        assert full_syncs(ours) == 1


@pytest.mark.parametrize("is_connected", [True, False])
def test_a_command_of_the_other_family_is_not_passed_on(way: Way, is_connected: bool) -> None:
    source, ours, target = way
    run(source, expiring_fields())
    follow(ours, source)
    follow(target, ours)
    if not is_connected:
        target.pause()
        ours.call("CLIENT", "KILL", "TYPE", "replica")
    restore_elsewhere(source, source)
    in_sync(source, ours)
    if not is_connected:
        ours.call("REPLICAOF", "NO", "ONE")
        target.resume()
    assert_replicated(ours, target)
    assert target.call("HLEN", "restored") == 200
    assert full_syncs(ours) >= 2


def test_the_results_of_valkeys_own_commands_reach_redis() -> None:
    with make_server("valkey-9.1", **OPTIONS) as source, OurNode(**OPTIONS) as ours, make_server("redis-8.0") as target:
        follow(ours, source)
        follow(target, ours)
        commands: list[Command] = [
            ("MSETEX", 2, "a", 1, "b", 2, "EX", 9000),
            ("SET", "a", 3, "IFEQ", 1),
            ("DELIFEQ", "b", 2),
            ("HSETEX", "h", "NX", "EX", 9000, "FIELDS", 1, "f", 1),
            ("HEXPIRE", "h", 9900, "XX", "GT", "FIELDS", 1, "f"),
        ]
        for command in commands:
            source.call(*command)
            assert_replicated(source, target)


@pytest.mark.parametrize(("setting", "diskless"), [("redis-7.0", "no"), ("valkey-9.1", "yes")])
def test_replicas_of_both_families_that_wait_together(setting: str, diskless: str) -> None:
    with (
        OurNode(compatible_with=setting, repl_diskless_sync=diskless, repl_diskless_sync_delay=1) as ours,
        make_server("redis-8.0") as redis,
        make_server("valkey-9.1") as valkey,
    ):
        run(ours, [*expiring_fields(), ("CONFIG", "SET", "rdb-key-save-delay", 20_000)])
        for replica in (redis, valkey):
            replica.call("REPLICAOF", "127.0.0.1", ours.port)
        for replica in (redis, valkey):
            follow(replica, ours)
            assert_replicated(ours, replica)
        assert full_syncs(ours) == 2


def start_with_files(server: Server, source: Server, **directives: str) -> None:
    server.stop()
    shutil.copytree(source.directory, server.directory, dirs_exist_ok=True, ignore=shutil.ignore_patterns("*.log"))
    server.directives |= {name.replace("_", "-"): text for name, text in directives.items()}
    server.start()
    eventually(lambda: server.info("persistence")["loading"] == "0")


def rewrite_ends(server: Server) -> None:
    names = ("aof_rewrite_in_progress", "aof_rewrite_scheduled")
    eventually(lambda: set(map(server.info("persistence").get, names)) == {"0"})


def test_snapshot_files(way: Way) -> None:
    source, ours, target = way
    run(source, [*all_data(), ("SAVE",)])
    start_with_files(ours, source, compatible_with=target.kind)
    ours.call("SAVE")
    start_with_files(target, ours)
    assert data(target) == data(source)


def test_append_only_files(way: Way) -> None:
    source, ours, target = way
    run(source, [*all_data(), ("CONFIG", "SET", "appendfsync", "always", "appendonly", "yes")])
    rewrite_ends(source)
    run(source, later_changes(source))
    start_with_files(ours, source, appendonly="yes", aof_use_rdb_preamble="no")
    ours.call("BGREWRITEAOF")
    rewrite_ends(ours)
    ours.stop()
    start_with_files(target, ours, appendonly="yes")
    assert data(target) == data(source)


def test_payloads(way: Way) -> None:
    source, ours, target = way
    run(source, all_data())
    keys = source.call("KEYS", "*")
    run(source, [("PERSIST", key) for key in keys])  # MIGRATE sends the times of keys as durations.
    source.call("MIGRATE", "127.0.0.1", ours.port, "", 0, 60_000, "COPY", "KEYS", *keys)
    ours.call("MIGRATE", "127.0.0.1", target.port, "fields:5", 0, 60_000)
    ours.call("MIGRATE", "127.0.0.1", target.port, "", 0, 60_000, "KEYS", *keys)
    ours.call("FUNCTION", "RESTORE", source.call("FUNCTION", "DUMP"))
    target.call("FUNCTION", "RESTORE", ours.call("FUNCTION", "DUMP"))
    assert ours.call("DBSIZE") == 0
    assert data(target, (0,)) == data(source, (0,))


@pytest.mark.parametrize("version", ["redis-8.0", "valkey-9.1"])
def test_the_file_of_a_cluster_node(version: Kind) -> None:
    with make_server(version, cluster=True) as source, OurNode() as ours:
        source.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
        eventually(lambda: source.cluster_info()["cluster_state"] == "ok")
        run(source, [*expiring_fields(), ("SAVE",)])
        start_with_files(ours, source)
        assert data(ours, (0,)) == data(source, (0,))


@pytest.mark.real_redis
def test_the_way_back_to_redis_7_is_open_while_no_field_expires() -> None:
    with OurNode(compatible_with="valkey-9.1", **OPTIONS) as ours, RealRedis() as old:
        ours.call("HSETEX", "h", "EX", 9000, "FIELDS", 2, "a", 1, "b", 2)
        with pytest.raises(ReplyError, match="payload version"):
            ours.call("MIGRATE", "127.0.0.1", old.port, "h", 0, 60_000)
        assert ours.call("HPERSIST", "h", "FIELDS", 2, "a", "b") == [1, 1]
        follow(old, ours)
        run(ours, [("HSETEX", "h", "KEEPTTL", "FIELDS", 1, "a", 3), ("HGETDEL", "h", "FIELDS", 1, "b")])
        in_sync(ours, old)
        assert old.call("HGETALL", "h") == [b"a", b"3"]


def test_a_restored_vector_set_reaches_a_redis_replica() -> None:
    with OurNode(**OPTIONS) as ours, make_server("redis-8.0") as replica:
        replica.call("VADD", "v", "VALUES", 2, 1, 2, "point")
        payload = replica.call("DUMP", "v")
        follow(replica, ours)
        ours.call("RESTORE", "restored", 0, payload)
        in_sync(ours, replica)
        assert replica.call("VCARD", "restored") == 1
        with pytest.raises(ReplyError, match="lacks the type ReJSON-RL"):
            ours.call("JSON.SET", "document", "$", "1")
        ours.call("VADD", "added", "VALUES", 2, 1, 2, "point")
        assert replica.call("CLIENT", "KILL", "TYPE", "master") == 1
        ours.call("VADD", "added", "VALUES", 2, 2, 1, "other")
        in_sync(ours, replica)
        assert replica.call("VCARD", "added") == 2
