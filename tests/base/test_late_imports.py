"""A node serves while a late import lasts. Each import here lasts until the test opens a gate."""

from __future__ import annotations

import os
import socket
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.base.late_imports import NUMPY, RETRY_MS, LateImports
from cluster.extensions.search import numpy_import
from tests.support.clusters import meet, nodes_seen_by
from tests.support.durable import DurableCluster
from tests.support.replication import follow, in_sync
from tests.support.servers import OurNode, eventually, parse_info
from tests.support.wire import encode

HOOK = """
import os, sys, threading, time

def hook(event, arguments):
    if event == "import" and os.path.exists(GATES + "/armed"):
        name = arguments[0]
        is_in_loop = threading.current_thread() is threading.main_thread()
        with open(GATES + ("/in-loop" if is_in_loop else "/in-thread"), "a") as log:
            print(name, file=log)
        while os.path.exists(f"{GATES}/{name}"):
            time.sleep(0.02)  # The import lasts until the test removes this file.
        if os.path.exists(f"{GATES}/{name}.fails"):
            raise OSError(24, "Too many open files")

class Finder:  # The audit event misses importlib.import_module, and this misses the finders in front of it.
    find_spec = staticmethod(lambda name, *_: hook("import", (name,)))

sys.addaudithook(hook)
sys.meta_path.insert(0, Finder)
"""
JSON, SEARCH, VECTORS = "msgspec", "snowballstemmer", "numpy"
TCP_TABLE = Path("/proc/net/tcp")
VECTOR = ("v", "VECTOR", "FLAT", 6, "TYPE", "FLOAT32", "DIM", 2, "DISTANCE_METRIC", "L2")


class GatedNode(OurNode):
    """A node that records its late imports, and whose import of a module lasts while a file with its name exists."""

    def __init__(self, gates: Path, **directives: object) -> None:
        super().__init__(**directives)
        self.gates = gates
        gates.mkdir()
        (gates / "sitecustomize.py").write_text(f"GATES = {str(gates)!r}{HOOK}")

    def environment(self) -> dict[str, str]:
        variables = super().environment()
        return variables | {"PYTHONPATH": os.pathsep.join([str(self.gates), variables["PYTHONPATH"]])}

    def hold(self, *modules: str) -> None:
        for name in ("in-loop", "in-thread", "armed", *modules):
            (self.gates / name).touch()

    def release(self, module: str) -> None:
        (self.gates / module).unlink()

    def imported(self, where: str) -> list[str]:
        return (self.gates / where).read_text().split()

    def wait_at(self, module: str) -> None:
        """Wait until the import of a module has begun, and check that the event loop has imported nothing."""
        eventually(lambda: module in self.imported("in-thread") + self.imported("in-loop"))
        assert self.imported("in-loop") == []


@pytest.fixture
def node(tmp_path: Path) -> Iterator[GatedNode]:
    with GatedNode(tmp_path / "gates") as node:
        node.call("DBSIZE")
        yield node


@pytest.fixture
def nodes(tmp_path: Path) -> Iterator[tuple[GatedNode, GatedNode, GatedNode]]:
    """A master with the slot of ``{b}``, its replica, and another master. An election needs the votes of both."""
    with (
        GatedNode(tmp_path / "master", cluster=True, repl_diskless_sync_delay=0) as master,
        GatedNode(tmp_path / "replica", cluster=True) as replica,
        GatedNode(tmp_path / "voter", cluster=True) as voter,
    ):
        master.call("CLUSTER", "ADDSLOTSRANGE", 0, 8191)
        voter.call("CLUSTER", "ADDSLOTSRANGE", 8192, 16383)
        for epoch, each in enumerate((replica, master, voter), 1):
            each.call("CLUSTER", "SET-CONFIG-EPOCH", epoch)
        meet(master, replica, voter)
        meet(voter, replica)
        for each in (master, replica, voter):
            eventually(lambda each=each: each.call("CLUSTER", "NODES").count(b" connected") == 3)
            eventually(lambda each=each: b"handshake" not in each.call("CLUSTER", "NODES"))
        master.hold()
        replica.hold()
        replica.call("CLUSTER", "REPLICATE", master.call("CLUSTER", "MYID"))
        eventually(lambda: is_linked(replica))
        replica_id = replica.call("CLUSTER", "MYID").decode()
        for each in (master, replica, voter):
            eventually(lambda each=each: b"cluster_state:ok" in each.call("CLUSTER", "INFO"))
            eventually(lambda each=each: not nodes_seen_by(each)[replica_id].is_master)
        assert master.imported("in-loop") == replica.imported("in-loop") == []
        yield master, replica, voter


