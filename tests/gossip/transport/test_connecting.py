"""Tests of opening a TCP connection."""

from __future__ import annotations

import gc
import socket

import pytest
import trio

from cluster.gossip.transport.connecting import open_connection


@pytest.mark.parametrize("is_urgent", [False, True])
def test_refused_connection_leaves_no_reference_cycle(is_urgent: bool) -> None:
    """The node freezes objects that live for a second, so a cycle for each crashed peer and tick would stay."""

    async def count_garbage(port: int) -> int:
        gc.collect(0)
        for _ in range(20):
            with pytest.raises(ConnectionRefusedError):
                await open_connection("127.0.0.1", port, "", is_urgent=is_urgent)
        return gc.collect(0)

    was_enabled = gc.isenabled()
    gc.disable()
    try:
        with socket.socket() as closed:
            closed.bind(("127.0.0.1", 0))
            assert trio.run(count_garbage, closed.getsockname()[1]) < 20
    finally:
        if was_enabled:
            gc.enable()
