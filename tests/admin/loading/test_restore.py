"""``restore`` and ``import`` with running nodes: checks, repeats, redirections, and writes in between."""

from __future__ import annotations

import hashlib
import json
import random
from collections.abc import Iterator
from pathlib import Path
from typing import Any, NamedTuple

import pytest

from cluster.admin.backups.manifest import File, Manifest, ShardFile, manifest_text
from cluster.admin.command_line import parse
from cluster.admin.connection import Credentials
from cluster.admin.console import ProgressBar
from cluster.admin.errors import AdminError, Refused
from cluster.admin.loading import importing, key_loader, key_router
from cluster.admin.loading.payloads import Entry
from cluster.admin.tls import TlsOptions
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.every_type import FAR_MS, LIBRARIES, functions, run
from tests.support.loading import Before, saved, tool
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually

DEFAULTS = ("maxmemory", 0, "maxmemory-policy", "noeviction", "proto-max-bulk-len", "512mb")


class Servers(NamedTuple):
    source: Server
    target: Server
    cluster: ClusterFixture


@pytest.fixture(scope="module")
def running() -> Iterator[Servers]:
    with OurNode(rdbcompression="no") as source, OurNode() as target, ClusterFixture(masters=2) as cluster:
        yield Servers(source, target, cluster.prevent_failovers())


@pytest.fixture
def servers(running: Servers) -> Servers:
    for server in (running.source, running.target, *running.cluster.nodes):
        run(server, [("CONFIG", "SET", *DEFAULTS), ("FLUSHALL",), ("FUNCTION", "FLUSH"), ("ACL", "DELUSER", "app")])
    return running


@pytest.fixture
def file(servers: Servers, tmp_path: Path) -> Path:
    run(servers.source, [("MSET", "a", 1, "b", 2), ("SET", "c", 3, "PXAT", FAR_MS), ("SADD", "d", *"uvwxyz")])
    servers.source.call("FUNCTION", "LOAD", LIBRARIES[0])
    return saved(servers.source, tmp_path / "one.rdb")


def strings(*servers: Server) -> dict[str, str]:
    found = [(key, server) for server in servers for key in server.call("KEYS", "[^d]*")]
    return {key.decode(): server.call("GET", key).decode() for key, server in found}


def file_with(server: Server, path: Path, **values: Any) -> File:
    run(server, [("FLUSHALL",), *(("SET", key, text) for key, text in values.items())])
    return described(saved(server, path))


def described(path: Path) -> File:
    return File(path.name, path.stat().st_size, hashlib.sha256(path.read_bytes()).hexdigest())


def interrupt() -> None:
    raise KeyboardInterrupt


# restore


@pytest.mark.slow
def test_an_interrupted_restore_can_be_repeated(servers: Servers, file: Path) -> None:
    target = servers.target
    with pytest.raises(KeyboardInterrupt):
        tool("restore", target.address, file, before=Before(b"RESTORE", b"REPLACE", interrupt, count=3))
    target.call("SADD", "d", *"zyxwvu")  # The same value in another order.
    assert "of these keys already" in tool("restore", target.address, file)
    assert target.call("DEBUG", "DIGEST") == servers.source.call("DEBUG", "DIGEST")
    assert target.call("PEXPIRETIME", "c") == FAR_MS


def replace_by_rename(path: Path) -> None:
    path.with_suffix(".new").write_bytes(b"other")
    path.with_suffix(".new").rename(path)


def overwrite(path: Path) -> None:
    path.write_bytes(b"other")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("harm", "count"), [(Path.unlink, 1), (replace_by_rename, 1), (Path.unlink, 2), (overwrite, 2)]
)
def test_a_restore_outlives_its_files(servers: Servers, file: Path, harm: Any, count: int) -> None:
    servers.target.call("SET", "a", "bad")
    before = Before("FLUSHALL", "SYNC", lambda: harm(file), count)  # The first FLUSHALL is a trial of the checks.
    tool("restore", servers.target.address, file, "--replace", before=before)
    assert servers.target.call("DEBUG", "DIGEST") == servers.source.call("DEBUG", "DIGEST")


@pytest.mark.ci
def test_no_key_is_deleted_for_a_file_that_was_overwritten_after_its_check(servers: Servers, file: Path) -> None:
    target = servers.target
    target.call("SET", "a", "bad")
    with pytest.raises(Refused, match="has changed since"):
        tool("restore", target.address, file, "--replace", before=Before("MULTI", "MULTI", lambda: overwrite(file)))
    assert strings(target) == {"a": "bad"}


