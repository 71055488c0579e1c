"""The steps that end, stop and start processes, and that change clocks. A step that does not apply does nothing."""

from __future__ import annotations

import functools
from collections.abc import Callable, Iterator
from typing import Any, Final

from cluster.simulation.machines.node import Node
from cluster.simulation.steps.flow import Steps, Wait
from cluster.simulation.world import WAIT_MS_MAX, World

REPEAT_MS: Final = 1000
_HOOK_MS: Final = 25
_INSTRUCTIONS_PER_HOOK: Final = 100_000


def for_each(action: Callable[..., object]) -> Callable[..., None]:
    """Return a step that calls ``action`` with each of its machines, and with its values."""

    def step(_world: World, nodes: list[Node], *values: Any) -> None:
        for node in nodes:
            action(node, *values)

    return step


def stop(world: World, nodes: list[Node], *options: str) -> Iterator[Wait]:
    """Send SIGTERM, or SHUTDOWN with these options, and wait for the end. A server can refuse for a while."""
    processes = [node.process for node in nodes]
    for _ in range(WAIT_MS_MAX // REPEAT_MS):
        for node, process in zip(nodes, processes, strict=True):
            if process.is_alive and not node.is_stopping:
                node.try_command("SHUTDOWN", *options) if options else node.shut_down()
        yield Wait(REPEAT_MS, lambda: not any(process.is_alive for process in processes))
        if not any(process.is_alive for process in processes):
            return
    world.fail(f"{nodes} have not stopped")


def freeze(world: World, nodes: list[Node], duration_ms: int = 0) -> None:
    """Send SIGSTOP. SIGCONT follows after the time, or with the step ``thaw``."""
    for node in nodes:
        node.stop()
        if duration_ms:
            world.scheduler.after(duration_ms, node.resume)


def leave(world: World, nodes: list[Node]) -> None:
    """Let nodes that are down stay away, and wait until the others serve without them."""
    world.away += nodes
    for node in nodes:
        peers = [other.state.nodes.get(node.node_id) for other in world.present if node.in_cluster]
        masters = sum(other.in_cluster and other.state.myself.slot_count > 0 for other in world.present)
        world.run_until(lambda: all(peer is None or peer.is_fail or (masters < 2 and peer.is_pfail) for peer in peers))  # noqa: B023
    world.check()


def come_back(world: World, nodes: list[Node]) -> None:
    """Start nodes that have been away."""
    for node in nodes:
        if node in world.away:
            world.away.remove(node)
        node.start_when_down()


def read_files(world: World, _nodes: list[Node]) -> None:
    """End a script: start each server alone, so that the checker checks what it loads, and then switch it off for
    good.
    """
    world.clients.is_reading = False
    for machine in world.machines:
        machine.kill()
    for node in world.present:
        node.start_when_down()
        world.run_while(lambda: not node.has_started, f"{node} does not start from its files")  # noqa: B023
        node.kill()
    for node in list(world.nodes):
        world.retire(node)


def busy_script(node: Node, duration_ms: int) -> None:
    """Run a script that writes nothing, and computes for so long.

    Computation takes no virtual time, so the process sleeps whenever Lua's count hook calls it during this script.
    """
    if not node.is_ready or not node.is_awake:
        return
    scripting, process = node.server.scripting, node.process
    interrupt = functools.partial(type(scripting).interrupt, scripting)

    def interrupt_later() -> int | None:
        process.sleep(_HOOK_MS / 1000)
        return interrupt()

    scripting.interrupt = interrupt_later  # type: ignore[method-assign]
    script = f"for _ = 1, {duration_ms // _HOOK_MS * _INSTRUCTIONS_PER_HOOK} do end"
    node.request([["EVAL_RO", script, 0]], lambda _replies: None)
    process.run_now()


def _start(node: Node) -> None:
    if node not in node.world.away:
        node.start_when_down()


def start_others(world: World, nodes: list[Node]) -> None:
    for node in world.present:
        if node not in nodes:
            node.start_when_down()


def _crash_later(node: Node, calls: int, how: str = "") -> None:
    if node.is_running:
        node.crash_later(calls, cuts_power=how == "power")


def _shift_clock(node: Node, shift_ms: int) -> None:
    node.world.checker.poll()
    node.unix_offset_ms += shift_ms


def _skip_time(node: Node, duration_ms: int) -> None:
    node.clock_offset_ms += duration_ms
    node.unix_offset_ms -= duration_ms


STEPS: Final[Steps] = {
    "start": for_each(_start),
    "start-others": start_others,
    "kill": for_each(Node.kill),
    "cut-power": for_each(Node.cut_power),
    # End the process after so many further writes, sends, syncs and renames; with `power`, by a power cut.
    "crash-later": for_each(_crash_later),
    "terminate": for_each(Node.shut_down),
    "stop": stop,
    "freeze": freeze,
    "thaw": for_each(Node.resume),
    "busy-script": for_each(busy_script),
    "leave": leave,
    "come-back": come_back,
    "read-files": read_files,
    # Move the wall clock. The monotonic clock does not jump.
    "shift-clock": for_each(_shift_clock),
    # Move only the monotonic clock, so that a long wait of the process ends without its cost.
    "skip-time": for_each(_skip_time),
    # Let both clocks gain so many milliseconds in a second.
    "speed-clock": for_each(Node.set_clock_gain),
}
