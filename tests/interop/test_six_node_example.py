"""Test of examples/six-node with the commands of its README, on other ports, so that it affects no other servers."""

from __future__ import annotations

import os
import re
import shutil
import socket
import subprocess
import sys
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest

from hashslot.ports import lease_ports
from tests.support.servers import REPOSITORY
from tests.support.waiting import PATIENCE
from tests.support.writers import RedirectingClient

EXAMPLE = REPOSITORY / "examples" / "six-node"
PORTS = range(7000, 7006)


class Example:
    """A copy of the example on free ports."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.lease = lease_ports(len(PORTS), "127.0.0.1")
        self.ports = [self.lease[index] for index in range(len(PORTS))]
        shutil.copytree(EXAMPLE, directory, ignore=shutil.ignore_patterns("data", "__pycache__"))
        changes = {str(old): str(new) for old, new in zip(PORTS, self.ports, strict=True)}
        changes["socket_timeout=0.5"] = f"socket_timeout={PATIENCE}"  # A busy machine causes no failed write.
        old_texts = re.compile("|".join(map(re.escape, changes)))
        for path in directory.iterdir():  # In one pass, because a new port such as 17001 contains an old one.
            path.write_text(old_texts.sub(lambda old: changes[old[0]], path.read_text()))

    def run(self, script: str, *words: str) -> subprocess.CompletedProcess[str]:
        with self.start(script, *words) as process:
            out, err = process.communicate(timeout=200)
        return subprocess.CompletedProcess(words, process.returncode, out, err)

    def start(self, script: str, *words: str) -> subprocess.Popen[str]:
        environment = {**os.environ, "PYTHONPATH": os.pathsep.join([str(REPOSITORY), str(REPOSITORY / "tools")])}
        environment["TMPDIR"] = str(self.directory.parent)  # The example locks its ports there, beside this test.
        return subprocess.Popen(
            [sys.executable, str(self.directory / script), *words],
            stdout=subprocess.PIPE,
            stderr=subprocess.PIPE,
            text=True,
            env=environment,
        )


@pytest.fixture
def example(tmp_path: Path) -> Iterator[Example]:
    one = Example(tmp_path / "six-node")
    try:
        yield one
    finally:
        one.run("six_node.py", "clean")
        for pid_file in one.directory.glob("data/*/node.pid"):  # There are files only if clean has failed.
            os.kill(int(pid_file.read_text()), 9)
        one.lease.release()


def test_the_example_from_start_to_clean(example: Example) -> None:
    started = example.run("six_node.py", "start")
    assert started.returncode == 0, started.stdout + started.stderr
    assert "cluster_state:ok on all 6 nodes, replicas in sync" in started.stdout
    assert started.stdout.count("replica of ") == 3

    client = example.run("client.py")
    assert client.returncode == 0, client.stdout + client.stderr
    assert "visits:Bologna   = 1   slot  1579" in client.stdout
    assert "['umbrella', '12.50']" in client.stdout

    # The writing client reports the outage until a replica has replaced the master.
    with example.start("client.py", "watch") as writer:
        assert writer.stdout is not None
        assert writer.stdout.readline() == "50 writes\n"
        os.kill(int((example.directory / f"data/{example.ports[1]}/node.pid").read_text()), 9)
        story: list[str] = []
        while not story or not story[-1].startswith("works again"):
            line = writer.stdout.readline()
            assert line, writer.communicate()
            if not line.endswith(" writes\n"):
                story.append(line)
        writer.kill()
    assert story[0].startswith("write failed: ")
    assert len(story) == 2
    assert re.fullmatch(r"works again after \d+\.\d seconds\n", story[1])

    # After a stop and a start, the cluster has the same nodes and data.
    stopped = example.run("six_node.py", "stop")
    assert stopped.returncode == 0 and stopped.stdout.count("stopped") == 5
    assert "no node is running" in example.run("six_node.py", "status").stdout
    again = example.run("six_node.py", "start")
    assert again.returncode == 0, again.stdout + again.stderr
    assert "Performing hash slots allocation" not in again.stdout
    with closing(RedirectingClient(example.ports)) as reader:  # The replica of a master that starts late takes over.
        assert reader.call("visits:Bologna", "GET", "visits:Bologna", slot=1579) == b"1"

    cleaned = example.run("six_node.py", "clean")
    assert cleaned.returncode == 0
    assert not (example.directory / "data").exists()


def test_a_port_in_use_is_named(example: Example) -> None:
    with socket.create_server(("127.0.0.1", example.ports[2])):
        started = example.run("six_node.py", "start")
    assert started.returncode == 1
    assert f"a port of {example.ports[0]}..{example.ports[5]}, or its bus port 10000 above, is in use" in started.stderr
