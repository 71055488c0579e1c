"""The checks of ``restore`` and ``import``, restores of a part, and the parts that the commands name as left out."""

from __future__ import annotations

import io
import json
import os
import random
import shutil
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.admin.errors import Aborted, Refused
from cluster.admin.loading import key_router, restore_capacity
from cluster.admin.loading.payloads import Shape, entry_of, shape_of
from cluster.admin.loading.restore_capacity import SampledShapes, costs_of, memory_of
from cluster.admin.loading.restore_coverage import unlikely_gaps
from cluster.store.persistence.crc64 import crc64
from cluster.store.persistence.rdb_entries import Entry, EntryParser
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.every_type import LIBRARIES, Command, run
from tests.support.loading import Before, saved, tool
from tests.support.servers import OurNode, Server
from tests.support.waiting import eventually

pytestmark = pytest.mark.slow

KEYS = [f"k{number}" for number in range(200)]
EMPTY: list[Command] = [
    ("CONFIG", "SET", "maxmemory", 0, "maxmemory-policy", "noeviction", "timeout", 0),
    ("FLUSHALL",),
    ("FUNCTION", "FLUSH"),
]


@pytest.fixture(scope="module")
def two() -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=2) as cluster:
        yield cluster.prevent_failovers()


@pytest.fixture(scope="module")
def three() -> Iterator[list[Server]]:
    with OurNode() as source, OurNode(repl_diskless_sync_delay=0) as master, OurNode() as replica:
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: "state=online" in str(master.info("replication")))
        yield [source, master, replica]


@pytest.fixture
def singles(three: list[Server]) -> list[Server]:
    """A source, and a target with its replica."""
    for server in three:
        run(server, [*(EMPTY[:1] if server is three[2] else EMPTY), ("ACL", "DELUSER", "app")])
    return three


@pytest.fixture
def backup(two: ClusterFixture, tmp_path: Path) -> Path:
    """A backup in which all keys are ``old``. They are ``new`` in the cluster, which has the keys a and b besides."""
    for node in two.nodes:
        run(node, [*EMPTY, ("ACL", "SETUSER", "app", "on", ">word")])
    write(two, KEYS, "old")
    tool("backup", two.nodes[0].address, tmp_path / "backup", "--pause", 20_000)
    write(two, [*KEYS, "a", "b"], "new")
    return tmp_path / "backup"


def is_low(key: str) -> bool:
    return key_slot(key.encode()) < 8192


def write(cluster: ClusterFixture, keys: list[str], text: str) -> None:
    for node, low in zip(cluster.nodes, (True, False), strict=True):
        run(node, [("SET", key, text) for key in keys if is_low(key) == low])


def texts(cluster: ClusterFixture) -> dict[str, str]:
    found = {}
    for node in cluster.nodes:
        with node.raw() as link:
            found |= {key.decode(): link.call("GET", key).decode() for key in link.call("KEYS", "*")}
    return found


@pytest.mark.ci
def test_one_shard_replaces_only_its_own_slots(two: ClusterFixture, backup: Path, tmp_path: Path) -> None:
    address, before = two.nodes[0].address, texts(two)
    bare = shutil.copy(backup / "shard-1.rdb", tmp_path)
    with pytest.raises(Refused) as refusal:
        tool("restore", address, bare)
    assert "--replace" not in refusal.value.hint
    for file, words in ((backup / "shard-1.rdb", ()), (backup / "shard-1.rdb", ("--slots", "0-16383")), (bare, ())):
        with pytest.raises(Refused, match="cover the slots"):
            tool("restore", address, file, "--replace", *words)
    with pytest.raises(Refused, match="has none of the keys of the slots"):
        tool("restore", address, bare, "--replace", "--slots", "8192-16383")
    assert texts(two) == before
    tool("restore", address, bare, "--replace", "--slots", "0-8191")
    assert texts(two) == {key: "old" if is_low(key) else "new" for key in [*KEYS, "a"]}


def test_a_gap_in_the_slots_tells_a_shard_from_a_whole_data_set() -> None:
    for pattern in (b"%d", b"k%d", b"user:%06d", b"%d:name"):
        for count in (10, 100, 1000):
            slots = {key_slot(pattern % number) for number in range(count)}
            assert not unlikely_gaps(slots), (pattern, count)
        assert unlikely_gaps({slot for slot in slots if slot < 10923}) >= set(range(10923, 16384))


def test_many_keys_show_the_gap_of_a_small_shard() -> None:
    slots = {key_slot(b"user:%06d" % number) for number in range(20_000)}
    assert not unlikely_gaps(slots)
    assert unlikely_gaps(slots - set(range(5000, 5100))) >= set(range(5000, 5100))


