"""Tests of DEBUG without a real server for comparison: crashes, restarts, digests."""

from __future__ import annotations

import signal
from hashlib import sha1

import pytest

from cluster.node.process.shutdown import restart_arguments
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.keyspace.values import mix_value
from tests.support.servers import OurNode
from tests.support.sessions import ServerHarness
from tests.support.waiting import eventually
from tests.support.wire import ReplyError


def keyspace_with(*pairs: tuple[bytes, object]) -> Keyspace:
    keyspace = Keyspace(2)
    for key, value in pairs:
        keyspace.databases[0].put(key, value)
    return keyspace


def test_no_data_has_the_zero_digest() -> None:
    assert Keyspace(16).digest() == bytes(20)


def test_digests_do_not_depend_on_order_or_representation() -> None:
    one = keyspace_with((b"a", b"1"), (b"b", b"two"), (b"c", b"three"))
    other = keyspace_with((b"c", bytearray(b"three")), (b"b", b"two"), (b"a", 1))
    assert one.digest() == other.digest() != bytes(20)


def test_digests_depend_on_key_value_database_and_expiry() -> None:
    base = keyspace_with((b"a", b"1"))
    digests = {base.digest()}
    digests.add(keyspace_with((b"b", b"1")).digest())
    digests.add(keyspace_with((b"a", b"2")).digest())
    moved = Keyspace(2)
    moved.databases[1].put(b"a", b"1")
    digests.add(moved.digest())
    base.databases[0].set_expiry(b"a", 2**42)
    digests.add(base.digest())
    assert len(digests) == 5


def test_the_digest_of_a_value_by_hand() -> None:
    def mixed(digest: bytes, data: bytes) -> bytes:
        return sha1(bytes(a ^ b for a, b in zip(digest, sha1(data).digest(), strict=True))).digest()

    assert mix_value(EMPTY_DIGEST, b"x", expires=False) == mixed(mixed(bytes(20), bytes(4)), b"x")


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "number"),
    [
        (["SEGFAULT"], signal.SIGSEGV),
        (["PANIC"], signal.SIGABRT),
        (["ASSERT"], signal.SIGABRT),
        (["OOM"], signal.SIGABRT),
    ],
)
def test_crashes_are_real_and_in_the_log(node: OurNode, words: list[str], number: signal.Signals) -> None:
    with node.raw() as client:
        client.send("DEBUG", *words)
        assert client.recv_until_closed() == b""
    assert node.wait_exit() == -number
    assert "=== REDIS BUG REPORT START" in node.log_text()
    assert f"crashed by signal: {int(number)}" in node.log_text()


@pytest.mark.parametrize(("how", "keys"), [("RESTART", 1), ("CRASH-AND-RECOVER", 0)])
@pytest.mark.exec_nodes
@pytest.mark.slow
def test_a_restart_keeps_process_and_arguments(how: str, keys: int) -> None:
    with OurNode(save="3600 1000") as node:
        run_id, pid = node.info("server")["run_id"], node.info("server")["process_id"]
        with node.raw() as client:
            client.call("SET", "k", "v")
            client.call("CONFIG", "SET", "maxclients", 1234)
            client.send("DEBUG", how, 50)
            assert client.recv_until_closed() == b""
        eventually(lambda: node.info("server")["run_id"] != run_id)
        assert node.info("server")["process_id"] == pid
        eventually(lambda: node.info("persistence")["loading"] == "0")
        assert node.call("DBSIZE") == keys
        assert node.call("CONFIG", "GET", "maxclients")[1] == (b"1234" if keys else b"10000")


