"""``restore`` and ``import`` with chunks, which only the C extension makes, and with the snapshot of a source."""

from __future__ import annotations

import contextlib
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from cluster.admin.connection import info_fields
from cluster.admin.errors import Refused
from cluster.admin.loading import source_snapshot
from cluster.store.persistence import rdb_entries
from tests.store.persistence.kernel import compiled_kernel
from tests.support.clusters import ClusterFixture, key_slot
from tests.support.every_type import FAR_MS, run
from tests.support.loading import Before, saved, tool
from tests.support.replication import in_sync
from tests.support.servers import OurNode, Server
from tests.support.wire import ReplyError

pytestmark = pytest.mark.ci
KEYS = [b"key:%d" % number for number in range(300)]
VALUES = [("SET", "text"), ("HSET", "f", "v"), ("SADD", "a", "b"), ("ZADD", 1, "a"), ("XADD", "1-1", "f", "v")]


@pytest.fixture(scope="module")
def source() -> Iterator[Server]:
    with OurNode(repl_diskless_sync_delay=0) as server:
        writes = [(name, key, *words) for key, (name, *words) in zip(KEYS[1:], VALUES * len(KEYS), strict=False)]
        run(server, [("SET", KEYS[0], "x" * 50_000), *writes, *(("PEXPIREAT", key, FAR_MS) for key in KEYS[::3])])
        yield server


@pytest.fixture(scope="module")
def running() -> Iterator[ClusterFixture]:
    with ClusterFixture(masters=2, replicas=1) as cluster:
        yield cluster.prevent_failovers()


@pytest.fixture
def cluster(running: ClusterFixture, source: Server, monkeypatch: pytest.MonkeyPatch) -> ClusterFixture:
    monkeypatch.setattr(rdb_entries, "cut_entries", compiled_kernel().cut_entries)
    monkeypatch.setattr(source_snapshot, "KEYS_PER_S", 100)
    for server in running.nodes[:2]:
        run(server, [("FLUSHALL",), ("CONFIG", "RESETSTAT")])
    run(
        source, [("CONFIG", "RESETSTAT"), ("CONFIG", "SET", "repl-diskless-sync", "yes", "repl-diskless-sync-delay", 0)]
    )
    return running


def content(*servers: Server) -> dict[bytes, Any]:
    found: dict[bytes, Any] = {}
    for server in servers:
        with server.raw() as link:
            with contextlib.suppress(ReplyError):  # The source is no cluster node.
                link.call("READONLY")
            keys = link.call("KEYS", "*")
            digests = link.call_each(("DEBUG", "DIGEST-VALUE", key) for key in keys)
            expiries = link.call_each(("PEXPIRETIME", key) for key in keys)
            found.update(zip(keys, zip(digests, expiries, strict=True), strict=True))
    return found


def calls(server: Server, name: str) -> int:
    _, _, rest = server.call("INFO", "commandstats").partition(b"cmdstat_%b:calls=" % name.encode())
    return int(rest.partition(b",")[0] or 0)


def assert_arrived(source: Server, cluster: ClusterFixture) -> None:
    masters, replicas = cluster.nodes[:2], cluster.nodes[2:]
    for master, replica in zip(masters, replicas, strict=True):
        in_sync(master, replica)
    assert content(*masters) == content(*replicas) == content(source)


def test_restore_sends_chunks_and_replicas_get_each_key(
    source: Server, cluster: ClusterFixture, tmp_path: Path
) -> None:
    assert "Restored 300 keys" in tool("restore", cluster.nodes[0].address, saved(source, tmp_path / "file.rdb"))
    assert_arrived(source, cluster)
    assert calls(cluster.nodes[0], "restore") < 10


