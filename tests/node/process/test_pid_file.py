"""Tests of the pid file. ``kill $(cat pidfile)`` must end the running server, whatever was started beside it."""

from __future__ import annotations

import subprocess
from pathlib import Path

import pytest

from tests.support.sentinels import OurSentinel
from tests.support.servers import OurNode

pytestmark = pytest.mark.exec_nodes


def start_again(node: OurNode, conf: Path) -> int:
    """Start a server with the same configuration; return its exit status."""
    done = subprocess.run(
        node.command(conf), cwd=node.directory, env=node.environment(), capture_output=True, timeout=60, check=False
    )
    assert b"Address already in use" in done.stdout
    return done.returncode


@pytest.mark.parametrize("server", [OurNode, OurSentinel])
@pytest.mark.slow
def test_a_second_start_by_mistake_leaves_the_pid_file(server: type[OurNode]) -> None:
    with server(pidfile="server.pid") as node:
        pid_file = node.directory / "server.pid"
        assert pid_file.read_text() == f"{node.pid}\n"
        assert start_again(node, node.directory / "redis.conf") == 1
        assert pid_file.read_text() == f"{node.pid}\n"
        node.stop()
        assert not pid_file.exists()


@pytest.mark.slow
def test_a_bus_port_in_use_leaves_the_pid_file() -> None:
    with OurNode(cluster=True, pidfile="server.pid") as node:
        conf = node.directory / "other.conf"
        text = (node.directory / "redis.conf").read_text().replace("nodes.conf", "other-nodes.conf")
        conf.write_text(f"{text}port 0\nunixsocket other.sock\ncluster-port {node.bus_port}\n")
        assert start_again(node, conf) == 1
        assert (node.directory / "server.pid").read_text() == f"{node.pid}\n"
