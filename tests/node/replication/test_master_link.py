"""Tests of a replica's link to its master, where the order of trio's tasks matters."""

from __future__ import annotations

from types import SimpleNamespace
from typing import Any

import pytest
import trio
import trio.testing

from cluster.node.replication.master_link import ReplicaLink
from cluster.store.replication.link import SnapshotHeader
from tests.support.sessions import ServerHarness


@pytest.fixture
def bench_settings() -> dict[str, str]:
    return {"repl_diskless_load": "swapdb"}


@pytest.mark.parametrize("closes", [False, True])
def test_a_load_begins_after_lost_writes_are_saved_only_if_the_link_is_open(bench: ServerHarness, closes: bool) -> None:
    """REPLICAOF NO ONE can close the link after its task was woken, and before that task runs."""
    link: Any = ReplicaLink(bench.server, "127.0.0.1", 1)
    link._loads_directly = True
    link._prepare_receiver("a" * 40, 0)
    saved = trio.Event()
    link._lost_writes = SimpleNamespace(wait=saved.wait)

    async def receive_header() -> None:
        with link._scope:
            await link._take_snapshot(SnapshotHeader(100))

    async def main() -> None:
        async with trio.open_nursery() as nursery:
            nursery.start_soon(receive_header)
            await trio.testing.wait_all_tasks_blocked()
            saved.set()
            if closes:
                link.close()

    trio.run(main)

    assert bench.connect().ask("PING").startswith(b"+PONG" if closes else b"-LOADING")