def is_linked(replica: OurNode) -> bool:
    return parse_info(replica.call("INFO", "replication")).get("master_link_status") == "up"


def has_unread_input(server: OurNode) -> bool:
    rows = [line.split() for line in TCP_TABLE.read_text().splitlines()[1:]]
    return any(row[1].endswith(f":{server.port:04X}") and int(row[4].partition(":")[2], 16) for row in rows)


@pytest.mark.ci
def test_a_failover_imports_nothing_and_waits_for_no_import(nodes) -> None:
    master, replica, voter = nodes
    for each in nodes:
        each.hold(JSON)
    with master.raw() as reader, replica.raw() as transaction, voter.raw() as script:
        reader.send("JSON.GET", "{b}")
        transaction.call("MULTI")
        transaction.send("JSON.SET", "{b}", "$", "1")
        script.send("EVAL", "redis.call('SET', '{a}s', 1) return redis.call('JSON.SET', KEYS[1], '$', 2)", 1, "{a}")
        for each in nodes:
            each.wait_at(JSON)

        replica.call("CLUSTER", "FAILOVER")
        eventually(lambda: replica.call("ROLE")[0] == b"master" and is_linked(master))

        for each in nodes:
            each.release(JSON)
        assert "MOVED" in str(reader.reply())
        assert (transaction.reply(), transaction.call("EXEC"), script.reply()) == (b"QUEUED", [b"OK"], b"OK")
    eventually(lambda: master.call("DBSIZE") == 1)
    assert [each.imported("in-loop") for each in nodes] == [[], [], []]


@pytest.mark.slow
def test_shared_indexes_and_migrated_documents_wait_for_their_code(nodes) -> None:
    master, replica, voter = nodes
    replica.hold()
    voter.hold(JSON, SEARCH, VECTORS)
    master.call("JSON.SET", "{b}", "$", "1")
    master.call("CLUSTER", "MIGRATESLOTS", "SLOTSRANGE", 3300, 3300, "NODE", voter.call("CLUSTER", "MYID"))
    eventually(lambda: JSON in voter.imported("in-thread"))
    assert voter.call("DBSIZE") == 0
    voter.release(JSON)
    eventually(lambda: master.call("DBSIZE") == 0)
    eventually(lambda: [3300, 3300] in [entry[:2] for entry in voter.call("CLUSTER", "SLOTS")])
    assert voter.call("JSON.GET", "{b}") == b"1"
    assert JSON not in voter.imported("in-loop")  # The links of a migration are small, and imported in place.

    (voter.gates / "in-loop").write_text("")
    master.call("FT.CREATE", "index", "SCHEMA", "t", "TEXT", *VECTOR)
    for module in (SEARCH, VECTORS):
        voter.wait_at(module)
        assert voter.call("PING") == b"PONG"
        voter.release(module)
    eventually(lambda: len(voter.call("FT._LIST")) == 1)
    assert voter.imported("in-loop") == []


@pytest.mark.slow
def test_requests_keep_their_order_and_outlast_their_connection(node: GatedNode) -> None:
    with OurNode() as source:
        source.call("JSON.SET", "k", "$", "[1]")
        payload = source.call("DUMP", "k")
    node.hold(JSON)
    with socket.create_connection(("127.0.0.1", node.port), timeout=60) as client:
        client.sendall(encode("INCR", "n") + encode("RESTORE", "k", 0, payload) + encode("INCR", "n"))
        client.shutdown(socket.SHUT_WR)
        node.wait_at(JSON)
        assert node.call("GET", "n") == b"1"
        node.call("BGSAVE")
        eventually(lambda: "Background saving terminated with success" in node.log_text())
        node.release(JSON)
        assert client.makefile("rb").read() == b":1\r\n+OK\r\n:2\r\n"
    assert parse_info(node.call("INFO", "commandstats"))["cmdstat_restore"].startswith("calls=1,")