def test_one_end_of_an_open_slot_does_not_cover_it(two: ClusterFixture, backup: Path) -> None:
    manifest, slot = json.loads((backup / "manifest.json").read_text()), key_slot(b"b")
    manifest["shards"][0]["migrating"] = manifest["shards"][1]["importing"] = [slot]
    (backup / "manifest.json").write_text(json.dumps(manifest))
    words = ("--replace", "--slots", "0-8191", "--check")
    with pytest.raises(Refused, match=rf"do not cover the slots \[{slot}\]"):
        tool("restore", two.nodes[0].address, backup / "shard-1.rdb", *words)
    tool("restore", two.nodes[0].address, backup, *words)


@pytest.mark.ci
@pytest.mark.parametrize("words", [(), ("--slots", "0-16383")], ids=["guessed", "stated"])
def test_a_skipped_bare_file_costs_no_key(two: ClusterFixture, backup: Path, words: tuple[str, ...]) -> None:
    (backup / "manifest.json").unlink()
    os.truncate(backup / "shard-2.rdb", 300)
    tool("restore", two.nodes[0].address, *sorted(backup.glob("*.rdb")), "--replace", "--skip-unreadable", *words)
    assert texts(two) == {key: "old" if is_low(key) else "new" for key in KEYS} | {"a": "new", "b": "new"}


@pytest.mark.ci
def test_match_and_missing_leave_other_keys_alone(two: ClusterFixture, backup: Path) -> None:
    address, expected = two.nodes[0].address, texts(two)
    for node in two.nodes:
        run(node, [("DEL", key) for key in ("k1", "k2", "k3") if is_low(key) == (node is two.nodes[0])])
    assert "Restored 1 keys" in tool("restore", address, backup, "--match", "k1")
    assert "k2" not in texts(two)
    for pattern, cause in (("k?", "differs from the backup"), ("absent", "has none of")):
        with pytest.raises(Refused, match=cause):
            tool("restore", address, backup, "--match", pattern)
    assert "Restored 2 keys" in tool("restore", address, backup, "--missing")
    tool("restore", address, backup, "--match", "k4", "--match", "b", "--replace")
    del expected["b"]
    assert texts(two) == expected | dict.fromkeys(("k1", "k2", "k3", "k4"), "old")


def test_a_terminal_gets_the_plan_and_a_question(two: ClusterFixture, backup: Path) -> None:
    address, out = two.nodes[0].address, io.StringIO()
    with pytest.raises(Aborted):
        tool("restore", address, backup, "--replace", typed="no\n", out=out)
    assert f" UTC, from {address}" in out.getvalue()
    assert "To delete: all keys. The target has 202." in out.getvalue()
    assert set(texts(two).values()) == {"new"}
    for words, typed in (((), "yes\n"), (("--yes",), "")):
        tool("restore", address, backup, "--replace", *words, typed=typed)
    assert texts(two) == dict.fromkeys(KEYS, "old")


@pytest.mark.ci
def test_the_slots_of_a_skipped_file_keep_their_keys(two: ClusterFixture, backup: Path) -> None:
    address = two.nodes[0].address
    (backup / "shard-2.rdb").write_bytes(b"damaged")
    with pytest.raises(Refused, match=r"shard-2\.rdb has 7 bytes"):
        tool("restore", address, backup, "--replace")
    tool("restore", address, backup, "--replace", "--slots", "0-8191", "--check")
    assert f"Skipping the file {backup}/shard-2.rdb" in tool(
        "restore", address, backup, "--replace", "--skip-unreadable"
    )
    assert texts(two) == {key: "old" if is_low(key) else "new" for key in [*KEYS, "a"]}


@pytest.mark.ci
def test_a_skipped_key_keeps_its_value(singles: list[Server], tmp_path: Path) -> None:
    source, target, _ = singles
    run(source, [("SET", "a", "old"), ("SET", "text", random.Random(1).randbytes(1_100_000))])
    run(target, [("MSET", "a", "new", "text", "new"), ("CONFIG", "SET", "proto-max-bulk-len", "1mb")])
    try:
        file = saved(source, tmp_path / "large.rdb")
        assert "Skipping the key text" in tool("restore", target.address, file, "--replace", "--skip-unreadable")
    finally:
        target.call("CONFIG", "SET", "proto-max-bulk-len", "512mb")
    assert target.call("MGET", "a", "text") == [b"old", b"new"]


