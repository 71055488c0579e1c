"""Tests of replication between all combinations of our nodes and redis-server, with values of every type.

DEBUG DIGEST compares the data, and `every_type` compares what it leaves out. With `--cluster-kinds real`, both servers
are real, which shows that a test is right.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator
from contextlib import ExitStack

import pytest

from tests.support.every_type import assert_same, every_type, run, touch_every_type
from tests.support.servers import Kind, Server, make_server
from tests.support.waiting import PATIENCE, eventually

pytestmark = pytest.mark.real_redis

Start = Callable[..., Server]
SYNC_TIMEOUT = PATIENCE
SILENT = {"repl_ping_replica_period": 3600, "repl_timeout": 3600}
GONE = "#!lua name=gone\nredis.register_function('x', function() return 1 end)"


@pytest.fixture(params=["alike", "to real", "from real"])
def kinds(request: pytest.FixtureRequest, kind: Kind) -> tuple[Kind, Kind]:
    """Return the kinds of a master and of its replica."""
    return ("real" if request.param == "from real" else kind, "real" if request.param == "to real" else kind)


@pytest.fixture
def start() -> Iterator[Start]:
    """Return ``start(kind, **directives)``, which starts a server that runs until the end of the test."""
    with ExitStack() as stack:

        def launch(kind: Kind, **directives: object) -> Server:
            # Without PINGs, the master's stream does not grow between the last write and the promotion of the replica.
            return stack.enter_context(make_server(kind, **SILENT, **directives))  # type: ignore[arg-type]

        yield launch


def offset(server: Server) -> int:
    """Return a master's offset, or the offset that a replica has applied. Return -1 if the replica's link is down."""
    facts = server.info("replication")
    if facts["role"] == "master":
        return int(facts["master_repl_offset"])
    return int(facts["slave_repl_offset"]) if facts["master_link_status"] == "up" else -1


def in_sync(master: Server, *replicas: Server) -> None:
    """Wait until all replicas have applied the whole stream."""
    for replica in replicas:
        eventually(lambda replica=replica: offset(replica) == offset(master), SYNC_TIMEOUT, message="equal offsets")


def same_data(master: Server, *replicas: Server) -> None:
    in_sync(master, *replicas)
    assert_same(master, *replicas)


def follow(replica: Server, master: Server) -> None:
    replica.call("REPLICAOF", "127.0.0.1", master.port)


def syncs(server: Server) -> tuple[int, int]:
    """Return the number of full and of partial resynchronisations by this master."""
    facts = server.info("stats")
    return int(facts["sync_full"]), int(facts["sync_partial_ok"])


def synchronised(start: Start, master_kind: Kind, *replica_kinds: Kind, diskless: str = "yes") -> list[Server]:
    """Provide a master with values of every type, and replicas in sync."""
    master = start(master_kind, repl_diskless_sync=diskless)
    run(master, every_type())
    replicas = [start(kind) for kind in replica_kinds]
    for replica in replicas:
        run(replica, [("SET", "only here", "gone"), ("FUNCTION", "LOAD", GONE)])
        follow(replica, master)
    in_sync(master, *replicas)
    return [master, *replicas]


@pytest.mark.parametrize("diskless", ["yes", "no"], ids=["diskless", "disk"])
@pytest.mark.exec_nodes  # Forked nodes share the secret of their hashes, and so the order of their sets.
@pytest.mark.release(except_for=["alike-ours-diskless", "to real-ours-disk", "from real-ours-diskless"])
def test_full(kinds: tuple[Kind, Kind], diskless: str, start: Start) -> None:
    master, replica = synchronised(start, *kinds, diskless=diskless)
    same_data(master, replica)
    run(master, touch_every_type("later"))
    same_data(master, replica)
    assert syncs(master) == (1, 0)


def test_partial_resync_after_a_broken_link(kinds: tuple[Kind, Kind], start: Start) -> None:
    master, replica = synchronised(start, *kinds)
    run(master, [("CLIENT", "KILL", "TYPE", "replica"), *touch_every_type("cut by the master")])
    in_sync(master, replica)
    run(replica, [("CLIENT", "KILL", "TYPE", "master")])
    run(master, touch_every_type("cut by the replica"))
    eventually(lambda: syncs(master) == (1, 2), SYNC_TIMEOUT)
    same_data(master, replica)


def test_partial_after_a_restart_of_either(kinds: tuple[Kind, Kind], start: Start) -> None:
    """Both save their offset in their RDB file. After its restart, the master continues its old replication history."""
    master, replica = synchronised(start, *kinds)
    for server in (master, replica):
        server.directives["save"] = "900 1"
        server.call("CONFIG", "SET", "save", "900 1")
    replica.directives["replicaof"] = f"127.0.0.1 {master.port}"
    replica.stop()
    run(master, touch_every_type("while the replica was away"))
    replica.restart()
    same_data(master, replica)
    assert syncs(master) == (1, 1)

    run(master, touch_every_type("before the master went"))
    before = master.info("replication")["master_replid"]
    in_sync(master, replica)
    master.restart()
    eventually(lambda: any(syncs(master)))  # The offsets are equal before the replica notices the restart.
    same_data(master, replica)
    assert syncs(master) == (0, 1)
    assert master.info("replication")["master_replid2"] == before


def test_chain(kinds: tuple[Kind, Kind], start: Start) -> None:
    """Three servers of alternating kinds form a chain. A lost link in the middle does not affect the last one."""
    top, middle = synchronised(start, *kinds)
    bottom = start(kinds[0])
    follow(bottom, middle)
    in_sync(top, middle, bottom)
    run(top, [("CLIENT", "KILL", "TYPE", "replica"), *touch_every_type("to the end of the chain")])
    same_data(top, middle, bottom)
    assert syncs(top) == (1, 1)
    assert syncs(middle) == (1, 0)
    assert len({server.info("replication")["master_replid"] for server in (top, middle, bottom)}) == 1


def test_promotion(kinds: tuple[Kind, Kind], start: Start) -> None:
    """The old master and the other replica, one of each kind, follow the promoted replica without a full resync."""
    old, promoted, other = synchronised(start, kinds[0], kinds[1], kinds[0])
    run(old, touch_every_type("of the old one"))
    in_sync(old, promoted, other)
    promoted.call("REPLICAOF", "NO", "ONE")
    run(promoted, touch_every_type("of the new one"))
    for server in (old, other):
        follow(server, promoted)
    same_data(promoted, old, other)
    assert syncs(promoted) == (0, 2)
