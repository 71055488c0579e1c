"""Tests with a full disk: refused commands, working commands, stored data, and the recovery.

There are two kinds of full disk. ``limit`` limits the size of the node's files (RLIMIT_FSIZE), which needs no
privileges. ``tmpfs`` is a full file system of one megabyte, which only root can mount, or a user in a namespace
as .ci/run makes it.
"""

from __future__ import annotations

import contextlib
import errno
import os
import resource
import select
import subprocess
from collections.abc import Callable, Iterator
from contextlib import ExitStack
from pathlib import Path

import pytest

from tests.support.clusters import ClusterFixture
from tests.support.durable import DurableCluster
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import eventually
from tests.support.wire import ReplyError

pytestmark = pytest.mark.linux

LIMIT_BYTES = 60_000
"""The limit of a file's size. It is larger than the log, and smaller than the data to store."""
DATA = os.urandom(150_000)
MISCONF = "^MISCONF "


class Disk:
    """The disk with a server's files."""

    def __init__(self, directory: Path | None) -> None:
        self._directory = directory

    @property
    def directives(self) -> dict[str, str]:
        """The directives that make the server use this disk."""
        return {} if self._directory is None else {"dir": str(self._directory)}

    def files(self, server: Server) -> Path:
        """Return the directory with the data."""
        return server.directory if self._directory is None else self._directory

    def fill(self, server: Server, limit_bytes: int = LIMIT_BYTES) -> None:
        """Make the disk full. For ``limit``, no file may become larger than ``limit_bytes``."""
        if self._directory is None:
            resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (limit_bytes, resource.RLIM_INFINITY))
            return
        with open(self._directory / "ballast", "ab", buffering=0) as ballast:
            try:
                while True:
                    ballast.write(bytes(4096))
            except OSError as full:
                assert full.errno == errno.ENOSPC

    def free(self, server: Server) -> None:
        """Make room on the disk again."""
        if self._directory is not None:
            (self._directory / "ballast").unlink()
        elif server.running:
            resource.prlimit(server.pid, resource.RLIMIT_FSIZE, (resource.RLIM_INFINITY, resource.RLIM_INFINITY))


@pytest.fixture(params=["limit", "tmpfs"])
def disk(request: pytest.FixtureRequest) -> str:
    """Return the name of each kind of full disk."""
    return str(request.param)


@pytest.fixture
def new_disk(tmp_path: Path) -> Iterator[Callable[[str], Disk]]:
    with ExitStack() as stack:

        def make(name: str) -> Disk:
            if name == "limit":
                return Disk(None)
            directory = tmp_path / "disk"
            directory.mkdir()
            mounted = subprocess.run(
                ["mount", "-t", "tmpfs", "-o", "size=1m", "tmpfs", str(directory)], capture_output=True, check=False
            )
            if mounted.returncode:
                pytest.skip(f"a file system cannot be mounted here: {mounted.stderr.decode().strip()}")
            stack.callback(subprocess.run, ["umount", "-l", str(directory)], check=True)
            return Disk(directory)

        yield make


def persistence(server: Server) -> dict[str, str]:
    return server.info("persistence")


def has_tried_to_write(server: Server) -> bool:
    """Return whether all commands are in the append-only file, or its last write has failed."""
    fields = persistence(server)
    return fields["aof_buffer_length"] == "0" or fields["aof_last_write_status"] == "err"


def write_until(server: Server, refusal: type[Exception], match: str | None = None) -> list[bytes]:
    """Write keys of 200 bytes until the server refuses one with this error. Return the acknowledged keys."""
    acknowledged: list[bytes] = []
    with pytest.raises(refusal, match=match), server.raw() as client:
        for number in range(1_000_000):  # With everysec, a slow fsync delays the failing write by up to two seconds.
            key = b"key:%d" % number
            assert client.call("SET", key, "x" * 200) == b"OK"
            acknowledged.append(key)
            if number % 100 == 99:  # With everysec, writes could all wait for one slow fsync, and none would fail.
                eventually(lambda: has_tried_to_write(server))
    return acknowledged


def writes_again(server: Server) -> None:
    eventually(lambda: server.call("SET", "again", "yes"), ignore=(ReplyError,))


def all_is_written(server: Server) -> None:
    """Wait until all commands are in the file. With everysec, a write may have to wait for the running fsync."""
    eventually(lambda: persistence(server)["aof_buffer_length"] == "0")