@pytest.mark.ci
def test_a_damaged_value_under_a_right_checksum_deletes_nothing(singles: list[Server], tmp_path: Path) -> None:
    server, file = singles[0], tmp_path / "damaged.rdb"
    content = b"REDIS0010\xfe\x00\x10\x04hash\x0bno listpack\xff"
    file.write_bytes(content + crc64(content).to_bytes(8, "little"))
    server.call("SET", "live", 1)
    with pytest.raises(Refused, match="cannot hold some values"):
        tool("restore", server.address, file, "--replace")
    assert server.call("KEYS", "*") == [b"live"]


def test_a_deleted_user_returns_only_on_request(two: ClusterFixture, backup: Path) -> None:
    address = two.nodes[0].address
    for node in two.nodes:
        node.call("ACL", "DELUSER", "app")
    assert "Left out: user app" in tool("restore", address, backup, "--replace", leaves_out=True)
    tool("restore", address, backup, "--replace", "--no-users")
    assert [node.call("ACL", "USERS") for node in two.nodes] == [[b"default"]] * 2
    assert "Users to create: app." in tool("restore", address, backup, "--users")
    assert [node.call("ACL", "USERS") for node in two.nodes] == [[b"app", b"default"]] * 2


def test_a_replica_gets_the_users_and_saves_them(singles: list[Server], backup: Path, tmp_path: Path) -> None:
    master, users = singles[1], tmp_path / "saved.acl"
    users.touch()
    with OurNode(aclfile=str(users)) as replica:
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: str(master.info("replication")).count("state=online") == 2)
        tool("restore", master.address, backup)
    assert "user app on" in users.read_text()


def test_a_user_that_only_a_replica_lacks_is_not_deleted(singles: list[Server], backup: Path) -> None:
    _, master, replica = singles
    run(master, [("SET", "live", 1), ("ACL", "SETUSER", "app")])
    tool("restore", master.address, backup, "--replace")
    assert b"app" in replica.call("ACL", "USERS")


def test_a_new_server_with_the_old_address_and_login_gets_the_users(singles: list[Server], tmp_path: Path) -> None:
    server = singles[0]
    run(server, [("ACL", "SETUSER", "app"), ("ACL", "SETUSER", "operator")])
    try:
        tool("backup", server.address, tmp_path / "backup", "--pause", 20_000)
        server.call("ACL", "DELUSER", "app")
        assert "Created users: app." in tool("restore", server.address, tmp_path / "backup")
    finally:
        server.call("ACL", "DELUSER", "operator")


def test_quotes_in_a_selector_are_restored_literally(singles: list[Server], tmp_path: Path) -> None:
    source, target, _ = singles
    source.call("ACL", "SETUSER", "app", """("~'*'" +get)""", """("~it's" +set)""", "(~b +get)")
    tool("backup", source.address, tmp_path / "backup", "--pause", 20_000)
    tool("restore", target.address, tmp_path / "backup")
    assert target.call("ACL", "GETUSER", "app") == source.call("ACL", "GETUSER", "app")


def test_a_replica_that_is_down_is_named(backup: Path) -> None:
    with ClusterFixture(masters=1, replicas=1, repl_diskless_sync_delay=0) as cluster:
        master, replica = cluster.prevent_failovers().nodes
        replica.kill9()
        assert f"Left out: node {replica.address}" in tool("restore", master.address, backup, leaves_out=True)
        assert master.call("DBSIZE") == len(KEYS)


def test_a_stream_must_fit_the_master_and_the_replica(singles: list[Server], tmp_path: Path) -> None:
    source, target, replica = singles
    run(source, [("XADD", "events", "*", "json", "x" * 2000)] * 1000)
    file = saved(source, tmp_path / "stream.rdb")
    assert file.stat().st_size < 200_000
    target.call("SET", "live", 1)
    for node in (replica, target):
        node.call("CONFIG", "SET", "maxmemory", int(node.info("memory")["used_memory"]) + 1_500_000)
        with pytest.raises(Refused, match=f"{node.address} has too little memory"):
            tool("restore", target.address, file, "--replace")
    assert target.call("KEYS", "*") == [b"live"]


def limit_memory(server: Server, room_bytes: int, policy: str) -> None:
    limit = int(server.info("memory")["used_memory"]) + room_bytes
    server.call("CONFIG", "SET", "maxmemory", limit, "maxmemory-policy", policy)