def test_a_restart_finds_a_config_file_with_a_relative_path(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("sys.orig_argv", ["python", "-m", "cluster.node", "redis.conf", "--port", "1"])
    monkeypatch.setattr("sys.argv", ["__main__.py", "redis.conf", "--port", "1"])
    assert restart_arguments("/etc/redis.conf") == ["-m", "cluster.node", "/etc/redis.conf", "--port", "1"]


@pytest.mark.slow
def test_a_restart_that_cannot_save_is_refused() -> None:
    with OurNode(save="3600 1000", enable_protected_configs="yes") as node:
        (node.directory / "dump.rdb").mkdir()
        with pytest.raises(ReplyError, match=r"^ERR failed to restart the server\. Check server logs\.$"):
            node.call("DEBUG", "RESTART")
        assert node.call("PING") == b"PONG"


@pytest.mark.slow
def test_populate_is_not_replicated(node: OurNode) -> None:
    with OurNode(replicaof=f"127.0.0.1 {node.port}") as replica:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        node.call("DEBUG", "POPULATE", 10, "made", 5)
        assert node.call("GET", "made:3") == b"value"
        assert node.call("DBSIZE") == 10
        node.call("SET", "marker", 1)
        eventually(lambda: replica.call("GET", "marker") == b"1")
        assert replica.call("DBSIZE") == 1


@pytest.mark.slow
def test_populate_leaves_what_is_there(node: OurNode) -> None:
    node.call("SET", "key:1", "mine")
    node.call("DEBUG", "POPULATE", 3)
    assert node.call("MGET", "key:0", "key:1", "key:2") == [b"value:0", b"mine", b"value:2"]
    node.call("DEBUG", "POPULATE", 1, "padded", 12)
    assert node.call("GET", "padded:0") == b"value:0\0\0\0\0\0"


@pytest.mark.slow
def test_active_expiry_can_be_stopped(node: OurNode) -> None:
    node.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
    node.call("SET", "k", "v", "PX", 1)
    # No client reads the expired key, so it counts until active expiry is on again.
    eventually(lambda: int(node.info("server")["server_time_usec"]) and node.call("DBSIZE") == 1)
    node.call("DEBUG", "SET-ACTIVE-EXPIRE", 1)
    eventually(lambda: node.call("DBSIZE") == 0)
    assert node.info("stats")["expired_keys"] == "1"


@pytest.mark.slow
def test_object_tells_where_a_value_is(node: OurNode) -> None:
    node.call("SET", "n", 20000)
    before = node.call("DEBUG", "OBJECT", "n").split()
    node.call("INCR", "n")
    after = node.call("DEBUG", "OBJECT", "n").split()
    assert before[1] == after[1]
    assert after[1].startswith(b"at:0x")
    assert after[2:4] == [b"refcount:1", b"encoding:int"]


@pytest.mark.slow
def test_replicate_reaches_replicas_alone(node: OurNode) -> None:
    with OurNode(replicaof=f"127.0.0.1 {node.port}") as replica:
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        node.call("DEBUG", "REPLICATE", "SET", "only there", "x")
        eventually(lambda: replica.call("GET", "only there") == b"x")
        assert node.call("EXISTS", "only there") == 0


@pytest.mark.slow
def test_a_reload_of_a_file_that_is_not_there_is_refused(node: OurNode) -> None:
    with pytest.raises(ReplyError, match=r"^ERR Error trying to load the RDB dump$"):
        node.call("DEBUG", "RELOAD", "NOSAVE")
    assert node.info("persistence")["loading"] == "0"


@pytest.mark.slow
def test_the_statistics_of_a_hash_table(node: OurNode) -> None:
    node.call("SADD", "set", *(f"m:{number}" for number in range(1000)))
    node.call("HSET", "hash", "f", "v" * 100)
    text = node.call("DEBUG", "HTSTATS-KEY", "set").decode()
    assert text.startswith("Hash table 0 stats (main hash table):\n table size: ")
    assert " number of elements: 1000\n" in text
    assert b" number of elements: 1\n" in node.call("DEBUG", "HTSTATS-KEY", "hash")


@pytest.mark.parametrize("compat_mode", ["redis-7.0", "redis-8.0", "valkey-9.1"])
def test_the_newer_servers_have_more_options_for_hash_tables(compat_mode: str) -> None:
    with ServerHarness(compatible_with=compat_mode, enable_debug_command="yes") as bench:
        client = bench.connect()
        client.ask("SADD", "set", "x" * 100)
        for request in ("DICT-RESIZING 0", "HTSTATS 0 FULL", "HTSTATS-KEY set FULL"):
            assert client.ask("DEBUG", *request.split()).startswith(b"-ERR unknown") is (compat_mode == "redis-7.0")


def test_the_entries_of_a_listpack_are_printed(capsys: pytest.CaptureFixture[str]) -> None:
    with ServerHarness(enable_debug_command="yes") as bench:
        client = bench.connect()
        client.send(b"HSET h f v\nHEXPIRE h 100 FIELDS 1 f\nZADD z 1.5 m\nRPUSH l a\n")
        capsys.readouterr()
        for key in "hz":
            assert client.ask("DEBUG", "LISTPACK", key) == b"+Listpack structure printed on stdout\r\n"
        assert client.ask("DEBUG", "LISTPACK", "l") == b"-ERR Not a listpack encoded object.\r\n"
    assert capsys.readouterr().out.split() == ["'f'", "'v'", "'m'", "1.5"]
