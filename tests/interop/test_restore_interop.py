"""Data of every type goes from 3 shards to 5, to 1, to Redis 7.0 and to Valkey, and comes from Redis 8.8, unchanged."""

from __future__ import annotations

import contextlib
import io
from collections.abc import Iterator, Sequence
from contextlib import ExitStack
from pathlib import Path
from typing import Any

import pytest

from cluster.admin.errors import Refused
from tests.support.clusters import ClusterFixture
from tests.support.every_type import FAR_MS, Command, every_type, functions, run
from tests.support.loading import Before, saved, tool
from tests.support.servers import Kind, Server, make_server, redis_cli
from tests.support.waiting import eventually
from tests.support.wire import encode

pytestmark = [pytest.mark.real_redis, pytest.mark.newer_servers]

Facts = dict[Any, Any]
EXPIRING_FIELDS: list[Command] = [
    ("HSET", "fields:small", "a", 1, "b", 2),
    ("HSET", "fields:wide", "a", "x" * 100, "b", 2),
    *(("HPEXPIREAT", key, FAR_MS, "FIELDS", 1, "a") for key in ("fields:small", "fields:wide")),
]
_READS: dict[bytes, tuple[Command, Any]] = {
    b"string": (("GET",), bytes),
    b"list": (("LRANGE", 0, -1), list),
    b"set": (("SMEMBERS",), sorted),
    b"hash": (("HGETALL",), lambda flat: dict(zip(flat[::2], flat[1::2], strict=True))),
    b"zset": (("ZRANGE", 0, -1, "WITHSCORES"), lambda flat: (flat[::2], list(map(float, flat[1::2])))),
    b"stream": (("XRANGE", "-", "+"), list),
}


def all_data() -> list[Command]:
    """Return the commands for every type in database 0, without the two largest values."""
    commands = every_type()
    return [each for each in commands[: commands.index(("SELECT", 9))] if each[1] not in ("string:big", "zset:big")]


def data(masters: Sequence[Server]) -> Facts:
    """Return facts that are equal for the same data, whatever the servers and their number."""
    facts: Facts = {"functions": functions(masters[0])}
    for master in masters:
        assert functions(master) == facts["functions"]
        with master.raw() as connection:
            call = connection.call
            for key in call("KEYS", "*"):
                connection.sendall(encode("TYPE", key) + encode("PEXPIRETIME", key))
                kind, expire_ms = connection.reply(), connection.reply()
                (name, *words), normal = _READS[kind]
                facts[key] = [kind, expire_ms, normal(call(name, key, *words))]
                if kind == b"stream":
                    info = call("XINFO", "STREAM", key)
                    facts[key] += [info[info.index(word) + 1] for word in (b"last-generated-id", b"entries-added")]
                    facts[key] += [(row[:8], call("XPENDING", key, row[1])) for row in call("XINFO", "GROUPS", key)]
                if key.startswith(b"fields:"):
                    facts[key] += call("HPEXPIRETIME", key, "FIELDS", 2, "a", "b")
    return facts


@pytest.fixture(scope="module")
def three() -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=3, repl_diskless_sync_delay=0) as cluster:
        yield cluster.prevent_failovers()


@pytest.fixture(scope="module")
def singles() -> Iterator[dict[Kind, Server]]:
    kinds: tuple[Kind, ...] = ("ours", "real", "valkey-9.1", "redis-8.8")
    with ExitStack() as stack:
        yield {kind: stack.enter_context(make_server(kind)) for kind in kinds}


def fill(server: Server, commands: list[Command]) -> Facts:
    run(server, [("FLUSHALL",), ("FUNCTION", "FLUSH"), *commands])
    return data([server])


def empty(*servers: Server) -> None:
    for server in servers:
        run(server, [("FLUSHALL",), ("FUNCTION", "FLUSH")])


@pytest.mark.slow
def test_from_three_shards(three: ClusterFixture, singles: dict[Kind, Server], tmp_path: Path) -> None:
    expected, contact = fill(singles["real"], all_data()), three.nodes[0]
    empty(*three.nodes)
    tool("import", contact.address, "--from", singles["real"].address)
    assert data(three.nodes) == expected
    ours, theirs = tmp_path / "ours", tmp_path / "theirs"
    tool("backup", contact.address, ours, "--pause", 20_000)
    theirs.mkdir()
    assert redis_cli(contact.port, "--cluster", "backup", contact.address, str(theirs)).returncode == 0
    with ClusterFixture(masters=5) as five:
        tool("restore", five.prevent_failovers().nodes[0].address, ours)
        assert data(five.nodes) == expected
    for kind, directory in (("ours", theirs), ("real", ours), ("valkey-9.1", ours)):
        singles[kind].call("FUNCTION", "FLUSH")
        tool("restore", singles[kind].address, directory, "--replace")
        assert data([singles[kind]]) == expected, kind


