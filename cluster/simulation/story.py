"""Stories: lists of steps, as text. A seed draws one (draw.py), and the folder ``stories`` has fixed ones.

    cluster 2 2 2; clients strings
    name master0 =victim; partition victim; wait 500..1500
    send replica0 CLUSTER FAILOVER FORCE
    heal

Steps       A step is a name from steps/table.py, then machines, then values. A semicolon or a line ends it, and
            `` # `` begins a comment. ``meanwhile STEP, STEP`` runs steps in the background.
Machines    steps/machine_names.py lists their names. A step does nothing if a name stands for no machine. An
            expectation fails then.
Values      ``100..500`` is a number that the seed draws, and ``a|b`` one of the words. ``slot2`` is the third slot in
            use. ``id:node1``, ``ip:node1`` and ``at:node1`` are the id, the address, and both address and port.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator
from typing import Final, NamedTuple

import attrs

from cluster.simulation.machines.node import PORT, Configuration, Node
from cluster.simulation.steps.flow import Wait
from cluster.simulation.steps.machine_names import machines_named
from cluster.simulation.steps.table import STEPS
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.world import World, close_worlds

EVENTS_MAX: Final = 3_000_000
"""The number of events after which a story fails. A loop of messages would not let it end."""
_FACTS: Final[dict[str, Callable[[Node], str]]] = {
    "id": lambda node: node.node_id,
    "ip": lambda node: node.ip,
    "at": lambda node: f"{node.ip}:{PORT}",
}


def steps_in(text: str) -> tuple[str, ...]:
    """Return the steps of a text."""
    steps = (step.strip() for line in text.splitlines() for step in f" {line}".partition(" # ")[0].split(";"))
    return tuple(filter(None, steps))


@attrs.frozen
class Story:
    """All that determines a simulation."""

    seed: int
    steps: tuple[str, ...]
    settings: Configuration = attrs.field(factory=dict)
    """Directives for all nodes. The steps can replace them."""


class Outcome(NamedTuple):
    """The outcome of a story without a failure."""

    duration_ms: int
    writes: int
    lost: dict[str, int]
    """The number of times that an item has lost writes in each window."""

    def __str__(self) -> str:
        lost = ", ".join(f"{count} in the window {name!r}" for name, count in self.lost.items()) or "none"
        return f"{self.duration_ms / 1000:.1f} virtual seconds, {self.writes} writes acknowledged, lost: {lost}"


def tell(story: Story, on_trace: Callable[[str], None] | None = None) -> Outcome:
    """Run a story in a new world, and heal that at the end. Raises AssertionError if the judge objects."""
    world = World(story.seed, **story.settings)
    world.on_trace, world.scheduler.events_max = on_trace, EVENTS_MAX
    try:
        for step in story.steps if story.steps[-1] == "heal" else (*story.steps, "heal"):
            perform(world, step)
    finally:
        close_worlds()
    replies = world.judge.replies
    return Outcome(world.now_ms - EPOCH_MS, replies.writes, dict(sorted((+replies.lost).items())))


def perform(world: World, text: str) -> None:
    """Run steps in a world, one after the other."""
    for step in steps_in(text):
        for wait in _begin(world, step):
            world.scheduler.run_until(world.now_ms + wait.limit_ms, wait.until or bool)


def _in_background(world: World, steps: Iterable[str]) -> None:
    waits = (wait for step in steps for wait in _begin(world, step))

    def advance() -> None:
        if (wait := next(waits, None)) is None:
            world.scripts -= 1
        elif wait.until is None:
            world.scheduler.after(wait.limit_ms, advance)
        else:
            world.when(wait.until, wait.limit_ms, advance)

    world.scripts += 1
    advance()


def _begin(world: World, step: str) -> Iterator[Wait]:
    """Run one step, and yield the times for which it waits."""
    if step.startswith("meanwhile "):
        _in_background(world, step.removeprefix("meanwhile ").split(", "))
        return
    name, *words = (world.rng.choice(word.split("|")) if "|" in word else word for word in shlex.split(step))
    if name not in STEPS:
        raise ValueError(f"no step has the name {name!r}")
    groups: list[list[Node]] = []
    while words and (group := machines_named(world, words[0])) is not None:
        groups.append(group)
        del words[0]
    nodes = list(dict.fromkeys(node for group in groups for node in group))
    values = [_value_of(world, word) for word in words]
    if name == "name" or (all(groups) and None not in values):
        world.trace("world", " ".join(["STEP", name, *map(str, (*nodes, *values))]))
        yield from STEPS[name](world, nodes, *values) or ()
    elif name.startswith("expect"):
        world.fail(f"a name in {step!r} stands for no machine")


def _value_of(world: World, word: str) -> int | str | None:
    if re.fullmatch(r"-?\d[\d_]*", word):
        return int(word)
    if bounds := re.fullmatch(r"(-?\d+)\.\.(-?\d+)", word):
        return world.rng.randint(int(bounds[1]), int(bounds[2]))
    if slot := re.fullmatch(r"slot(\d+)", word):
        return world.slots[int(slot[1]) % len(world.slots)]
    fact, _, name = word.partition(":")
    if fact in _FACTS and (nodes := machines_named(world, name)) is not None:
        return _FACTS[fact](nodes[0]) if nodes and (fact != "id" or nodes[0].in_cluster) else None
    return word
