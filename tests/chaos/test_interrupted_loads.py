"""Tests of masters that fail while a replica loads their snapshot. The data of the shard must not be lost."""

from __future__ import annotations

import pytest

from tests.support.clusters import ClusterFixture, key_slot
from tests.support.servers import Kind, Server
from tests.support.waiting import PATIENCE, eventually
from tests.support.wire import encode

pytestmark = pytest.mark.release  # In CI, the simulator checks this.

KEYS = 1500
LOAD_DELAY_US = 4000
"""The delay per key. The load takes longer than the node timeout, the gossip and the election's delay together."""
LOADING = "MASTER <-> REPLICA sync: Loading DB in memory"


def fill(master: Server, cluster: ClusterFixture) -> None:
    """Write KEYS keys into one slot of ``master``."""
    slots = cluster.view_of(master, on=master).slots
    tag = next(tag for tag in (b"%d" % number for number in range(10_000)) if key_slot(tag) in slots)
    with master.raw() as connection:
        connection.sendall(b"".join(encode("SET", b"{%b}%d" % (tag, number), "value") for number in range(KEYS)))
        for _ in range(KEYS):
            assert connection.reply() == b"OK"


def loads(server: Server) -> int:
    """Return how many snapshots of a master the server has begun to load."""
    return server.log_text().count(LOADING)


def wait_master_with_all(cluster: ClusterFixture, successor: Server) -> None:
    eventually(
        lambda: successor.call("ROLE")[0] == b"master" and successor.call("DBSIZE") == KEYS,
        2 * PATIENCE,
        ignore=(Exception,),
        message=lambda: f"{successor} to be master of {KEYS} keys\n{cluster.describe()}",
    )


def test_a_replica_is_not_promoted_before_its_load_is_over(kind: Kind) -> None:
    """Otherwise it would be a master without data, which the old master would copy after its return."""
    with ClusterFixture(masters=3, replicas=1, kind=kind) as cluster:
        master, replica = cluster.nodes[0], cluster.nodes[3]
        fill(master, cluster)
        cluster.wait_in_sync()
        replica.call("CONFIG", "SET", "key-load-delay", LOAD_DELAY_US)
        before = loads(replica)
        master.call("DEBUG", "CHANGE-REPL-ID")
        master.call("CLIENT", "KILL", "TYPE", "replica")
        eventually(lambda: loads(replica) > before, message="the second load")
        master.kill9()

        wait_master_with_all(cluster, replica)
        replica.call("CONFIG", "SET", "key-load-delay", 0)
        master.restart()
        eventually(lambda: master.call("ROLE")[0] == b"slave", ignore=(Exception,))
        cluster.wait_in_sync()
        assert master.call("DBSIZE") == replica.call("DBSIZE") == KEYS