def test_a_full_cache_takes_one_key_and_its_own_backup(singles: list[Server], tmp_path: Path) -> None:
    cache, backup = singles[0], tmp_path / "backup"
    run(cache, [("SET", key, bytes(50_000), "EX", 9000 + number) for number, key in enumerate(KEYS)])
    tool("backup", cache.address, backup, "--pause", 20_000)
    cache.call("DEL", "k199")
    limit_memory(cache, 0, "volatile-ttl")
    assert "It has all restored keys." in tool("restore", cache.address, backup, "--match", "k199")
    assert cache.call("STRLEN", "k199") == 50_000
    assert "keys of the backup." in tool("restore", cache.address, backup, "--replace", leaves_out=True)
    assert 150 < cache.call("DBSIZE") < 200
    limit_memory(cache, -5_000_000, "volatile-ttl")
    with pytest.raises(Refused, match="has too little memory"):
        tool("restore", cache.address, backup, "--replace")


def test_a_part_frees_no_room_on_a_node_far_above_maxmemory(singles: list[Server], tmp_path: Path) -> None:
    server = singles[0]
    server.call("SET", "a", "old")
    file = saved(server, tmp_path / "one.rdb")
    run(server, [("SET", "a", bytes(10_000)), ("SETRANGE", "large", 3_000_000, "x")])
    limit_memory(server, -2_000_000, "noeviction")
    with pytest.raises(Refused, match="has too little memory"):
        tool("restore", server.address, file, "--match", "a", "--replace")
    assert server.call("STRLEN", "a") == 10_000


def test_the_estimate_is_near_the_memory_of_each_type(singles: list[Server]) -> None:
    node = singles[0]
    costs = costs_of(node.info())
    for count in (3, 100, 1100):
        words = [f"member:{number}" for number in range(count)]
        pairs = [word for number, name in enumerate(words) for word in (number, name)]
        commands: list[list[Command]] = [
            [("SET", "k", "x" * 10 * count)],
            [("XADD", "k", "*", "field", word) for word in words],
            *([(name, "k", *words)] for name in ("RPUSH", "SADD")),
            *([(name, "k", *pairs)] for name in ("HSET", "ZADD")),
        ]
        for creation in commands:
            run(node, [("DEL", "k"), *creation])
            payload = node.call("DUMP", "k")
            node.call("RESTORE", "k", 0, payload, "REPLACE")
            entry, used = entry_of(0, b"k", payload, None), node.call("MEMORY", "USAGE", "k", "SAMPLES", 0)
            assert 0.9 * used <= memory_of(entry, shape_of(entry), costs) <= 1.5 * used + 300, (creation[0][0], count)


