"""Recorded runs for the tests: a client on a machine of its own, and the data of a page."""

from __future__ import annotations

import json
import re
from pathlib import Path
from typing import Any

import hiredis

from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.recording.page import write_page
from cluster.simulation.recording.recorder import Recording
from cluster.simulation.script import perform
from cluster.simulation.system.host import Host
from cluster.simulation.system.network import Endpoint
from cluster.simulation.world import World, close_worlds

HOSTILE = (
    b"</script><script>window.hacked=1</script>",
    b"<!--<script>",
    b"<img src=x onerror=window.hacked=1>",
    b"{{script}}",
    "a\u2028b\u202ec".encode(),
    b"\xff\x00\r\n",
    b"x" * 100_000,
)


class Run:
    """A recorded world with the machine ``app0``."""

    def __init__(self, steps: str) -> None:
        self.world = World(0)
        self.recording = Recording(self.world)
        self.host = Host(self.world.network, "app0", "10.7.0.1")
        self.steps(steps)

    def steps(self, text: str) -> None:
        perform(self.world, text)

    def connect(self, index: int = 0, port: int = PORT) -> Link:
        return Link(self, self.world.nodes[index], port)

    def suspects(self) -> list[tuple[str, str]]:
        """End the run, and return the kind and the request of each suspect."""
        close_worlds()
        return [(suspect.kind, suspect.request.text) for suspect in self.recording.suspects()]

    def page(self, directory: Path, failure: str = "") -> Path:
        close_worlds()
        write_page(self.recording, path := directory / "run.html", title="A <b>run</b>", failure=failure)
        return path


class Link:
    """A connection of ``app0``, which reads no reply."""

    def __init__(self, run: Run, node: Node, port: int) -> None:
        self._world, self.end = run.world, Endpoint(run.host)
        run.world.network.connect(self.end, node.ip, port)
        run.world.run(10)

    def send(self, *commands: str | tuple[bytes, ...]) -> Link:
        """Send a pipeline, and let the time of its replies pass."""
        words = [tuple(each.split()) if isinstance(each, str) else each for each in commands]
        self._world.network.send(self.end, b"".join(map(hiredis.pack_command, words)))
        self._world.run(20)
        return self


def lose_two_writes() -> Run:
    """Return a run in which the successor lacks the invoice 2 and the order ``pear``."""
    run = Run("servers 2")
    link = run.connect().send("INCR invoice")
    run.steps("partition node0")
    link.send("INCR invoice").send("SET invoice 7 NX").send("RPUSH orders pear")
    run.steps("cut-power node0; send node1 REPLICAOF NO ONE")
    run.connect(1).send("INCR invoice")
    return run


def data_of(page: Path) -> Any:
    """Return the data in a page. The kind and the text of each event stand in place of their numbers."""
    found = re.search(r'id="data">(.*?)</script>', page.read_text(encoding="utf-8"), re.S)
    assert found is not None
    data = json.loads(found[1])
    for row in data["events"]:
        row[1], row[3] = data["texts"][row[1]], data["texts"][row[3]]
    return data
