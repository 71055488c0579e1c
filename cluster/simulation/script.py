"""Parses, validates and runs scenario scripts.

generator.py builds a script from a seed, and ``scripts/`` has fixed ones. For example::

    cluster 2 2 2; clients strings
    name master0 =victim; partition victim; wait 500..1500
    send replica0 CLUSTER FAILOVER FORCE
    heal

A step is a name from steps/table.py, followed by machines and then values. It ends at a semicolon or a newline, and ``
# `` begins a comment. ``meanwhile STEP, STEP`` runs steps in the background. If a machine name (steps/machine_names.py)
matches no machine, an ordinary step does nothing and an expectation fails.

Among the values, ``100..500`` is a random number and ``a|b`` a random choice. ``slot2`` is the third hash slot in use.
``id:node1``, ``ip:node1`` and ``at:node1`` are a node's id, its IP address, and its address and port.

:func:`validate` finds most mistakes before a script runs. A strict script also stops at those that show at run time.
"""

from __future__ import annotations

import re
import shlex
from collections.abc import Callable, Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final, NamedTuple, TypeAlias

import attrs

from cluster.admin.command_line import CommandLineError
from cluster.base.files.text_files import normalized_text
from cluster.simulation.convergence import storing_members
from cluster.simulation.machines.node import PORT, Configuration, Node
from cluster.simulation.steps import table
from cluster.simulation.steps.flow import Wait
from cluster.simulation.steps.machine_names import FIXED_NAMES, is_name, machines_named, unknown_machine_in
from cluster.simulation.steps.table import STEPS, ScriptError
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.world import World, close_worlds

EVENTS_MAX: Final = 3_000_000
"""The number of events after which a script fails. A loop of messages would not let it end."""
_FACTS: Final[dict[str, Callable[[Node], str]]] = {
    "id": lambda node: node.node_id,
    "ip": lambda node: node.ip,
    "at": lambda node: f"{node.ip}:{PORT}",
}
_NAME_NODES: Final = ("CLUSTER", "SENTINEL", "REPLICAOF", "SLAVEOF", "FAILOVER", "MIGRATE")
"""The commands whose arguments name nodes."""
_BAD_COMMAND: Final = re.compile(r" refused: (ERR (?:unknown (?:sub)?command|Unknown option|wrong number of arg).*)")
_NOT_UTF_8: Final = "the file is not UTF-8 text"
_OnSkip: TypeAlias = Callable[[str, list[str]], None]
"""A function that gets a step which does nothing, and its words."""


def steps_in(text: str) -> tuple[str, ...]:
    lines = (re.sub(r"^\s*#.*|\s#(\s.*|$)", "", line) for line in text.splitlines())
    return tuple(filter(None, (step.strip() for line in lines for step in line.split(";"))))


def _background_steps(step: str) -> list[str]:
    """Return the steps behind ``meanwhile``, or none for any other step."""
    return step.removeprefix("meanwhile ").split(", ") if step.startswith("meanwhile ") else []


@attrs.frozen
class Script:
    """All that determines a simulation."""

    seed: int
    steps: tuple[str, ...]
    settings: Configuration = attrs.field(factory=dict)
    """Directives for all nodes. The steps can replace them."""
    is_strict: bool = False
    """True if a machine that has never existed, an unknown command or a refused directive is a ScriptError."""


class Outcome(NamedTuple):
    """The outcome of a script without a failure."""

    duration_ms: int
    writes: int
    lost: dict[str, int]
    """The number of allowed write losses, by loss window."""
    skipped: tuple[str, ...] = ()
    """The steps of a strict script that have done nothing, because a name has stood for no machine."""

    def __str__(self) -> str:
        lost = ", ".join(f"{count} in the window {name!r}" for name, count in self.lost.items()) or "none"
        text = f"{self.duration_ms / 1000:.1f} virtual seconds, {self.writes} writes acknowledged"
        text += f", times that a key lost writes: {lost}"
        return text + "".join(f"\n  {step!r} matched no machine and did nothing" for step in self.skipped)


# -- running --------------------------------------------------------------------------------------------


