"""The commands that an operator sends to nodes by hand."""

from __future__ import annotations

from typing import Final

from cluster.errors import CommandError
from cluster.simulation.swarm.machines.node import Node
from cluster.simulation.swarm.steps.flow import Steps
from cluster.simulation.swarm.steps.processes import for_each
from cluster.simulation.swarm.world import WAIT_MS_MAX, World


def new_history(node: Node) -> None:
    """Give the stream of a master a new id, and disconnect its replicas. They load a full copy."""
    if node.is_master and node.is_awake and not node.is_loading:
        node.request([["DEBUG", "CHANGE-REPL-ID"], ["CLIENT", "KILL", "TYPE", "replica"]], lambda _replies: None)
        node.process.run_now()


def flush(world: World, nodes: list[Node], *options: str) -> None:
    """Send FLUSHALL to masters while the clients wait, and expect that their items are gone."""
    replies = world.judge.replies
    with world.clients.stopped():
        for node in nodes:
            items = [item for item in world.clients.items if node.claims(item.slot)]
            for item in items:
                replies.allow(item, [None])
            try:
                is_done = node.command("FLUSHALL", *options, wait_ms=WAIT_MS_MAX) == b"OK"
            except CommandError:
                is_done = False
            for item in items if is_done else ():
                if node.claims(item.slot):  # FLUSHALL waits for the switch of a whole move.
                    replies.expect(item, [None])


STEPS: Final[Steps] = {
    # Send any command, and do not wait for its reply. The trace shows a refusal.
    "send": for_each(Node.order),
    "new-history": for_each(new_history),
    "flush": flush,
}
