"""The commands that stand for SPOP in the replication stream."""

from __future__ import annotations

import pytest

from tests.support.servers import OurNode


@pytest.mark.slow
@pytest.mark.parametrize(("compat_mode", "commands"), [("redis-7.0", 1025), ("redis-8.0", 2)])
def test_popped_members_travel_together(compat_mode: str, commands: int) -> None:
    with OurNode(compatible_with=compat_mode, appendonly="yes", appendfsync="always") as node:
        node.call("SADD", "s", *range(2000))
        node.call("SPOP", "s", 1025)

        files = (node.directory / "appendonlydir").glob("*.incr.aof")
        assert sum(file.read_bytes().count(b"SREM") for file in files) == commands
