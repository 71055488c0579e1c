"""The whole life of a cluster, in which the operator types host names only."""

from __future__ import annotations

import contextlib
import io
from pathlib import Path

import redis

from cluster.admin.cli_context import Context
from cluster.admin.command_line import parse
from cluster.admin.commands import RUNNERS
from cluster.admin.console import Console
from tests.support.servers import Kind, make_server


def cli(line: str, status: int = 0) -> str:
    """Run a command in this process, and return all that it prints."""
    out = io.StringIO()
    console = Console(
        out=out, err=out, answers=io.StringIO(), is_terminal=False, has_colours=False, progress_stream=None
    )
    name, arguments = parse([*line.split(), "--yes"])
    assert Context(console).run(RUNNERS[name], arguments) == status, out.getvalue()
    return out.getvalue()


def test_the_life_of_a_cluster_by_host_names(kind: Kind, tmp_path: Path) -> None:
    with contextlib.ExitStack() as stack:
        options = {"cluster_node_timeout": 15_000, "repl_diskless_sync_delay": 0, "save": ["3600 1"]}
        options["cluster_allow_replica_migration"] = "no"
        servers = [stack.enter_context(make_server(kind, cluster=True, **options)) for _ in range(5)]
        nodes = {f"localhost:{server.port}": server for server in servers}
        a, b, c, d, e = nodes

        def table(name: str) -> list[list[str]]:
            return [line.split() for line in nodes[name].call("CLUSTER", "NODES").decode().splitlines()]

        def slots(name: str) -> list[str]:
            return next(row[8:] for row in table(name) if "myself" in row[2])

        cli(f"meet {a} {b} {c}")
        cli(f"create {a} {b} {c}")
        assert [slots(name) for name in (a, b, c)] == [["0-5460"], ["5461-10922"], ["10923-16383"]]
        data = {f"key:{number}": b"%d" % number for number in range(100)} | {"{06S}slot 0": b"value"}
        with redis.RedisCluster("localhost", nodes[a].port) as client:
            client.mset_nonatomic(data)

        assert f"meet {a} {d}\n" in cli(f"replicate {d} {a}", status=1)
        cli(f"meet {d} {a}")
        assert [len(table(name)) for name in (a, b, c, d)] == [4] * 4
        cli(f"replicate redis://{d} redis://{a}")
        assert nodes[d].call("DBSIZE") == nodes[a].call("DBSIZE")
        cli(f"del-node {b} {d}")
        assert "bus port" not in cli(f"add-node {d} {b}")

        assert f"rebalance {a} --use-empty-masters" in cli(f"rebalance {a}")
        cli(f"reshard {d} --from {a} --to {d} --slots 2 --key-by-key")
        assert slots(d) == ["0-1"]
        cli(f"rebalance {a} --weight {d}=0.002")
        assert slots(d) != ["0-1"]
        cli(f"del-node {a} {d} --move-slots")

        cli(f"add-node {e} {a} --master-id {b}")
        assert nodes[e].call("ROLE")[2] == nodes[b].port
        cli(f"shrink {a} {b} --replicas 0")
        cli(f"hand-over {a} {c}={d}")
        assert [len(table(name)) for name in (a, d, e)] == [3] * 3

        for line in (f"check {e}", f"fix {d}", f"backup {a} {tmp_path / 'backup'}"):
            cli(line)
        with redis.RedisCluster("localhost", nodes[e].port) as client:
            assert client.mget_nonatomic(list(data)) == list(data.values())
        cli(f"shutdown {a}")
