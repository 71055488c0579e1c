"""Tests that the files of a durable shard of release fa12688 open whole.

shards_of_fa12688.json has all files of three nodes after a failover, as Latin-1 text. Their ports are 7000 to 7002.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from tests.support.durable import DurableCluster

pytestmark = pytest.mark.slow

STORED = json.loads(Path(__file__).with_name("shards_of_fa12688.json").read_text())
DIRECTIVES = {
    "append-only files after kill -9": {"appendonly": "yes", "appendfsync": "always"},
    "snapshots of a shutdown": {"save": "3600 1"},
}


@pytest.mark.parametrize("stored", DIRECTIVES)
def test_a_stored_shard_returns_without_an_operator(stored: str) -> None:
    cluster = DurableCluster(create="none", cluster_node_timeout=1000, **DIRECTIVES[stored])
    for node, files in zip(cluster.nodes, STORED[stored], strict=True):
        conf = files["nodes.conf"]
        for index, peer in enumerate(cluster.nodes):
            conf = conf.replace(f":{7000 + index}@{17000 + index} ", f":{peer.port}@{peer.bus_port} ")
        for name, text in (files | {"nodes.conf": conf}).items():
            path = node.directory / name
            path.parent.mkdir(exist_ok=True)
            path.write_bytes(text.encode("latin-1"))
    with cluster:
        cluster.wait_in_sync()
        cluster.prevent_failovers().wait_in_sync()
        master = cluster.elected()
        assert master.call("GET", "key") == b"value"
        assert master.call("RPUSH", "list", "d") == 4
        assert master.call("LRANGE", "list", 0, -1) == [b"a", b"b", b"c", b"d"]
        assert int(master.cluster_info()["durable_term"]) > 2