def test_what_cannot_be_logged_is_refused_until_there_is_room(
    disk: str, kind: Kind, new_disk: Callable[[str], Disk]
) -> None:
    place = new_disk(disk)
    with make_server(kind, appendonly="yes", auto_aof_rewrite_percentage=0, **place.directives) as server:
        place.fill(server)
        acknowledged = write_until(server, ReplyError, MISCONF + "Errors writing to the AOF file")
        assert acknowledged
        with pytest.raises(ReplyError, match=MISCONF):
            server.call("DEL", acknowledged[0])
        assert server.call("STRLEN", acknowledged[-1]) == 200
        assert persistence(server)["aof_last_write_status"] == "err"
        place.free(server)
        writes_again(server)
        assert persistence(server)["aof_last_write_status"] == "ok"
        assert "AOF write error looks solved, Redis can write again." in server.log_text()
        all_is_written(server)
        server.kill9()
        server.start()
        assert set(server.call("KEYS", "*")) == {*acknowledged, b"again"}


def test_always_keeps_its_word(disk: str, kind: Kind, new_disk: Callable[[str], Disk]) -> None:
    place = new_disk(disk)
    with make_server(kind, appendonly="yes", appendfsync="always", **place.directives) as server:
        server.call("SET", "first", 1)
        place.fill(server)
        acknowledged = write_until(server, OSError)
        assert server.wait_exit() == 1
        assert "Can't recover from AOF write error when the AOF fsync policy is 'always'" in server.log_text()
        place.free(server)
        server.start()
        assert set(server.call("KEYS", "*")) == {b"first", *acknowledged}


def test_a_snapshot_that_fails_harms_nothing(disk: str, kind: Kind, new_disk: Callable[[str], Disk]) -> None:
    place = new_disk(disk)
    with make_server(kind, save="3600 1000000", **place.directives) as server:
        server.call("SET", "old", "data")
        assert server.call("SAVE") == b"OK"
        server.call("SET", "new", DATA)
        before = {path.name for path in place.files(server).iterdir()}
        place.fill(server)
        with pytest.raises(ReplyError, match=r"^ERR$"):
            server.call("SAVE")
        server.call("BGSAVE")
        eventually(lambda: persistence(server)["rdb_last_bgsave_status"] == "err")
        with pytest.raises(ReplyError, match=MISCONF + "Redis is configured to save RDB snapshots"):
            server.call("SET", "refused", 1)
        assert server.call("GET", "new") == DATA
        place.free(server)
        assert {path.name for path in place.files(server).iterdir()} == before
        server.call("BGSAVE")
        writes_again(server)
        # A copy of the old file is complete at any time.
        place.fill(server)
        server.call("SET", "newer", DATA)
        with contextlib.suppress(ReplyError):
            server.call("SAVE")
        server.kill9()
        place.free(server)
        server.start()
        assert server.call("GET", "old") == b"data"
        assert server.call("GET", "new") == DATA
        assert server.call("EXISTS", "newer") == 0


def test_a_rewrite_that_fails_harms_nothing(disk: str, kind: Kind, new_disk: Callable[[str], Disk]) -> None:
    place = new_disk(disk)
    with make_server(kind, appendonly="yes", auto_aof_rewrite_percentage=0, **place.directives) as server:
        server.call("SET", "big", DATA)
        all_is_written(server)
        place.fill(server, len(DATA) + 200)
        server.call("SET", "big:2", "")  # This still fits, because the last page is not full.
        all_is_written(server)
        if disk == "limit":
            place.fill(server)
        with contextlib.suppress(ReplyError):
            server.call("BGREWRITEAOF")
        eventually(lambda: persistence(server)["aof_last_bgrewrite_status"] == "err")
        place.free(server)
        writes_again(server)
        server.call("BGREWRITEAOF")
        eventually(lambda: persistence(server)["aof_last_bgrewrite_status"] == "ok")
        all_is_written(server)
        server.kill9()
        server.start()
        assert server.call("GET", "big") == DATA
        assert server.call("EXISTS", "big:2", "again") == 2


@pytest.mark.parametrize(
    ("disk", "replica_kind"),
    [("limit", "ours"), ("tmpfs", "ours"), pytest.param("tmpfs", "real", marks=pytest.mark.real_redis)],
)
def test_a_replica_waits_for_room(disk: str, replica_kind: Kind, new_disk: Callable[[str], Disk]) -> None:
    place = new_disk(disk)
    with make_server("ours") as master, make_server(replica_kind, **place.directives) as replica:
        master.call("SET", "big", DATA)
        replica.call("SET", "old", "data")
        place.fill(replica)
        replica.call("REPLICAOF", "127.0.0.1", master.port)
        eventually(lambda: "Write error or short write writing to the DB dump file" in replica.log_text())
        assert replica.info("replication")["master_link_status"] == "down"
        assert replica.call("GET", "old") == b"data"
        place.free(replica)
        eventually(lambda: replica.info("replication")["master_link_status"] == "up")
        assert replica.call("DEBUG", "DIGEST") == master.call("DEBUG", "DIGEST")
        assert not list(place.files(replica).glob("temp-*"))