def run(
    script: Script,
    on_trace: Callable[[str], None] | None = None,
    on_world: Callable[[World], object] | None = None,
    on_step: Callable[[str], object] = bool,
) -> Outcome:
    """Run a script in a new world, and then end all faults. Raises AssertionError if an invariant is violated.

    ``on_world`` is called with the world before the first step, and ``on_step`` with each step that begins.
    """
    world = World(script.seed, 0, **script.settings)
    if on_world is not None:
        on_world(world)
    skipped: dict[str, None] = {}

    def on_skip(step: str, words: list[str]) -> None:
        if name := next(filter(None, (unknown_machine_in(world, word.rpartition(":")[2]) for word in words)), None):
            raise ScriptError(f"in {step!r}: no machine has the name {name}")
        skipped[step] = None

    def on_strict_trace(line: str) -> None:
        if on_trace is not None:
            on_trace(line)
        if found := _BAD_COMMAND.search(line):
            raise ScriptError(f"{line.split()[1]} does not understand a command: {found[1].strip()}")

    world.on_trace, world.scheduler.events_max = on_strict_trace if script.is_strict else on_trace, EVENTS_MAX
    try:
        for step in script.steps if script.steps[-1:] == ("heal",) else (*script.steps, "heal"):
            on_step(step)
            perform(world, step, on_skip if script.is_strict else None)
        world.run_while(lambda: storing_members(world), "a member has not stored its full sync")
    except Exception as failure:
        if script.is_strict and (cause := _mistake_behind(failure, world)):
            raise ScriptError(cause) from failure
        raise
    finally:
        close_worlds()
    replies = world.checker.replies
    return Outcome(world.now_ms - EPOCH_MS, replies.writes, dict(sorted((+replies.lost).items())), tuple(skipped))


def unread_settings(script: Script, world: World) -> list[str]:
    """Return a warning for each ``set`` of a finished script that some server has not read, for lack of a restart."""
    steps = [part for step in script.steps for part in _background_steps(step) or [step] if part.startswith("set ")]
    warnings = []
    for step in dict.fromkeys(steps):
        words = set(step.replace("-", "_").split())
        if nodes := [node.name for node in world.servers if words & node.unread_directives().keys()]:
            warnings.append(
                f"{step!r} has had no effect on {' '.join(nodes)}, because a node reads it only when it starts. "
                "Move the step up, or use 'send nodes CONFIG SET'"
            )
    return warnings


def _mistake_behind(failure: Exception, world: World) -> str:
    """Return the mistake in a script that has caused a failure, or nothing."""
    if isinstance(failure, CommandLineError):
        return f"the CLI rejects its command line: {failure}"
    # A process builds its server directly after it has read its configuration, and itself prints what it refuses.
    refusers = [node for node in world.machines if node.process.exit_code == 1 and not hasattr(node, "server")]
    return f"{refusers[0]} refuses its configuration" if refusers else ""


def perform(world: World, text: str, on_skip: _OnSkip | None = None) -> None:
    """Run steps in a world, one after the other."""
    for step in steps_in(text):
        for wait in begin_step(world, step, on_skip):
            world.scheduler.run_until(world.now_ms + wait.limit_ms, wait.until or bool)


def _in_background(world: World, steps: Iterable[str], on_skip: _OnSkip | None) -> None:
    waits = (wait for step in steps for wait in begin_step(world, step, on_skip))

    def advance() -> None:
        if (wait := next(waits, None)) is None:
            world.scripts -= 1
        elif wait.until is None:
            world.scheduler.after(wait.limit_ms, advance)
        else:
            world.when(wait.until, wait.limit_ms, advance)

    world.scripts += 1
    advance()


def begin_step(world: World, step: str, on_skip: _OnSkip | None = None) -> Iterator[Wait]:
    """Run one step, and yield the times for which it waits."""
    if steps := _background_steps(step):
        _in_background(world, steps, on_skip)
        return
    name, *words = (world.rng.choice(word.split("|")) if "|" in word else word for word in shlex.split(step))
    if name not in STEPS:
        raise table.unknown("step", name, STEPS)
    groups: list[list[Node]] = []
    while len(groups) < len(words) and (group := machines_named(world, words[len(groups)])) is not None:
        groups.append(group)
    nodes = list(dict.fromkeys(node for group in groups for node in group))
    values = [_value_of(world, word) for word in words[len(groups) :]]
    is_complete = all(groups) and None not in values
    if on_skip is not None and not is_complete:
        on_skip(step, words)
    if is_complete or name == "name":
        world.trace("world", " ".join(["STEP", name, *map(str, (*nodes, *values))]))
        yield from STEPS[name](world, nodes, *values) or ()
    elif name.startswith("expect"):
        world.fail(f"a name in {step!r} matches no machine")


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


