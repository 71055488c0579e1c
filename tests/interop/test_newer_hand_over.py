"""``hand-over`` moves a running cluster from Redis 8 to Valkey 9 and back, through nodes of ours."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import ExitStack
from typing import Any

import pytest

from tests.interop.test_hand_over import hand_over, members
from tests.interop.test_newer_data import all_data, data
from tests.support.clusters import ClusterFixture, key_slot, slot_ranges
from tests.support.every_type import run
from tests.support.servers import Kind, Server, hashslot_cli, make_server
from tests.support.writers import ContinuousWriter

pytestmark = pytest.mark.newer_servers

KEYS = [f"written:{number}" for number in range(100)]
WAY: tuple[tuple[Kind, dict[str, str]], ...] = (
    ("ours", {"compatible_with": "redis-8.0"}),
    ("valkey-9.1", {}),
    ("ours", {"compatible_with": "valkey-9.1"}),
    ("redis-8.0", {}),
)


def fill(masters: Sequence[Server]) -> None:
    commands = [command for command in all_data() if command[0] != "SELECT"]
    with masters[0].raw() as connection:
        keys = [connection.ask("COMMAND", "GETKEYS", *command) for command in commands]
    for master, (first, last) in zip(masters, slot_ranges(len(masters)), strict=True):
        is_here = [not isinstance(found, list) or first <= key_slot(found[0]) <= last for found in keys]
        run(master, [command for command, wanted in zip(commands, is_here, strict=True) if wanted])


def unchanging_data(masters: Sequence[Server]) -> dict[Any, Any]:
    written = {(0, key.encode()) for key in KEYS}
    return {name: fact for master in masters for name, fact in data(master, (0,)).items() if name not in written}


@pytest.mark.slow
def test_from_redis_8_to_valkey_9_and_back_under_load() -> None:
    with ClusterFixture(masters=2, kind="redis-8.0") as cluster, ExitStack() as stack:
        old = cluster.prevent_failovers().nodes
        fill(old)
        expected = unchanging_data(old)
        stages = [
            [stack.enter_context(make_server(kind, cluster=True, cluster_node_timeout=10_000, **mode)) for _ in old]
            for kind, mode in WAY
        ]

        direct = hashslot_cli("hand-over", "--yes", old[0].address, *(node.address for node in stages[1]))
        assert "(Valkey 9.1." in direct.stdout + direct.stderr
        assert "Hashslot nodes first" in direct.stdout + direct.stderr

        with ContinuousWriter([old[0].port], KEYS, key_slot, pause=0.005) as writer:
            for new in stages:
                hand_over(old, new)
                assert unchanging_data(new) == expected
                writer.wait_for_writes(len(KEYS))
                assert members(new) == {node.port for node in new}
                for node in old:
                    node.stop()
                old = new
            account = writer.stop()
        assert account.failures == []
        found = {key.decode(): node.call("GET", key).decode() for node in old for key in node.call("KEYS", "written:*")}
        assert found == account.acknowledged
