"""The commands that an operator sends to nodes by hand."""

from __future__ import annotations

from typing import Final

from cluster.simulation.clients.connection import Connection, Reply
from cluster.simulation.clients.keys import tag_of
from cluster.simulation.clients.writes import Commands
from cluster.simulation.machines.node import Node
from cluster.simulation.steps.flow import Steps
from cluster.simulation.steps.processes import for_each
from cluster.simulation.world import WAIT_MS_MAX, World


def new_history(node: Node) -> None:
    """Give the stream of a master a new id, and disconnect its replicas. They load a full sync."""
    if node.is_master and node.is_awake and not node.is_loading:
        node.request([["DEBUG", "CHANGE-REPL-ID"], ["CLIENT", "KILL", "TYPE", "replica"]], lambda _replies: None)
        node.process.run_now()


def fill_stream(node: Node, size_bytes: int, database: int = 0) -> None:
    """Let a master write a key of this size and delete it, in one transaction."""
    slots = [slot for slot in node.world.slots if node.serves(slot)]
    if slots:
        key = tag_of(slots[0]) + b"filler"
        writes: Commands = [["MULTI"], ["SET", key, bytes(size_bytes)], ["DEL", key], ["EXEC"]]
        port = node.settings.cluster_plain_port if database else 0
        node.request([["SELECT", database], *writes, ["SELECT", 0]], lambda _replies: None, port)
        node.process.run_now()


def slow_save(node: Node, duration_ms: int) -> None:
    """Begin a background save, or a rewrite of the append-only file, whose child runs for so long."""
    if node.is_ready:
        usual_ms, node.child_ms = node.child_ms, duration_ms
        node.try_command("BGREWRITEAOF" if node.settings.appendonly and node.world.rng.random() < 0.6 else "BGSAVE")
        node.child_ms = usual_ms


def flush(world: World, nodes: list[Node], *options: str) -> None:
    """Send FLUSHALL to masters while the clients wait. The checker takes it for a write of each item."""
    with world.clients.stopped():
        for node in nodes:
            if any(map(node.serves, world.slots)):
                _flush(world, node, options)


def _flush(world: World, node: Node, options: tuple[str, ...]) -> None:
    checker, answers = world.checker, list[Reply]()
    attempts = [checker.replies.sent(item, node, [None], ()) for item in world.clients.items if node.claims(item.slot)]
    for attempt in attempts:
        checker.promises.overwritten(attempt.item)

    def on_replies(replies: list[Reply]) -> None:
        answers.extend(replies)
        if replies[-1] == b"OK":
            checker.files.flushed(node)
            for attempt in attempts:
                if node.claims(attempt.item.slot):  # FLUSHALL waits for the switch of an atomic slot migration.
                    checker.replies.acknowledged_write(attempt, None)

    connection = Connection(node, node.settings.port)
    connection.send([["CLIENT", "DURABLE", "ON"], ["FLUSHALL", *options]], on_replies)
    node.process.run_now()
    world.run_while(lambda: not answers, f"{node} does not answer FLUSHALL", WAIT_MS_MAX)
    connection.close()


def disable_default_user(world: World, nodes: list[Node], duration_ms: int) -> None:
    """Refuse new logins for a while. The clients wait, but the open connections of other machines must keep working."""
    with world.clients.stopped():
        for node in nodes:
            node.command("ACL", "SETUSER", "default", "off")
        world.run(duration_ms)
        for node in nodes:
            if not node.try_command("ACL", "SETUSER", "default", "on"):
                world.fail(f"{node} refuses the connection that has disabled its user")


STEPS: Final[Steps] = {
    # Send any command, and do not wait for its reply. The trace shows a refusal.
    "send": for_each(Node.try_command),
    "new-history": for_each(new_history),
    "fill-stream": for_each(fill_stream),
    "slow-save": for_each(slow_save),
    "flush": flush,
    "disable-default-user": disable_default_user,
}