def test_a_cluster_order_that_cannot_be_saved_is_refused() -> None:
    disk = Disk(None)
    with make_server("ours", cluster=True) as node:
        me = node.call("CLUSTER", "MYID")
        assert node.call("CLUSTER", "ADDSLOTS", 1) == b"OK"
        disk.fill(node, 0)
        for order in (
            *(("ADDSLOTS", 2), ("ADDSLOTSRANGE", 2, 3), ("DELSLOTS", 1), ("DELSLOTSRANGE", 1, 1), ("FLUSHSLOTS",)),
            *(("SETSLOT", 1, "STABLE"), ("SETSLOT", 1, "NODE", me), ("SET-CONFIG-EPOCH", 5), ("BUMPEPOCH",)),
            *(("RESET", "SOFT"), ("RESET", "HARD"), ("SAVECONFIG",)),
        ):
            with pytest.raises(ReplyError, match=r"^ERR error saving the cluster node config: File too large$"):
                node.call("CLUSTER", *order)
        with pytest.raises(ReplyError, match=r"^ERR Rewriting config file: File too large$"):
            node.call("CONFIG", "REWRITE")
        assert node.call("CLUSTER", "MYID") == me
        assert b"cluster_my_epoch:0" in node.call("CLUSTER", "INFO")
        assert [piece[:2] for piece in node.call("CLUSTER", "SLOTS")] == [[1, 1]]
        disk.free(node)
        assert node.call("CLUSTER", "ADDSLOTS", 2) == b"OK"
        node.kill9()
        node.start()
        assert node.call("CLUSTER", "MYID") == me
        assert [piece[:2] for piece in node.call("CLUSTER", "SLOTS")] == [[1, 2]]


def test_a_cluster_on_full_disks_loses_only_the_node_that_fails() -> None:
    disk = Disk(None)
    with ClusterFixture(masters=5, cluster_node_timeout=2000, cluster_require_full_coverage="no") as cluster:
        cluster.wait_ok()
        failed, *others = cluster.nodes
        for node in cluster.nodes:
            disk.fill(node, 0)
        peer = cluster.node_id(others[1])
        [own_slot, *_] = cluster.view_of(others[0], on=others[0]).slots
        [peer_slot, *_] = cluster.view_of(others[1], on=others[0]).slots
        for order in (
            *(("SETSLOT", own_slot, "MIGRATING", peer), ("SETSLOT", peer_slot, "IMPORTING", peer)),
            *(("SETSLOT", own_slot, "NODE", peer), ("FORGET", peer)),
        ):
            before = cluster.slot_map(others[0])
            with pytest.raises(ReplyError, match=r"^ERR error saving the cluster node config: File too large$"):
                others[0].call("CLUSTER", *order)
            assert cluster.slot_map(others[0]) == before
        failed.kill9()
        for node in others:
            eventually(lambda node=node: "fail" in cluster.view_of(failed, on=node).flags)
            assert node.running
        for node in others:
            [slot, *_] = cluster.view_of(node, on=node).slots
            assert node.call("CLUSTER", "COUNTKEYSINSLOT", slot) == 0
            disk.free(node)  # The log needs room, too.
            eventually(lambda node=node: "The cluster config file can be updated again." in node.log_text())


@pytest.mark.parametrize("disk", ["limit", "tmpfs"])
@pytest.mark.parametrize("full", [0, 1], ids=["master", "replica"])
def test_a_durable_shard_acknowledges_only_what_a_majority_has_stored(
    disk: str, full: int, new_disk: Callable[[str], Disk]
) -> None:
    place = new_disk(disk)
    cluster = DurableCluster(replicas=1, appendonly="yes", auto_aof_rewrite_percentage=0)
    master, victim = cluster.nodes[0], cluster.nodes[full]
    victim.directives |= place.directives
    with cluster, master.raw() as writer:
        place.fill(victim)
        writer.send("SET", "big", DATA)
        eventually(lambda: persistence(victim)["aof_last_write_status"] == "err")
        term, index = master.cluster_info()["durable_position"].split("-")
        eventually(lambda: cluster.nodes[1].cluster_info()["durable_position"] == f"{term}-{index}")
        assert int(master.cluster_info()["durable_committed"]) < int(index)
        assert not select.select([writer.sock], [], [], 0)[0]

        place.free(victim)
        assert writer.reply() == b"OK"
        writes_again(master)
        for node in cluster.nodes:
            node.kill9()
        for node in cluster.nodes:
            node.restart()
        assert cluster.elected().call("MGET", "big") == [DATA]