@pytest.mark.slow
def test_a_restore_needs_no_room_for_copies(servers: Servers, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("TMPDIR", str(file.with_name("absent")))
    servers.target.call("SET", "a", "bad")
    output = tool("restore", servers.target.address, file, "--replace", before=Before("FLUSHALL", "SYNC", file.unlink))
    assert "The files could not be copied" in output and strings(servers.target)["a"] == "1"


@pytest.mark.slow
def test_an_interrupted_restore_removes_its_bar(servers: Servers, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    ended: list[str] = []
    monkeypatch.setattr(ProgressBar, "__exit__", lambda bar, *_: ended.append(bar.label))
    with pytest.raises(KeyboardInterrupt) as _kept:  # The CLI also has the traceback while it prints its message.
        tool("restore", servers.target.address, file, before=Before(b"RESTORE", b"REPLACE", interrupt))
    assert "Restoring (KB)" in ended


@pytest.mark.parametrize(
    ("command", "cause"),
    [
        (("SET", "other", 1), "not in the backup: 1"),
        (("SET", "other", 1, "EX", 900), "not in the backup: 1"),
        (("SET", "a", "newer"), "'a' differs"),
        (("SET", "c", 3), "'c' differs"),
        (("FUNCTION", "LOAD", LIBRARIES[0] + " "), "different code in the function library 'first'"),
    ],
)
@pytest.mark.ci
def test_only_replace_overwrites(servers: Servers, file: Path, command: tuple[Any, ...], cause: str) -> None:
    target = servers.target
    run(target, [("SET", "b", 2), ("FUNCTION", "LOAD", LIBRARIES[1]), command])
    digest = target.call("DEBUG", "DIGEST")
    with pytest.raises(Refused, match=cause):
        tool("restore", target.address, file)
    tool("restore", target.address, file, "--replace", "--check")
    assert target.call("DEBUG", "DIGEST") == digest
    tool("restore", target.address, file, "--replace")
    assert target.call("DEBUG", "DIGEST") == servers.source.call("DEBUG", "DIGEST")
    assert sorted(row[-1] for row in target.call("FUNCTION", "LIST", "WITHCODE")) == sorted(
        library.encode() for library in LIBRARIES[:2]
    )


@pytest.mark.ci
def test_all_checks_come_before_the_first_write(servers: Servers, file: Path, tmp_path: Path) -> None:
    source, master = servers.source, servers.cluster.nodes[0]
    master.call("SET", "b", "old")
    content = file.read_bytes()
    (tmp_path / "cut.rdb").write_bytes(content[:-12])
    (tmp_path / "flipped.rdb").write_bytes(content.replace(b"first", b"fixst"))
    run(source, [("FLUSHALL",), ("SELECT", 3), ("SET", "a", 1)])
    saved(source, tmp_path / "database.rdb")
    file_with(source, tmp_path / "large.rdb", b=bytes(6_000_000))
    used = int(master.info("memory")["used_memory"])
    master.call("CONFIG", "SET", "maxmemory", used + 1_000_000, "maxmemory-policy", "allkeys-lru")
    causes = {"cut": "EOF", "flipped": "CRC", "absent": "No such", "database": "database 3", "large": "would evict"}
    for name, cause in causes.items():
        with pytest.raises(Refused, match=cause):
            tool("restore", master.address, *[file] * (name != "large"), tmp_path / f"{name}.rdb", "--replace")
    with pytest.raises(Refused, match="different values for 1 keys"):
        tool("restore", master.address, file, tmp_path / "large.rdb", "--replace")
    master.call("CONFIG", "SET", "maxmemory", 0, "proto-max-bulk-len", "1mb")
    with pytest.raises(Refused, match="'b' is a string larger than proto-max-bulk-len"):
        tool("restore", master.address, tmp_path / "large.rdb", "--replace")
    assert strings(*servers.cluster.nodes) == {"b": "old"}


@pytest.mark.ci
def test_replace_changes_nothing_if_a_master_would_refuse_it(servers: Servers, file: Path) -> None:
    first, second = servers.cluster.nodes
    first.call("SET", "b", "old")
    for rule in ("restore", "flushall"):
        second.call("ACL", "SETUSER", "default", f"-{rule}")
        try:
            for words in ((), ("--check",)):
                with pytest.raises(Refused, match=f"{second.address} refuses {rule.upper()}"):
                    tool("restore", first.address, file, "--replace", *words)
        finally:
            second.call("ACL", "SETUSER", "default", "+@all")
    tool("restore", first.address, file, "--replace", "--check")
    assert (strings(first, second), first.call("FUNCTION", "LIST")) == ({"b": "old"}, [])


@pytest.mark.slow
def test_replace_works_on_a_target_above_its_maxmemory(servers: Servers, file: Path) -> None:
    target = servers.target
    used = int(target.info("memory")["used_memory"])
    run(target, [("SETRANGE", "old", 8_000_000, "x"), ("CONFIG", "SET", "maxmemory", used + 4_000_000)])
    tool("restore", target.address, file, "--replace")
    assert functions(target) == functions(servers.source)


@pytest.mark.ci
def test_an_empty_file_and_the_directory_of_a_server_are_refused(file: Path) -> None:
    increment = file.with_name("appendonly.aof.1.incr.aof")
    increment.touch()
    for path, cause in ((file.parent, "is not a backup"), (increment, "is empty")):
        with pytest.raises(Refused, match=cause):
            tool("restore", "--check", path)


@pytest.mark.slow
def test_expired_keys_that_the_target_still_counts_allow_a_repeat(servers: Servers, tmp_path: Path) -> None:
    source, target, _ = servers
    source.call("SET", "a", 1, "PXAT", FAR_MS)
    file = saved(source, tmp_path / "expired.rdb")
    content = file.read_bytes().replace(FAR_MS.to_bytes(8, "little"), (1).to_bytes(8, "little"))
    file.write_bytes(content[:-8] + bytes(8))  # Without a checksum.
    run(target, [("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("SET", "a", 1, "PX", 1)])
    try:
        eventually(lambda: target.call("KEYS", "*") == [])
        assert target.call("DBSIZE") == 1
        assert "Restored 0 keys" in tool("restore", target.address, file)
    finally:
        target.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)


@pytest.mark.slow
def test_the_manifest_decides_on_keys_and_existing_users_stay(servers: Servers, tmp_path: Path) -> None:
    source, target, open_slot = servers.source, servers.target, key_slot(b"b")
    owner = file_with(source, tmp_path / "0.rdb", b="seen", a="hidden")
    importer = file_with(source, tmp_path / "1.rdb", **{"b": "unseen", "{b}moved": "1", "a": "own", "c": "hidden"})
    (tmp_path / "users.acl").write_text("user default off -@all\nuser app on >word ~app:* +get (~b +set)\n")
    shards = (
        ShardFile(owner, ((0, 8191),), (open_slot,), (), {}, "", "", "", 0),
        ShardFile(importer, ((8192, 16383),), (), (open_slot,), {}, "", "", "", 0),
    )
    manifest = Manifest(1, 0, shards, None, described(tmp_path / "users.acl"))
    (tmp_path / "manifest.json").write_text(manifest_text(manifest))
    output = tool("restore", target.address, tmp_path)
    assert "Created users: app." in output
    assert "different rules or passwords in the backup: default." in output
    assert strings(target) == {"b": "seen", "{b}moved": "1", "a": "own"}
    assert target.call("ACL", "DRYRUN", "app", "SET", "b", 1) == b"OK"
    assert "Restored 3 keys" in tool("restore", target.address, tmp_path)
    (tmp_path / "users.acl").write_text("")
    with pytest.raises(Refused, match="the manifest says"):
        tool("restore", "--check", tmp_path)


@pytest.mark.slow
def test_a_backup_of_redis_cli_needs_the_file_of_each_master(servers: Servers, tmp_path: Path) -> None:
    nodes = [
        {"name": name, "host": "h", "port": port, "replicate": None, "slots": [slots]}
        for port, (name, slots) in enumerate({"one": [0, 8191], "two": [8192, 16383]}.items())
    ]
    (tmp_path / "nodes.json").write_text(json.dumps(nodes))
    file_with(servers.source, tmp_path / "redis-node-h-0-one.rdb", b="own")
    with pytest.raises(Refused, match="lacks the file of the master h:1"):
        tool("restore", servers.target.address, tmp_path)
    file_with(servers.source, tmp_path / "redis-node-h-1-two.rdb", b="stray", c="moved meanwhile")
    tool("restore", servers.target.address, tmp_path)
    assert strings(servers.target) == {"b": "own", "c": "moved meanwhile"}


@pytest.mark.ci
def test_a_value_above_the_limit_of_a_request_appears_only_when_it_is_complete(
    servers: Servers, tmp_path: Path
) -> None:
    source, target, rng = servers.source, servers.target, random.Random(1)
    run(source, [("RPUSH", "list", *(rng.randbytes(9000) for _ in range(130))), ("PEXPIREAT", "list", FAR_MS)])
    source.call("SET", "text", rng.randbytes(1 << 20))
    file = saved(source, tmp_path / "large.rdb")
    target.call("CONFIG", "SET", "proto-max-bulk-len", "1mb")
    part = key_loader._temporary(Entry(0, b"list", b"", 0, None, 0)).key

    def look_and_interrupt() -> None:
        assert (target.call("EXISTS", "list"), target.call("LLEN", part)) == (0, 64)
        interrupt()

    with pytest.raises(KeyboardInterrupt):
        tool("restore", target.address, file, before=Before(b"RPUSH", part, look_and_interrupt, count=2))
    assert target.call("EXISTS", "list", part) == 0
    with pytest.raises(Refused, match="evicted or deleted"):
        tool("restore", target.address, file, before=Before(b"RPUSH", part, lambda: target.call("DEL", part), count=2))
    run(target, [("RPUSH", part, "left by a killed run"), ("PEXPIREAT", part, FAR_MS)])
    tool("restore", target.address, file)
    assert target.call("DEBUG", "DIGEST") == source.call("DEBUG", "DIGEST")
    assert (target.call("PEXPIRETIME", "list"), target.call("PEXPIRETIME", "text")) == (FAR_MS, -1)


@pytest.mark.slow
def test_restore_follows_ask_and_moved(servers: Servers, file: Path) -> None:
    cluster, slot = servers.cluster, key_slot(b"b")
    first, second = cluster.nodes

    def open_slot() -> None:
        second.call("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(first))
        first.call("CLUSTER", "SETSLOT", slot, "MIGRATING", cluster.node_id(second))

    def give(owner: Server, other: Server) -> None:
        for node in (owner, other):
            node.call("CLUSTER", "SETSLOT", slot, "NODE", cluster.node_id(owner))

    tool("restore", first.address, file, before=Before(b"RESTORE", b"REPLACE", open_slot))
    give(second, first)
    assert second.call("GET", "b") == b"2"

    def give_back() -> None:
        first.call("CLUSTER", "SETSLOT", slot, "IMPORTING", cluster.node_id(second))
        give(first, second)

    cluster.wait_agreement()
    second.call("DEL", "b")
    tool("restore", first.address, file, before=Before(b"DUMP", b"b", give_back))
    assert first.call("GET", "b") == b"2"
    cluster.wait_agreement()


@pytest.mark.ci
def test_a_restore_fails_if_the_target_evicts(servers: Servers, file: Path) -> None:
    target = servers.target

    def evict() -> None:
        target.call("CONFIG", "SET", "maxmemory-policy", "allkeys-random", "maxmemory", 1)
        eventually(lambda: target.call("DBSIZE") == 0)

    output = tool("restore", target.address, file, before=Before("INFO", "replication", evict), leaves_out=True)
    assert "has evicted 4 keys to stay below maxmemory. It lacks 4 keys of the backup." in output


@pytest.mark.slow
def test_a_target_that_stays_away_is_named(servers: Servers, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(key_router, "RETRY_TIMEOUT_MS", 0)
    with OurNode() as target, pytest.raises(Refused, match=f"Could not connect to Redis at {target.address}"):
        tool("restore", target.address, file, before=Before(b"RESTORE", b"REPLACE", target.kill9))


@pytest.mark.ci
@pytest.mark.parametrize("command", ["restore", "import"])
def test_keys_that_a_master_loses_with_the_connection_are_sent_again(
    servers: Servers, file: Path, command: str, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("cluster.admin.connection.IDLE_MS", 10**9)  # A slow machine would make the connection idle.
    source, target = servers.source, servers.target
    source.call("SET", "last", 1)
    digest = source.call("DEBUG", "DIGEST")
    words = [saved(source, file)] if command == "restore" else ["--from", source.address]
    lose = Before(
        "INFO", "replication", lambda: run(target, [("DEL", *"abcd", "last"), ("CLIENT", "KILL", "TYPE", "normal")])
    )
    tool(command, target.address, *words, before=lose)
    assert target.call("DEBUG", "DIGEST") == digest


# import


@pytest.mark.ci
def test_import_copies_to_a_cluster_and_from_it(servers: Servers, file: Path) -> None:
    source, target, cluster = servers
    digest = source.call("DEBUG", "DIGEST")
    output = tool("import", cluster.nodes[0].address, "--cluster-from", source.address)
    assert "*** Importing 4 keys from DB 0" in output
    assert source.call("DEBUG", "DIGEST") == digest
    tool("import", target.address, "--from", cluster.nodes[1].address, "--copy")
    assert (target.call("DEBUG", "DIGEST"), target.call("PEXPIRETIME", "c")) == (digest, FAR_MS)
    assert functions(target) == functions(source)
    assert strings(*cluster.nodes) == strings(target)


@pytest.mark.slow
def test_import_warns_once_of_a_newer_version(servers: Servers, file: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    source, target, _ = servers
    monkeypatch.setattr("cluster.admin.loading.payloads.version_of", lambda _payload: 82)
    assert tool("import", target.address, "--from", source.address, "--copy").count("RDB version 82 of Valkey") == 1
    assert target.call("DEBUG", "DIGEST") == source.call("DEBUG", "DIGEST")


@pytest.mark.slow
def test_a_key_that_scan_repeats_is_no_conflict(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    source, target, _ = servers
    monkeypatch.setattr(importing, "scan", lambda *_: iter([[b"a", b"a"], [b"a", b"b"]]))
    source.call("MSET", "a", "first", "b", "other")
    write = Before(b"RESTORE", b"a", lambda: source.call("SET", "a", "later"))
    output = tool("import", target.address, "--from", source.address, before=write)
    assert strings(target) == {"a": "first", "b": "other"}
    assert "Imported 2 keys" in output


@pytest.mark.slow
def test_import_from_a_server_that_tells_only_the_time_left(servers: Servers, monkeypatch: pytest.MonkeyPatch) -> None:
    source, target, _ = servers
    monkeypatch.setattr(importing, "release", lambda _info: (6, 2))
    source.call("SET", "a", 1, "PXAT", FAR_MS)
    tool("import", target.address, "--from", source.address)
    assert target.call("PEXPIRETIME", "a") == pytest.approx(FAR_MS, abs=60_000)


@pytest.mark.ci
def test_import_overwrites_only_with_replace(servers: Servers) -> None:
    source, target, _ = servers
    source.call("MSET", "a", "new", "b", "same")
    target.call("MSET", "a", "old", "b", "same")
    with pytest.raises(Refused, match="'a': BUSYKEY"):
        tool("import", target.address, "--from", source.address)
    assert strings(target) == {"a": "old", "b": "same"}
    tool("import", target.address, "--from", source.address, "--replace")
    assert strings(source) == strings(target) == {"a": "new", "b": "same"}
    with pytest.raises(Refused, match="belongs to the source and to the target"):
        tool("import", target.address, "--from", f"localhost:{target.port}", "--replace")


def test_a_source_with_tls_gets_the_certificates_although_the_target_has_no_tls() -> None:
    _, arguments = parse(["import", "127.0.0.1:1", "--from", "rediss://127.0.0.1:2", "--cacert", "ca.pem"])
    assert importing.parse_options(arguments, Credentials()).credentials.tls == TlsOptions(cacert="ca.pem")


@pytest.mark.ci
def test_import_logs_in_and_keeps_keys_that_the_target_would_evict(servers: Servers) -> None:
    source, target, _ = servers
    run(source, [("SELECT", 2), ("SET", "a", bytes(3_000_000))])
    source.call("ACL", "SETUSER", "app", "on", ">word", "~*", "+@all")
    with pytest.raises(AdminError, match="WRONGPASS"):
        tool("import", target.address, "--from", source.address, "--from-user", "app", "--from-pass", "wrong")
    url, used = f"redis://app:word@{source.address}/2", int(target.info("memory")["used_memory"])
    target.call("CONFIG", "SET", "maxmemory", used + 500_000, "maxmemory-policy", "allkeys-lru")
    with pytest.raises(Refused, match="would evict"):
        tool("import", target.address, "--from", url)
    target.call("CONFIG", "SET", "maxmemory", 0)
    tool("import", target.address, "--from", url)
    assert target.call("STRLEN", "a") == 3_000_000