@pytest.mark.slow
def test_a_client_that_has_waited_gets_all_replies_before_its_quit(node: GatedNode) -> None:
    size = 16 << 20  # More than the sockets take at once.
    node.call("SETRANGE", "large", size - 1, "x")
    with node.raw() as client:
        client.sendall(encode("JSON.GET", "k") + encode("GET", "large") + encode("QUIT"))
        assert (client.reply(), len(client.reply()), client.reply()) == (None, size, b"OK")


@pytest.mark.slow
def test_a_durable_reply_does_not_end_the_wait_of_a_half_closed_client() -> None:
    with (
        DurableCluster(replicas=1) as cluster,
        socket.create_connection(("127.0.0.1", cluster.elected().port), timeout=60) as client,
    ):
        client.sendall(encode("INCR", "n") + encode("JSON.SET", "k", "$", "1") + encode("INCR", "n"))
        client.shutdown(socket.SHUT_WR)
        assert client.makefile("rb").read() == b":1\r\n+OK\r\n:2\r\n"


@pytest.mark.slow
def test_a_forked_debugger_imports_in_place(node: GatedNode) -> None:
    node.hold()
    with node.raw() as client:
        client.call("SCRIPT", "DEBUG", "YES")
        client.call("EVAL", "return redis.call('JSON.SET', 'k', '$', 1)", 0)
        client.send("continue")
        assert client.recv_until_closed().endswith(b"+OK\r\n")
    assert node.imported("in-thread") == []


@pytest.mark.slow
def test_the_debugger_forks_after_an_import_has_ended(node: GatedNode) -> None:
    node.call("EVAL", "return 1", 0)
    node.hold(JSON)
    with node.raw() as writer, node.raw() as client:
        client.call("SCRIPT", "DEBUG", "YES")
        writer.send("JSON.SET", "k", "$", "1")
        node.wait_at(JSON)
        client.send("EVAL", "return redis.call('JSON.SET', 'other', '$', 1)", 0)
        eventually(lambda: parse_info(node.call("INFO", "clients"))["blocked_clients"] == "2")
        node.release(JSON)
        client.reply()
        client.send("continue")
        assert client.recv_until_closed().endswith(b"+OK\r\n")


@pytest.mark.slow
def test_a_replica_applies_its_stream_before_the_reads_that_waited_with_it(node: GatedNode) -> None:
    with OurNode() as master, node.raw() as reader:
        follow(node, master)
        master.call("SET", "first", 1)
        in_sync(master, node)
        node.hold(JSON)
        reader.send("JSON.GET", "k")
        node.wait_at(JSON)
        master.call("JSON.SET", "k", "$", "1")
        offset = int(master.info("replication")["master_repl_offset"])
        eventually(lambda: int(node.info("replication")["slave_read_repl_offset"]) >= offset)
        node.release(JSON)
        assert reader.reply() == b"1"


@pytest.mark.slow
def test_a_failed_import_is_reported_and_repeated(node: GatedNode) -> None:
    node.hold(f"{JSON}.fails")
    with node.raw() as client:
        assert "cannot load the code of JSON.SET" in str(client.ask("JSON.SET", "k", "$", "1"))
        node.release(f"{JSON}.fails")
        assert client.call("JSON.SET", "k", "$", "1") == b"OK"


@pytest.mark.ci
def test_a_replica_skips_no_write_after_a_failed_import(node: GatedNode) -> None:
    with OurNode(repl_diskless_sync_delay=0) as master, master.raw() as writer:
        node.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: node.info("replication")["master_link_status"] == "up")
        node.hold(f"{JSON}.fails")
        writer.call("JSON.SET", "k", "$", "1")
        eventually(lambda: "cannot load the code of JSON.SET" in node.log_text())
        assert writer.call("WAIT", 1, 100) == 0

        node.release(f"{JSON}.fails")
        eventually(lambda: writer.call("WAIT", 1, 100) == 1)
        assert node.call("JSON.GET", "k") == b"1"
        assert master.info("stats")["sync_full"] == "1"


