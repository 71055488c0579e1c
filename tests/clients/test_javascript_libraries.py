"""ioredis and node-redis. Each program beside this file makes its own assertions."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

import pytest

import hashslot


def _run(program: str, servers: hashslot.ServerSet) -> None:
    kind = "cluster" if isinstance(servers, hashslot.Cluster) else "node"
    command = ["node", Path(__file__).with_name(program), kind]
    result = subprocess.run(command, env=os.environ | servers.environment, capture_output=True, text=True, check=False)
    assert (result.returncode, result.stdout) == (0, "passed\n"), result.stderr


@pytest.mark.parametrize("program", ["ioredis_commands.js", "node_redis_commands.js"])
def test_commands(servers: hashslot.ServerSet, program: str) -> None:
    _run(program, servers)


def test_node_redis_reads_from_its_cache_until_the_key_changes(servers: hashslot.ServerSet) -> None:
    _run("node_redis_cache.js", servers)