def test_restore_follows_a_slot_that_opens_after_the_chunks_were_made(
    source: Server, cluster: ClusterFixture, tmp_path: Path
) -> None:
    first, second = cluster.nodes[:2]
    key = [key for key in KEYS if key_slot(key) < 8000][-1]
    steps = ((second, "IMPORTING", first), (first, "MIGRATING", second))

    def open_slot() -> None:
        for node, state, peer in steps:
            node.call("CLUSTER", "SETSLOT", key_slot(key), state, cluster.node_id(peer))

    tool("restore", first.address, saved(source, tmp_path / "file.rdb"), before=Before(b"RESTORE", b"CHUNK", open_slot))
    assert second.call("CLUSTER", "GETKEYSINSLOT", key_slot(key), 9) == [key]
    assert first.call("DBSIZE") + second.call("DBSIZE") == len(KEYS)
    for node, _, _ in steps:
        run(node, [("FLUSHALL",), ("CLUSTER", "SETSLOT", key_slot(key), "STABLE")])


def test_import_reads_the_snapshot_of_a_large_source_and_can_be_repeated(
    source: Server, cluster: ClusterFixture
) -> None:
    for _ in range(2):
        assert "Imported 300 keys" in tool("import", cluster.nodes[0].address, "--from", source.address)
        assert_arrived(source, cluster)
    assert calls(source, "dump") == 0


def test_import_scans_a_source_whose_sentinels_would_list_it_as_a_replica(
    source: Server, cluster: ClusterFixture, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(source_snapshot, "hashslot_release", lambda info: ())
    with source.raw() as sentinel:
        sentinel.call("SUBSCRIBE", "__sentinel__:hello")
        assert "Imported 300 keys" in tool("import", cluster.nodes[0].address, "--from", source.address)
    assert calls(source, "psync") == 0


@pytest.mark.parametrize("acknowledges", [False, True])
def test_import_does_not_wait_for_a_reader_of_the_targets_stream(
    source: Server, cluster: ClusterFixture, acknowledges: bool
) -> None:
    master = cluster.nodes[0]
    state = master.info("replication")
    with master.raw() as reader:
        reader.send("PSYNC", state["master_replid"], int(state["master_repl_offset"]) + 1)
        assert reader.reply() == b"CONTINUE"
        if acknowledges:
            reader.send("REPLCONF", "ACK", 0)
        assert "Imported 300 keys" in tool("import", master.address, "--from", source.address)


def test_import_names_the_key_of_a_chunk_that_the_target_has_otherwise(source: Server, cluster: ClusterFixture) -> None:
    key = [key for key in KEYS if key_slot(key) < 8000][-1]
    cluster.nodes[0].call("SET", key, "own")
    with pytest.raises(Refused, match=f"different value for the key '{key.decode()}'"):
        tool("import", cluster.nodes[0].address, "--from", source.address)
    assert cluster.nodes[0].call("GET", key) == b"own"


@pytest.mark.parametrize("tells_time", [True, False])
def test_import_from_a_snapshot_deletes_no_key_that_has_expired_at_the_source(
    cluster: ClusterFixture, monkeypatch: pytest.MonkeyPatch, tells_time: bool
) -> None:
    if not tells_time:
        monkeypatch.setattr(source_snapshot, "info_fields", lambda text: info_fields(text.replace("server_time", "x")))
    key = next(key for key in KEYS if key_slot(key) < 8000)
    cluster.nodes[0].call("SET", key, "own")
    with OurNode() as source:
        run(source, [("DEBUG", "SET-ACTIVE-EXPIRE", 0), ("DEBUG", "POPULATE", 200, "other"), ("SET", key, 1, "PX", 1)])
        assert "Imported 200 keys" in tool("import", cluster.nodes[0].address, "--from", source.address, "--replace")
        assert calls(source, "dump") == 0
    assert cluster.nodes[0].call("GET", key) == b"own"


@pytest.mark.parametrize(
    "obstacle",
    [
        ("ACL", "SETUSER", "reader", "-psync"),
        ("CONFIG", "SET", "repl-diskless-sync", "no"),
        ("CONFIG", "SET", "repl-diskless-sync-delay", 5),
    ],
)
def test_import_scans_a_source_whose_snapshot_is_forbidden_or_costly(
    source: Server, cluster: ClusterFixture, obstacle: tuple[Any, ...]
) -> None:
    run(source, [("ACL", "SETUSER", "reader", "on", ">secret", "~*", "+@all"), obstacle])
    tool("import", cluster.nodes[0].address, "--from", f"redis://reader:secret@{source.address}")
    assert_arrived(source, cluster)
    assert calls(source, "dump") == len(KEYS)
