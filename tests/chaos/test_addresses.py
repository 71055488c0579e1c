"""Nodes in network namespaces of their own, as in pods. The CLI runs inside one of them, and a node changes address."""

from __future__ import annotations

import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.containers import PORT, VOLUME, Container, Containers
from tests.support.machines import Network, machines_missing
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

pytestmark = [pytest.mark.ci, pytest.mark.linux]

PASSWORD = "secret"
LOCAL = f"127.0.0.1:{PORT}"
NODE = (
    f"redis-cluster-node --port {PORT} --dir {VOLUME} --cluster-enabled yes --repl-diskless-sync-delay 0 "
    f"--requirepass {PASSWORD} --masterauth {PASSWORD} --bind 0.0.0.0"
)


@pytest.fixture
def pods(tmp_path: Path) -> Iterator[Containers]:
    if reason := machines_missing():  # Network namespaces need `ip` and privileges. In CI, a skip is a failure.
        pytest.skip(reason)
    with Network() as network, Containers(network, tmp_path, PASSWORD) as running:
        yield running


def address(node: Container) -> str:
    return f"{node.machine.ip}:{PORT}"


def test_every_address_that_nodes_and_the_cli_hand_out_works(pods: Containers) -> None:
    nodes = first, home, third, new = [pods.add(f"node-{number}", NODE.split()) for number in range(4)]
    pods.start(*nodes)
    ids = eventually(lambda: {node: pods.call(node, "CLUSTER", "MYID").decode() for node in nodes}, message=pods.logs)

    def cli(*words: str) -> None:
        program = [sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"), *words, "-a", PASSWORD, "--yes"]
        done = subprocess.run(home.machine.command(program), capture_output=True, text=True, timeout=200, check=False)
        assert done.returncode == 0, done.stdout + done.stderr + pods.logs()

    def announces_present_addresses(node: Container) -> bool:
        listed = {(entry[2], entry[0]) for row in pods.call(node, "CLUSTER", "SLOTS") for entry in row[2:]}
        return listed == {(ids[each].encode(), each.machine.ip.encode()) for each in nodes}

    cli("create", address(first), address(home), address(third))
    cli("add-node", address(new), LOCAL, "--master-id", LOCAL)
    pods.call(first, "SET", "b", "kept")
    pods.call(home, "CLUSTER", "SETSLOT", 3300, "IMPORTING", ids[first])
    pods.call(first, "CLUSTER", "SETSLOT", 3300, "MIGRATING", ids[home])
    cli("fix", LOCAL)
    cli("switchover", LOCAL)

    pods.stop(home)
    home.machine = pods.network.add_machine()
    pods.start(home)
    eventually(lambda: all(map(announces_present_addresses, nodes)), message=pods.logs)

    cli("switchover", LOCAL)
    assert pods.masters() == [first, home, third]
    eventually(lambda: {pods.call(node, "GET", "b") for node in nodes} == {b"kept"}, message=pods.logs)
