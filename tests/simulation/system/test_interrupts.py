"""An exception from a signal, as with Ctrl-C, while a node has its turn."""

from __future__ import annotations

import pytest

from cluster.base.machine import MACHINE
from cluster.simulation.system import threads
from cluster.simulation.world import World


def test_an_interrupt_waits_for_the_end_of_the_turn(monkeypatch: pytest.MonkeyPatch) -> None:
    world = World(1)
    world.start_servers(1)
    thread, acquire, real_files = world.nodes[0].process.threads[0], threads.acquire, MACHINE.files
    waits = []

    def interrupted(lock, *arguments):
        if lock is thread._end_of_turn:
            waits.append(MACHINE.files is real_files)
            if len(waits) == 1:
                raise KeyboardInterrupt
        return acquire(lock, *arguments)

    monkeypatch.setattr(threads, "acquire", interrupted)
    with pytest.raises(KeyboardInterrupt):
        thread.resume()

    assert waits == [False, False]
    assert world.nodes[0].command("PING") == b"PONG"