# -- validation -----------------------------------------------------------------------------------------


def read_steps(path: Path) -> tuple[str, ...]:
    """Return the steps in a file of UTF-8, or of UTF-16 as PowerShell writes it. Raises ScriptError."""
    try:
        text = normalized_text(path.read_bytes()).decode()
    except OSError as error:
        raise ScriptError(error.strerror) from None
    except UnicodeError:
        raise ScriptError(_NOT_UTF_8) from None
    if "\0" in text:
        raise ScriptError(_NOT_UTF_8)
    validate(steps_in(text))
    return steps_in(text)


def validate(steps: Sequence[str]) -> None:
    """Validate a script without running it. Raises ScriptError for the first mistake."""
    earlier: set[str] = set()
    given: set[str] = set()
    for step in steps:
        for part in _background_steps(step) or [step]:
            try:
                names, words = _words_of(part)
                for name in names:
                    if part != step and name in table.AWAIT_BACKGROUND:
                        raise ScriptError(f"{name} waits for the background, so it cannot run there")
                    _check_prerequisites(name, earlier, is_in_background=part != step)
                    _check_words(name, words, given)
                    given.update([words[-1].removeprefix("=")] if name == "name" else table.GIVEN_NAMES.get(name, ()))
            except ScriptError as mistake:
                raise ScriptError(f"in {part!r}: {mistake}") from None
            earlier.update(names)
    if earlier.isdisjoint(table.BEGINNINGS):
        raise ScriptError("no step starts a machine. Begin with one such as 'cluster 2 2 2' or 'servers 2'")


def _words_of(step: str) -> tuple[list[str], list[str]]:
    """Return the names from which a step draws its own, and its other words."""
    try:
        first, *words = shlex.split(step) or [""]
    except ValueError as error:
        raise ScriptError(f"{str(error).lower()}. A semicolon ends a step, also between quotes") from None
    if first == "meanwhile":
        raise ScriptError("meanwhile needs steps, and none of them can be meanwhile")
    if names := [name for name in first.split("|") if name not in STEPS]:
        raise table.unknown("step", names[0], [*STEPS, "meanwhile"])
    return first.split("|"), words


def _check_prerequisites(name: str, earlier: set[str], *, is_in_background: bool) -> None:
    """Check that the earlier steps have made the machines that a step needs. One in the background may come later."""
    has_machines = not earlier.isdisjoint(table.BEGINNINGS)
    if not (has_machines or is_in_background or name in table.BEGINNINGS or name in table.BEFORE_MACHINES):
        raise ScriptError("no machine exists yet. Begin with a step such as 'cluster 2 2 2' or 'servers 2'")
    if name in table.NEED_CLUSTER and earlier.intersection(table.BEGINNINGS) == {"servers"}:
        raise ScriptError(f"{name} needs a cluster, and the step servers starts none")


def _check_words(name: str, words: list[str], given: set[str]) -> None:
    def require_name(word: str) -> None:
        if not is_name(word, given):
            if "," in word:
                raise ScriptError(f"{word!r} has a comma. Separate machines with spaces, and steps with semicolons")
            kinds = ("node", "sentinel", "master", "replica", "shard")
            numbered = [kind + number for number in re.findall(r"\d+", word)[:1] for kind in kinds]
            raise table.unknown("machine", word.rpartition("-of-")[2], [*numbered, *FIXED_NAMES, *sorted(given)])

    least, count = table.machines_min(name), 0
    for word in words:
        if count >= (least or 0) and not any(is_name(choice, given) for choice in word.split("|")):
            break
        for choice in word.split("|"):
            require_name(choice)
        count += 1
    if count < (least or 0):
        raise ScriptError(f"{name} needs {'a machine' if least == 1 else f'{least} names of machines'}")
    if count and least is None:
        raise ScriptError(f"{name} takes no machine")
    table.check_values(name, words[count:])
    if name == "send" and words[count].upper() not in _NAME_NODES:
        return  # A key can begin with ``id:`` too.
    for choice in (choice for word in words[count:] for choice in word.split("|")):
        fact, colon, machine = choice.partition(":")
        if colon and fact in _FACTS:
            require_name(machine)
