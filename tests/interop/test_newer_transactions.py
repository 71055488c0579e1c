"""Transactions with shard channels, and clients that a change of role unblocks, as in the newer servers."""

from __future__ import annotations

import pytest

from tests.interop.test_newer_cluster_replies import ME, OTHER, replies
from tests.support.servers import NEWER_KINDS, Kind, OurNode
from tests.support.waiting import eventually
from tests.support.wire import encode

pytestmark = pytest.mark.parametrize("compat_mode", NEWER_KINDS)

REPLICA_CONF = f"""\
{ME} 127.0.0.1:1@2 myself,slave {OTHER} 0 0 1 connected
{OTHER} :0@0 master,noaddr - 0 0 1 disconnected 0-16383
vars currentEpoch 1 lastVoteEpoch 0
"""


def test_a_replica_runs_a_transaction_that_publishes_to_its_shard(compat_mode: Kind) -> None:
    node = OurNode(compatible_with=compat_mode, cluster=True)
    (node.directory / "nodes.conf").write_text(REPLICA_CONF)
    with node:
        assert replies(node, "MULTI; SPUBLISH k text; EXEC")[-1] == "EXEC: [0]"


def test_a_call_fails_if_its_server_becomes_a_replica_during_the_wait(compat_mode: Kind) -> None:
    with OurNode(compatible_with=compat_mode) as node, node.raw() as blocked:
        blocked.sendall(encode("BLPOP", "k", 0))
        eventually(lambda: int(node.info()["blocked_clients"]) == 1)

        node.call("REPLICAOF", "127.0.0.1", node.port)

        text = node.call("INFO", "commandstats", "errorstats")
        assert b"cmdstat_blpop:calls=1," in text and b"failed_calls=1" in text and b"UNBLOCKED:count=1" in text
