"""Test of examples/sentinel with the commands of its README, on other ports, so that it affects no other servers."""

from __future__ import annotations

import os
import re
import shutil
import subprocess
import sys
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.ports import lease_port
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

EXAMPLE = REPOSITORY / "examples" / "sentinel"
PORTS = (*range(7100, 7103), *range(7110, 7113), 7120, 7121)


class Example:
    """A copy of the example with reserved ports."""

    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.leases = [lease_port() for _ in PORTS]
        shutil.copytree(EXAMPLE, directory, ignore=shutil.ignore_patterns("data", "__pycache__"))
        ports = {str(port): str(lease.port) for port, lease in zip(PORTS, self.leases, strict=True)}
        for path in directory.iterdir():  # In one pass, because a new port such as 17101 contains an old one.
            path.write_text(re.sub("|".join(ports), lambda old: ports[old[0]], path.read_text()))

    def run(self, word: str) -> str:
        environment = {**os.environ, "PYTHONPATH": str(REPOSITORY)}
        done = subprocess.run(
            [sys.executable, str(self.directory / "sentinel.py"), word],
            capture_output=True,
            text=True,
            env=environment,
            timeout=200,
            check=False,
        )
        assert done.returncode == 0, done.stdout + done.stderr
        return done.stdout


@pytest.fixture
def example(tmp_path: Path) -> Iterator[Example]:
    one = Example(tmp_path / "sentinel")
    try:
        yield one
    finally:
        one.run("clean")
        for lease in one.leases:
            lease.release()


def test_the_example_from_start_to_clean(example: Example) -> None:
    started = example.run("start")
    first = example.leases[0].port
    assert f"node {first}       master of 2" in started
    assert started.count(f"replica of {first}, link up") == 2

    pid_file = example.directory / "data" / str(first) / "node.pid"
    os.kill(int(pid_file.read_text()), 9)
    eventually(lambda: "master of 1" in example.run("status"), interval=0.5)

    assert example.run("start").count("link up") == 2
    assert example.run("stop").count("stopped") >= 6