@pytest.mark.slow
@pytest.mark.parametrize("load", ["disabled", "swapdb"])
def test_a_full_sync_waits_for_the_code_of_its_data(node: GatedNode, load: str) -> None:
    with OurNode(repl_diskless_sync_delay=0) as master:
        master.call("JSON.SET", "k", "$", "1")
        if load == "swapdb":
            master.call("FT.CREATE", "index", "SCHEMA", *VECTOR)
        node.call("CONFIG", "SET", "repl-diskless-load", load)
        gate = VECTORS if load == "swapdb" else JSON
        node.hold(gate)
        node.call("REPLICAOF", "127.0.0.1", master.port)
        node.wait_at(gate)
        assert not is_linked(node)
        node.release(gate)
        eventually(lambda: is_linked(node))
        assert node.call("JSON.GET", "k") == b"1"
        assert node.imported("in-loop") == []


@pytest.mark.slow
@pytest.mark.parametrize(("is_promoted", "is_reset"), [(False, False), (False, True), (True, False)])
def test_a_stream_that_waits_for_its_code_outlasts_the_master(
    node: GatedNode, is_promoted: bool, is_reset: bool
) -> None:
    if is_reset and not TCP_TABLE.exists():
        pytest.skip("needs Linux's table of connections")
    with OurNode(repl_diskless_sync_delay=0) as master, master.raw() as writer, node.raw() as operator:
        node.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: is_linked(node))
        writer.call("SET", "before", 1)
        eventually(lambda: node.call("DBSIZE") == 1)
        node.hold(JSON)
        for words in (("MULTI",), ("INCR", "before"), ("JSON.SET", "k", "$", "1"), ("EXEC",), ("SET", "after", 1)):
            writer.call(*words)
        node.wait_at(JSON)
        if is_reset:  # A process that ends with unread input, here an acknowledgement, resets its connection.
            master.pause()
            eventually(lambda: has_unread_input(master))
        master.kill9()
        assert [node.call("GET", "before") for _ in range(20)] == [b"1"] * 20
        operator.send(*(("REPLICAOF", "NO", "ONE") if is_promoted else ("PING",)))
        node.release(JSON)
        operator.reply()
        eventually(lambda: not is_linked(node))
        assert node.call("MGET", "before", "after") == [b"2", b"1"]
        assert node.call("JSON.GET", "k") == b"1"


@pytest.mark.parametrize("uses_threads", [False, True])
def test_ranking_uses_numpy_after_a_transient_failure(monkeypatch, uses_threads: bool) -> None:
    failures, now_ms, threads, late = [OSError(11, "no process left")], [0], [], LateImports()

    def try_once() -> str:
        if failures:
            raise failures.pop()
        return ""

    monkeypatch.setattr(numpy_import, "_try_once", try_once)
    monkeypatch.setattr(numpy_import, "LATE_IMPORTS", late)
    monkeypatch.setattr("cluster.base.clock.monotonic_ms", lambda: now_ms[0])
    assert not late.is_pending(NUMPY)
    if uses_threads:
        late.enable(lambda work, _done: threads.append(work), pytest.fail)
        assert not numpy_import.ranks_with_numpy()
        threads.pop()()
        assert not numpy_import.ranks_with_numpy() and not threads
        now_ms[0] += RETRY_MS
    assert not numpy_import.ranks_with_numpy()
    for work in threads:
        work()
    assert numpy_import.ranks_with_numpy()


_DEEP_THREAD = """
import threading, trio
from cluster.base.machine.loop import Loop

def nest(depth):
    return depth and 1 + sum(map(nest, [depth - 1]))  # Each level has frames in C, as a nested import has.

async def main():
    done = trio.Event()
    Loop().start_thread(lambda: print(nest(300)), done.set)
    await done.wait()

threading.stack_size(128 << 10)
Loop().run(main)
"""


@pytest.mark.slow
def test_an_import_is_not_limited_to_the_small_thread_stacks_of_musl() -> None:
    ended = subprocess.run(
        [sys.executable, "-c", _DEEP_THREAD], capture_output=True, text=True, check=False, timeout=60
    )
    assert (ended.returncode, ended.stdout) == (0, "300\n"), ended.stderr
