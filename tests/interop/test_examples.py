"""The examples and the tutorial, typed from their pages. They run on reserved ports."""

from __future__ import annotations

import re
import socket
import subprocess
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
import redis

from hashslot.ports import BUS_PORT_OFFSET
from tests.support.servers import REPOSITORY
from tests.support.tutorials import ExampleTerminal, NodeTerminal

with_redis_cli = pytest.mark.real_redis


@pytest.fixture
def six_node(tmp_path: Path) -> Iterator[ExampleTerminal]:
    with closing(ExampleTerminal(tmp_path, "six-node")) as terminal:
        yield terminal


@with_redis_cli
@pytest.mark.slow
def test_the_first_cluster(tmp_path: Path) -> None:
    with closing(NodeTerminal(tmp_path, 8)) as terminal:
        terminal.type_page("docs/start/first-cluster.md")


@with_redis_cli
@pytest.mark.slow
def test_examples_for_application_developers_print_what_the_page_shows(six_node: ExampleTerminal) -> None:
    six_node.check("make six-node", "…")
    six_node.type_page("docs/how-to/use-from-an-application.md")


@with_redis_cli
@pytest.mark.slow
def test_wiped_cluster_is_created_again_without_its_keys(six_node: ExampleTerminal) -> None:
    page = (REPOSITORY / "docs/how-to/stop-and-start.md").read_text().partition("## Wipe")[2]
    nodes = " ".join(f"127.0.0.1:{port}" for port in range(7000, 7006))
    six_node.check("make six-node", "…")
    six_node.check("redis-cli -c -p 7000 set hello world", "OK")

    for command in re.findall(r"^redis-cluster-cli .*", page, re.M):
        six_node.check(command.replace("10.0.0.1", "127.0.0.1"), "…")

    six_node.check(f"redis-cluster-cli create {nodes} --replicas 1 --yes", "…\n[OK] All 16384 slots covered.\n…")
    six_node.check("redis-cli -c -p 7000 get hello", "(nil)")


@with_redis_cli
def test_the_readme(six_node: ExampleTerminal) -> None:
    six_node.type_page("README.md")

    six_node.check("make six-node-status", "no node is running")
    six_node.check("make six-node", "…\ncluster_state:ok on all 6 nodes, replicas in sync, after 1.0 seconds\n…")
    six_node.check("redis-cli -c -p 7000 get hello", '"world"')
    assert six_node.script("clean").returncode == 0
    assert not (six_node.example / "data").exists()


@pytest.mark.slow
def test_the_client_of_the_six_nodes(six_node: ExampleTerminal) -> None:
    six_node.type_page("examples/six-node/README.md")

    # The writing client reports the outage until a replica has replaced the master.
    command = ["python", str(six_node.example / "client.py"), "watch"]
    with subprocess.Popen(command, env=six_node.environment, stdout=subprocess.PIPE, text=True) as writer:
        try:
            assert writer.stdout is not None
            assert writer.stdout.readline() == "50 writes\n"
            six_node.check("kill -9 $(cat examples/six-node/data/7001/node.pid)", "")
            story = (line for line in writer.stdout if not line.endswith(" writes\n"))
            assert next(story).startswith("write failed: ")
            assert re.fullmatch(r"works again after \d+\.\d seconds\n", next(story))
        finally:
            writer.kill()


def taken(port: int) -> socket.socket:
    return socket.create_server(("127.0.0.1", port))


@pytest.mark.release
def test_output_that_nobody_reads_ends_no_start(six_node: ExampleTerminal) -> None:
    assert "BrokenPipe" not in six_node.run("make six-node | true").stdout
    assert "master" in six_node.run("make six-node-status").stdout


def test_a_port_that_the_user_has_chosen_is_not_changed(six_node: ExampleTerminal) -> None:
    with taken(six_node.ports[7002]):
        started = six_node.run("make six-node PORT=7000")
    assert started.returncode != 0
    assert six_node.adapt("Port 7002 is in use. Choose another first port") in started.stdout
    assert not (six_node.example / "data").exists()


@pytest.mark.slow
def test_the_client_and_a_second_start_follow_to_other_ports(six_node: ExampleTerminal) -> None:
    first = six_node.ports[7000] + six_node.step
    with taken(six_node.ports[7000]):
        six_node.check(
            "make six-node",
            f"Port 7000 is in use, so the servers start at port {first} instead of 7000.\n"
            f"The servers run the Python build.\n…\nredis-cli -c -p {first} …\n…",
        )
        six_node.check("python examples/six-node/client.py", f"visits:Bologna = 1 slot 1579 on {first}\n…")
    six_node.check("make six-node", f"…\n127.0.0.1:{first} … master 0-5460 connected\n…")
    assert f"The servers run from port {first} on" in six_node.run("make six-node PORT=7000").stdout


@pytest.mark.slow
@pytest.mark.parametrize(
    ("example", "usual", "blocked", "offset"),
    [("six-node", 7000, 7004, BUS_PORT_OFFSET), ("plain-port", 7200, 7204, 0), ("sentinel", 7100, 7111, 0)],
)
@pytest.mark.release(except_for=["six-node-7000-7004-10000"])
def test_kept_data_moves_to_free_ports(tmp_path: Path, example: str, usual: int, blocked: int, offset: int) -> None:
    with closing(ExampleTerminal(tmp_path, example)) as terminal:
        first, second = terminal.ports[usual], terminal.ports[usual] + terminal.step

        def call(port: int, *words: str) -> object:
            # A durable shard may elect another master after a start. Its plain port finds that master.
            with redis.Redis("127.0.0.1", port + 3 * (example == "plain-port")) as client:
                return client.execute_command(*words)

        terminal.check(f"make {example}", "…")
        call(first, "SET", "hello", "world")
        terminal.check(f"make {example}-stop", "…")

        with taken(terminal.ports[blocked] + offset):
            terminal.check(f"make {example}", f"Port … is in use, so the servers start at port {second} …\n…")
        assert call(second, "GET", "hello") == b"world"
        terminal.check(f"make {example}-stop", f"…\n127.0.0.1:{second} stopped\n…")

        terminal.check(f"make {example}", f"The servers start at port {second} …, as at their last start.\n…")
        assert call(second, "GET", "hello") == b"world"
    assert not (terminal.example / "data").exists()


@with_redis_cli
@pytest.mark.slow
def test_the_plain_port(tmp_path: Path) -> None:
    with closing(ExampleTerminal(tmp_path, "plain-port")) as terminal:
        terminal.type_page("examples/plain-port/README.md")

        terminal.check("make plain-port-status", "no node is running")
        assert terminal.run("make plain-port").stdout.count("replica of") == 2
        terminal.check("redis-cli -p 7203 -n 1 get b", '"2"')
    assert not (terminal.example / "data").exists()


@with_redis_cli
@pytest.mark.slow
def test_the_sentinels(tmp_path: Path) -> None:
    with closing(ExampleTerminal(tmp_path, "sentinel")) as terminal:
        terminal.type_page("examples/sentinel/README.md")
    assert not (terminal.example / "data").exists()
