"""The steps that run any command of the real CLI, and the faults that hit the CLI."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from cluster.simulation.machines.cli import RUN_MS_MAX, Cli
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.steps.flow import PATIENCE_MS, Steps, Wait
from cluster.simulation.world import World


def _run(machine: Cli, words: tuple[int | str, ...]) -> Iterator[Wait]:
    machine.start(*words)
    yield Wait(RUN_MS_MAX, lambda: not machine.is_running)
    if machine.is_running:
        machine.world.fail(f"{machine} still runs: {machine.lines[-3:]}")


def cli(world: World, _nodes: list[Node], *words: int | str) -> Iterator[Wait]:
    """Run a command to its end, whatever its exit status is. Name nodes as ``at:node1`` or ``id:node1``."""
    return _run(world.cli.beside() if world.cli.is_running else world.cli, words)


def colleague(world: World, _nodes: list[Node], *words: int | str) -> Iterator[Wait]:
    """Run a command as a second operator, so that an operation can use the CLI concurrently."""
    return _run(world.cli.beside(), words)


def expect_status(world: World, _nodes: list[Node], status: int, text: str = "") -> None:
    """Fail unless the last command has ended with this exit status, and has printed this text."""
    if world.cli.status != status or not world.cli.has_printed(text):
        world.fail(f"the CLI has the status {world.cli.status}, not {status} with {text!r}: {world.cli.lines[-3:]}")


def until_cli(world: World, _nodes: list[Node], text: str = "", limit_ms: int = PATIENCE_MS) -> Iterator[Wait]:
    """Wait until the CLI runs, and has printed this text. Go on after the limit in any case."""
    yield Wait(limit_ms, lambda: world.cli.is_running and world.cli.has_printed(text))


def until_step(world: World, _nodes: list[Node], count: int) -> Iterator[Wait]:
    """Wait until the running command has sent so many further steps, or has ended."""
    last = world.cli.steps + count
    yield Wait(PATIENCE_MS, lambda: world.cli.steps >= last or not world.cli.is_running)


def kill_cli(world: World, _nodes: list[Node], calls: int = 0) -> None:
    """End the running command after so many further requests and writes."""
    world.cli.crash_later(calls)


def lose_stream(world: World, nodes: list[Node], how: str) -> None:
    """Drop what a master has yet to send to its replicas. It is then ``killed``, or ``replaced`` by a TAKEOVER.

    A master of a durable shard, or one without cluster mode, is always killed.
    """
    master = nodes[0]
    successors = [node for node in world.present if node.is_ready and node.master is master is not node]
    ends = [end for end in master.endpoints if end.peer and end.peer.host in successors and end.port == PORT]
    if how == "replaced" and successors and master.in_cluster and not master.is_durable:
        for end in ends:  # A master without replicas would confirm writes until it hears of its successor.
            assert end.peer is not None
            end.stalled_until_ms = end.peer.stalled_until_ms = world.now_ms + PATIENCE_MS
        successors[0].try_command("CLUSTER", "FAILOVER", "TAKEOVER")
    else:
        for end in ends:
            world.network.reset(end)
        master.kill()


STEPS: Final[Steps] = {
    "tool": cli,
    "colleague": colleague,
    "expect-status": expect_status,
    "until-tool": until_cli,
    "until-step": until_step,
    "lose-stream": lose_stream,
    "kill-tool": kill_cli,
    # Drop all packets between the CLI and these machines, until `repair-network`.
    "cut-tool": lambda world, nodes: world.cli.cut_off(*nodes),
    # Break the CLI's connections to these machines.
    "reset-tool": lambda world, nodes: world.cli.reset(*nodes),
}