def test_few_decodings_give_the_shapes_of_many_values(
    singles: list[Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    run(singles[0], [("HSET", f"user:{number}", "name", "x" * 20) for number in range(640)])
    run(singles[0], [("XADD", f"events:{number}", "1-1", "text", "x" * (2000 + number)) for number in range(64)])
    content = saved(singles[0], tmp_path / "many.rdb").read_bytes()
    entries = [entry for portion in EntryParser(len(content)).portions(io.BytesIO(content)) for entry in portion]
    decoded, shapes = [], SampledShapes()

    def counting(entry: Entry) -> Shape:
        decoded.append(entry)
        return shape_of(entry)

    monkeypatch.setattr(restore_capacity, "shape_of", counting)
    assert list(map(shapes.of, entries)) == list(map(shape_of, entries))
    assert len(decoded) < len(entries) // 5


def test_a_library_of_one_master_is_restored(two: ClusterFixture, singles: list[Server], tmp_path: Path) -> None:
    target = singles[1]
    for node, library in zip(two.nodes, LIBRARIES, strict=False):
        run(node, [*EMPTY, ("FUNCTION", "LOAD", library)])
    tool("backup", two.nodes[0].address, tmp_path / "backup", "--pause", 20_000)
    for words in (("restore", tmp_path / "backup", "--no-users"), ("import", "--from", two.nodes[0].address)):
        target.call("FUNCTION", "FLUSH")
        tool(words[0], target.address, *words[1:])
        assert len(target.call("FUNCTION", "LIST")) == 2
    target.call("FUNCTION", "LOAD", "REPLACE", LIBRARIES[0] + " ")
    out = io.StringIO()
    with pytest.raises(Refused):
        tool("import", target.address, "--from", two.nodes[0].address, out=out)
    assert "Left out: library first" in out.getvalue()


def test_import_names_the_databases_that_it_leaves_out(singles: list[Server]) -> None:
    source, target, _ = singles
    run(source, [("SET", "a", 1), ("SELECT", 2), ("SET", "b", 2)])
    out = io.StringIO()
    with pytest.raises(Refused):
        tool("import", target.address, "--from", source.address, "--copy", out=out)
    assert "Left out: database 2" in out.getvalue()
    tool("import", target.address, "--from", f"redis://{source.address}/0", "--copy")
    tool("import", target.address, "--from", source.address, "--copy", "--all-databases")
    assert target.call("DEBUG", "DIGEST") == source.call("DEBUG", "DIGEST")


def test_a_restore_outlasts_the_timeout_of_idle_connections(singles: list[Server], tmp_path: Path) -> None:
    source, target, replica = singles
    source.call("SET", "a", 1)
    target.call("CONFIG", "SET", "timeout", 1)

    def wait_until_closed() -> None:
        eventually(lambda: target.call("CLIENT", "LIST", "TYPE", "normal").count(b"\n") == 1)

    file = saved(source, tmp_path / "one.rdb")
    assert "again" not in tool("restore", target.address, file, before=Before("INFO", "replication", wait_until_closed))
    assert replica.call("GET", "a") == b"1"


def test_import_refuses_a_source_whose_cluster_is_down(singles: list[Server]) -> None:
    with ClusterFixture(masters=1) as cluster:
        (source,) = cluster.nodes

        def stop_serving() -> None:
            source.call("CLUSTER", "DELSLOTS", 0)
            eventually(lambda: source.cluster_info()["cluster_state"] == "fail")

        words = ("import", singles[1].address, "--from", source.address, "--copy")
        with pytest.raises(Refused, match="its cluster is down"):
            tool(*words, before=Before("CLUSTER", "INFO", stop_serving))


def test_import_names_a_source_that_has_restarted(singles: list[Server]) -> None:
    with OurNode(save="") as source:
        source.call("SET", "a", 1)

        def crash() -> None:
            source.kill9()
            source.start()

        with pytest.raises(Refused, match=f"{source.address} has restarted"):
            tool("import", singles[1].address, "--from", source.address, before=Before(b"DUMP", b"a", crash))


@pytest.mark.parametrize("command", ["restore", "import"])
def test_a_single_target_must_keep_its_process(singles: list[Server], tmp_path: Path, command: str) -> None:
    """Sentinels may have replaced a master that has restarted, although it takes writes."""
    source = singles[0]
    source.call("SET", "a", 1)
    origin = ("--from", source.address) if command == "import" else (saved(source, tmp_path / "dump.rdb"),)
    with OurNode(save="") as target:

        def crash() -> None:
            target.kill9()
            target.start()

        with pytest.raises(Refused, match=f"The target {target.address} has restarted"):
            tool(command, target.address, *origin, before=Before(b"RESTORE", b"a", crash))
        assert (source.call("GET", "a"), target.call("GET", "a")) == (b"1", None)

        cut = Before(b"RESTORE", b"a", lambda: target.call("CLIENT", "KILL", "TYPE", "normal"))
        tool(command, target.address, *origin, before=cut)
        assert target.call("GET", "a") == b"1"


def test_import_refuses_a_source_that_is_loading(singles: list[Server]) -> None:
    with OurNode() as source:
        run(source, [*(("SET", key, bytes(2000)) for key in KEYS), ("SAVE",)])
        run(source, [("CONFIG", "SET", "key-load-delay", 500_000, "loading-process-events-interval-bytes", 1024)])
        source.call("CONFIG", "SET", "rdbcompression", "no")
        with source.raw() as link:
            link.send("DEBUG", "RELOAD")
            eventually(lambda: str(source.info("persistence")["loading"]) == "1")
            with pytest.raises(Refused, match="is loading its data"):
                tool("import", singles[1].address, "--from", source.address, "--copy")
        source.kill9()


@pytest.mark.parametrize("command", ["restore", "import"])
def test_a_replica_that_does_not_confirm_is_named(
    singles: list[Server], tmp_path: Path, monkeypatch: pytest.MonkeyPatch, command: str
) -> None:
    source, target, replica = singles
    source.call("SET", "a", 1)
    words = ("--from", source.address) if command == "import" else (saved(source, tmp_path / "a.rdb"),)
    monkeypatch.setattr(key_router, "_WAIT_MS", 1)

    def stall() -> None:
        replica.pause()
        monkeypatch.setattr(key_router, "RETRY_TIMEOUT_MS", 0)

    try:
        with pytest.raises(Refused, match=f"has not acknowledged the written keys: {replica.address}"):
            tool(command, target.address, *words, before=Before(b"RESTORE", b"a", stall))
    finally:
        replica.resume()
    assert source.call("GET", "a") == b"1"
