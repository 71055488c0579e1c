"""The steps that run any command of the real tool, and the faults that hit the tool."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.machines.cli import RUN_MS_MAX, Tool
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.steps.flow import PATIENCE_MS, Steps, Wait
from cluster.simulation.world import World


def _run(machine: Tool, words: tuple[int | str, ...]) -> Iterator[Wait]:
    machine.start(*words)
    yield Wait(RUN_MS_MAX, lambda: not machine.is_running)
    if machine.is_running:
        machine.world.fail(f"{machine} still runs: {machine.lines[-3:]}")


def tool(world: World, _nodes: list[Node], *words: int | str) -> Iterator[Wait]:
    """Run a command to its end, whatever its exit status is. Name nodes as ``at:node1`` or ``id:node1``."""
    return _run(world.tool.beside() if world.tool.is_running else world.tool, words)


def colleague(world: World, _nodes: list[Node], *words: int | str) -> Iterator[Wait]:
    """Do the same as a second operator, so that an operation can use the tool meanwhile."""
    return _run(world.tool.beside(), words)


def expect_status(world: World, _nodes: list[Node], status: int, text: str = "") -> None:
    """Fail unless the last command has ended with this exit status, and has printed this text."""
    if world.tool.status != status or not world.tool.has_printed(text):
        world.fail(f"the tool has the status {world.tool.status}, not {status} with {text!r}: {world.tool.lines[-3:]}")


def until_tool(world: World, _nodes: list[Node], text: str = "", limit_ms: int = PATIENCE_MS) -> Iterator[Wait]:
    """Wait until the tool runs, and has printed this text. Go on after the limit in any case."""
    yield Wait(limit_ms, lambda: world.tool.is_running and world.tool.has_printed(text))


def until_step(world: World, _nodes: list[Node], count: int) -> Iterator[Wait]:
    """Wait until the running command has sent so many further steps, or has ended."""
    last = world.tool.steps + count
    yield Wait(PATIENCE_MS, lambda: world.tool.steps >= last or not world.tool.is_running)


def kill_tool(world: World, _nodes: list[Node], calls: int = 0) -> None:
    """End the running command after so many further requests and writes."""
    world.tool.crash_later(calls)


def lose_stream(world: World, nodes: list[Node], how: str) -> None:
    """Drop what a master has yet to send to its replicas. It is then ``killed``, or ``replaced`` by a TAKEOVER.

    A master of a durable shard, or one without cluster mode, is always killed.
    """
    master, successors = (
        nodes[0],
        [node for node in world.present if node.is_ready and node.master is nodes[0] is not node],
    )
    ends = [
        end for end in master.endpoints if end.peer is not None and end.peer.host in successors and end.port == PORT
    ]
    if how == "replaced" and successors and master.in_cluster and not master.is_durable:
        for end in ends:  # A master without replicas would confirm writes until it hears of its successor.
            assert end.peer is not None
            end.stalled_until_ms = end.peer.stalled_until_ms = world.now_ms + PATIENCE_MS
        successors[0].order("CLUSTER", "FAILOVER", "TAKEOVER")
    else:
        for end in ends:
            world.network.reset(end)
        master.kill()


STEPS: Final[Steps] = {
    "tool": tool,
    "colleague": colleague,
    "expect-status": expect_status,
    "until-tool": until_tool,
    "until-step": until_step,
    "lose-stream": lose_stream,
    "kill-tool": kill_tool,
    # Drop all packets between the tool and these machines, until `mend`.
    "cut-tool": lambda world, nodes: world.tool.cut_off(*nodes),
    # Break the tool's connections to these machines.
    "reset-tool": lambda world, nodes: world.tool.reset(*nodes),
}
