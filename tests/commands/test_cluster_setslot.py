"""CLUSTER SETSLOT with several slots, which Redis lacks."""

from __future__ import annotations

from unittest.mock import Mock

import pytest

from cluster.base.errors import CommandError
from cluster.commands.management.cluster_setslot import cluster_setslot
from tests.support.engines import EngineHarness, node_id


def test_only_the_command_for_one_slot_replaces_the_target_of_a_migration() -> None:
    bench = EngineHarness(slots=range(5), epoch=1)
    a, b = bench.peer("a"), bench.peer("b")
    server = Mock(cluster=bench.state, engine=bench.engine, settings=bench.settings, migrations=None)
    server.bus.apply_and_save = lambda operation, _scope: operation()

    def open_slots(slots: bytes, target: str) -> None:
        client = Mock(server=server, is_plain=False, is_master_link=False)
        cluster_setslot(client, [b"cluster", b"setslot", slots, b"migrating", node_id(target).encode()])

    open_slots(b"1-2", "a")
    open_slots(b"1-3", "a")
    with pytest.raises(CommandError, match="Slot 1 is already migrating"):
        open_slots(b"0-1", "b")
    open_slots(b"3", "b")

    assert bench.state.migrating == {1: a, 2: a, 3: b}
