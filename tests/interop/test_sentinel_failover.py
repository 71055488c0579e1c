"""Tests of failovers by our Sentinels, by redis-sentinel and by both together, with nodes of both kinds."""

from __future__ import annotations

import contextlib
import shutil
import threading
from pathlib import Path

import pytest

from tests.support.sentinels import LONG_DOWN_AFTER, NAME, SentinelGroup
from tests.support.servers import Kind
from tests.support.waiting import eventually
from tests.support.wire import ReplyError


@pytest.mark.parametrize(
    ("sentinels", "nodes"),
    [
        pytest.param(["ours"] * 3, ["ours"] * 3, id="ours", marks=pytest.mark.story),
        pytest.param(["ours", "real", "ours"], ["ours", "real", "ours"], id="mixed", marks=pytest.mark.real_redis),
        pytest.param(["real", "ours", "real"], ["real", "ours", "real"], id="mixed-2", marks=pytest.mark.real_redis),
    ],
)
@pytest.mark.release(except_for=["ours", "mixed-2"])
def test_a_killed_master_is_replaced_and_comes_back_as_a_replica(sentinels: list[Kind], nodes: list[Kind]) -> None:
    with SentinelGroup(sentinels=sentinels, nodes=nodes) as group:
        old = group.current_master()
        old.kill9()
        group.await_new_master(old)

        for sentinel in group.sentinels:  # By default, each of the next two steps waits ten seconds for an INFO.
            sentinel.call("SENTINEL", "DEBUG", "info-period", 1000)
        old.start()
        group.await_replica(old)
        eventually(group.is_known_to_all)


@pytest.mark.parametrize("nodes", ["ours", pytest.param("real", marks=pytest.mark.real_redis)])
def test_sentinel_failover_loses_no_write(nodes: Kind) -> None:
    with SentinelGroup(sentinels=["ours"] * 3, nodes=[nodes] * 3, sentinel_lines=[LONG_DOWN_AFTER]) as group:
        old = group.master
        is_over = threading.Event()
        acknowledged = 0

        def write() -> None:
            nonlocal acknowledged
            while not is_over.is_set():
                with (
                    contextlib.suppress(OSError, ReplyError, AssertionError),
                    group.current_master().raw() as connection,
                ):
                    while not is_over.is_set():
                        connection.call("INCR", "writes")
                        acknowledged += 1

        writer = threading.Thread(target=write)
        writer.start()
        try:
            eventually(lambda: acknowledged > 100)
            assert group.sentinels[0].call("SENTINEL", "FAILOVER", NAME) == b"OK"
            new = group.await_new_master(old)
            before = acknowledged
            eventually(lambda: acknowledged > before + 100)
        finally:
            is_over.set()
            writer.join()
        assert int(new.call("GET", "writes")) >= acknowledged
        group.await_replica(old)


@pytest.mark.real_redis
def test_a_master_under_redis_sentinel_refills_after_a_restart_from_an_old_snapshot() -> None:
    with SentinelGroup(sentinels=["real"], nodes=["ours"] * 2, quorum=1, sentinel_lines=[LONG_DOWN_AFTER]) as group:
        old, replica = group.nodes
        for command in (("SET", "key", "old"), ("SAVE",), ("SET", "key", "new")):
            old.call(*command)
        eventually(lambda: replica.call("GET", "key") == b"new")

        old.kill9()
        old.start()

        eventually(lambda: old.call("GET", "key") == b"new")
        assert old.call("ROLE")[0] == b"master"


@pytest.mark.real_redis
@pytest.mark.parametrize("stops_replicas_first", [False, True])
def test_a_directory_that_is_put_back_is_restored_if_that_is_declared(
    tmp_path: Path, stops_replicas_first: bool
) -> None:
    nodes: list[Kind] = ["ours", "ours", "real"]
    with SentinelGroup(sentinels=["real"], nodes=nodes, quorum=1, sentinel_lines=[LONG_DOWN_AFTER]) as group:
        master, *replicas = group.nodes
        master.call("SET", "key", "old")
        master.call("SAVE")
        shutil.copytree(master.directory, tmp_path / "copy")
        master.call("SET", "key", "new")
        eventually(lambda: all(replica.call("GET", "key") == b"new" for replica in replicas))

        stopped = group.nodes[::-1] if stops_replicas_first else [master]
        for node in stopped:
            node.call("SAVE")
            node.stop()
        shutil.copytree(tmp_path / "copy", master.directory, dirs_exist_ok=True)
        (master.directory / "dump.rdb.files").write_text("restore\n")
        for node in stopped:
            node.start()

        eventually(lambda: all(replica.call("GET", "key") == b"old" for replica in replicas))