@pytest.mark.parametrize(("origin", "other"), [("redis-8.8", "valkey-9.1"), ("valkey-9.1", "redis-8.8")])
def test_from_newer_servers(
    three: ClusterFixture, singles: dict[Kind, Server], tmp_path: Path, origin: Kind, other: Kind
) -> None:
    source, old = singles[origin], singles["real"]
    expected = fill(source, all_data() + EXPIRING_FIELDS)
    file = saved(source, tmp_path / "newer.rdb")
    for masters in (three.nodes, [singles[other]]):
        tool("restore", masters[0].address, file, "--replace")
        assert data(masters) == expected
    empty(old, *three.nodes)
    tool("import", three.nodes[0].address, "--from", source.address, "--copy")
    assert data(three.nodes) == expected

    with pytest.raises(Refused, match=r"'fields:\w+' is a hash with expiring fields \(such keys: 2\)"):
        tool("restore", old.address, file)
    assert old.call("DBSIZE") == 0
    with pytest.raises(Refused, match="Keys that were skipped: 2"):
        tool("import", old.address, "--from", source.address)
    assert data([source]) == expected and len(data([old])) == len(expected) - 2


def test_types_that_only_some_servers_hold(singles: dict[Kind, Server], tmp_path: Path) -> None:
    source, ours, valkey = singles["redis-8.8"], singles["ours"], singles["valkey-9.1"]
    fill(source, [])
    empty(ours, valkey)
    source.call("VADD", "vectors", "VALUES", 2, 1, 2, "element")
    file = saved(source, tmp_path / "vectors.rdb")
    with pytest.raises(Refused, match="'vectors' is a vector set"):
        tool("restore", valkey.address, file)
    tool("restore", ours.address, file)
    assert ours.call("VCARD", "vectors") == 1
    source.call("ARSET", "array", 0, "a")
    with pytest.raises(Refused, match="an array of Redis 8 in the key 'array'"):
        tool("restore", ours.address, saved(source, file), "--replace")
    with pytest.raises(Refused, match="skipped: 1"):
        tool("import", ours.address, "--from", source.address, "--copy")


@pytest.mark.parametrize("origin", ["redis-8.8", "ours"])
def test_other_servers_get_no_group_for_idempotent_producers(
    singles: dict[Kind, Server], tmp_path: Path, origin: Kind
) -> None:
    source, target = singles[origin], singles["real"]
    empty(source, target)
    source.call("XADD", "s", "IDMP", "producer", "message", "*", "field", 1)
    (entry, _), *_ = source.call("XRANGE", "s", "-", "+")
    run(source, [("XGROUP", "CREATE", "s", "g", 0), ("XREADGROUP", "GROUP", "g", "c", "STREAMS", "s", ">")])
    source.call("XNACK", "s", "g", "FAIL", "IDS", 1, entry)
    file = saved(source, tmp_path / "stream.rdb")
    for words in (("restore", target.address, file),) * 2 + (("import", target.address, "--from", source.address),):
        output = io.StringIO()
        with pytest.raises(Refused) if words[0] == "import" else contextlib.nullcontext():
            tool(*words, out=output, leaves_out=True)
        assert "Left out: key s: The stream arrives, but without the records" in output.getvalue()
        assert "with the consumer hashslot:released" in output.getvalue()
        assert [row[1] for row in target.call("XINFO", "GROUPS", "s")] == [b"g"]
        assert target.call("XPENDING", "s", "g")[0] == 1


def test_a_replica_of_the_target_is_no_source(singles: dict[Kind, Server]) -> None:
    master, replica = singles["real"], singles["valkey-9.1"]
    master.call("CONFIG", "SET", "repl-diskless-sync-delay", 0)
    replica.call("REPLICAOF", "127.0.0.1", master.port)
    try:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        with pytest.raises(Refused, match="is a replica of the target"):
            tool("import", master.address, "--from", replica.address, "--copy", "--replace")
        with pytest.raises(Refused, match="is not a master"):
            tool("import", replica.address, "--from", master.address)
    finally:
        replica.call("REPLICAOF", "NO", "ONE")


def test_a_replica_must_hold_the_values_too(singles: dict[Kind, Server], tmp_path: Path) -> None:
    master, replica = singles["ours"], singles["real"]
    fill(master, EXPIRING_FIELDS)
    file = saved(master, tmp_path / "fields.rdb")
    fill(singles["redis-8.8"], [])
    singles["redis-8.8"].call("VADD", "vectors", "VALUES", 2, 1, 2, "element")
    vectors = saved(singles["redis-8.8"], tmp_path / "vectors.rdb")
    fill(master, [("CONFIG", "SET", "repl-diskless-sync-delay", 0), ("SET", "live", 1)])
    replica.call("REPLICAOF", "127.0.0.1", master.port)
    try:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        with pytest.raises(Refused, match="is a hash with expiring fields"):
            tool("restore", master.address, file, "--replace")
        with pytest.raises(Refused, match="'vectors' is a vector set"):
            tool("restore", master.address, vectors, "--replace")
        assert master.call("KEYS", "*") == [b"live"]
    finally:
        replica.call("REPLICAOF", "NO", "ONE")


def test_restore_follows_a_failover(singles: dict[Kind, Server], tmp_path: Path) -> None:
    expected = fill(singles["ours"], [("SET", f"key:{number}", number) for number in range(1500)])
    file = saved(singles["ours"], tmp_path / "strings.rdb")
    with ClusterFixture(masters=1, replicas=1, repl_diskless_sync_delay=0) as cluster:
        master, replica = cluster.nodes

        def fail_over() -> None:
            replica.call("CLUSTER", "FAILOVER", "TAKEOVER")
            replica.call("FLUSHALL")  # As if it had not received the first batch.
            master.kill9()

        output = tool("restore", master.address, file, before=Before(b"RESTORE", b"REPLACE", fail_over, count=1200))
        assert "Starting over" in output
        assert data([replica]) == expected
