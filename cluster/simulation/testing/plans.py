"""Chooses the faults of a seed. Each is triggered by a request, so it hits however long the application runs.

A fault-free run first counts the requests by command. A seed picks a command name and then one of its requests, so that
a rare write is hit as often as a worker's polling. Consecutive seeds cycle through the kinds for their first fault.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Collection, Sequence
from random import Random
from typing import Final, NamedTuple

import attrs

from cluster.simulation.tables.applications import COSTLY_KINDS, KINDS, NEW_KEYS, RECOVERY_KINDS, ROWS, WEIGHTS
from cluster.simulation.tables.row import is_met

NO_FAULTS: Final = "none"
_FAULTS_IN_A_RUN: Final = (1, 2, 2, 3)
_WEIGHT_OF_WRITES: Final = 3


class Planned(NamedTuple):
    """A row of tables/applications.py. It begins at the request with this number among those of a command."""

    row: str
    command: str
    number: int

    def __str__(self) -> str:
        return f"{self.row}@{self.command}:{self.number}"


@attrs.define
class RequestCounts:
    counts: Counter[str] = attrs.field(factory=Counter)
    writes: set[str] = attrs.field(factory=set)
    new_keys: list[tuple[str, int]] = attrs.field(factory=list)
    """The command and the number of each write whose key the server lacks."""


def fitting_rows(kind: str, words: set[str]) -> list[str]:
    """Return the rows of a kind that can hit servers with these words."""
    return [name for name, row in KINDS[kind].items() if is_met(row.needs, words)]


def generate_plan(
    seed: int, kinds: Sequence[str], words: set[str], request_counts: RequestCounts
) -> tuple[Planned, ...]:
    """Return the faults of a seed. Each of the kinds has a row that fits."""
    if not kinds or not request_counts.counts:
        return ()
    rng, commands = Random(f"plan {seed}"), sorted(request_counts.counts)
    weights = [_WEIGHT_OF_WRITES if command in request_counts.writes else 1 for command in commands]
    rotation = [kind for turn in range(max(WEIGHTS.values())) for kind in kinds if turn < WEIGHTS.get(kind, 1)]
    words = {*words, *kinds, *([NEW_KEYS] if request_counts.new_keys else [])}
    cheap = [kind for kind in rotation if kind not in COSTLY_KINDS]
    plan = []
    for kind in [
        rotation[(seed - 1) % len(rotation)],
        *rng.choices(cheap, k=rng.choice(_FAULTS_IN_A_RUN) - 1 if cheap else 0),
    ]:
        (command,) = rng.choices(commands, weights)
        rows = fitting_rows(kind, words)
        (row,) = rng.choices(rows, [ROWS[name].weight for name in rows])
        if ROWS[row].awaits_new_key:
            plan.append(Planned(row, *rng.choice(request_counts.new_keys)))
        else:
            count = request_counts.counts[command]
            last = (count + 1) // 2 if kind in RECOVERY_KINDS else count  # Only later requests show a failed recovery.
            plan.append(Planned(row, command, rng.randint(1, last)))
    return tuple(dict.fromkeys(plan))


def text_of(plan: Collection[Planned]) -> str:
    """Return a plan as one word for a command line."""
    return ",".join(map(str, plan)) or NO_FAULTS


def read_plan(text: str, words: set[str]) -> tuple[Planned, ...]:
    """Return the plan in such a word. Raises ValueError."""
    plan = []
    for part in [] if text == NO_FAULTS else text.split(","):
        found = re.fullmatch(r"([\w-]+)@(\S+):([1-9]\d*)", part)
        if found is None or found[1] not in ROWS:
            raise ValueError(f"{part!r} is not a fault. Copy the faults from a report, as in lost-reply@INCRBY:3")
        if not is_met(ROWS[found[1]].needs, {*words, *KINDS, NEW_KEYS}):
            raise ValueError(f"the fault {part} does not fit the servers of this test")
        plan.append(Planned(found[1], found[2], int(found[3])))
    return tuple(plan)
