"""The whole output of the five main commands, on a terminal and in a pipe, for a healthy and a broken cluster.

Each command has a file in testdata/, which ``make reference`` writes. The nodes are those of decisions.py, with E and F
as the replicas of B and C. A line that begins with ``2>`` went to standard error.
"""

import io
import os
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.admin.decisions import (
    K0,
    K1,
    World,
    apart,
    down,
    follows,
    has,
    knows,
    marks,
    on,
    spelled,
    terminal,
)

SIX = "A B C D E F"
DEAD_MASTER = down("B"), marks("ACDEF", "B", "fail"), on("E", info={"master_link_status": "down"})
OPEN_SLOT = on("A", migrating={7: "C"}), on("C", importing={7: "A"})
MOVE = "reshard A --from A --to C --slots 3"


def joined(world):
    world.apply([knows("ABCDEF", "X"), knows("X", "ABCDEF")])
    world.nodes["X"].owners = world.nodes["A"].owners.copy()


SCENES = {
    "create": {
        "empty nodes": (f"create --replicas 1 {SIX}", apart),
        "a node is down": (f"create --replicas 1 {SIX}", apart, down("E")),
        "a node has keys": (f"create --replicas 1 {SIX}", apart, has("C", K0)),
    },
    "meet": {
        "healthy": ("meet A X",),
        "a master is dead": ("meet A X", *DEAD_MASTER),
        "the new node is down": ("meet A X", down("X")),
    },
    "replicate": {
        "healthy": ("replicate X A", joined),
        "the master is dead": ("replicate X B", joined, *DEAD_MASTER),
        "the addresses are swapped": ("replicate A X", joined),
    },
    "reshard": {
        "healthy": (MOVE, has("AD", K0, K1)),
        "a master is dead": (MOVE, *DEAD_MASTER),
        "a slot is open": (MOVE, *OPEN_SLOT),
    },
    "check": {
        "healthy": ("check A", has("AD", K0, K1)),
        "a master is dead": ("check A", *DEAD_MASTER),
        "a slot is open": ("check A", *OPEN_SLOT),
        "an empty node": ("check X",),
    },
}


class StandardError(io.StringIO):
    def __init__(self, screen):
        super().__init__()
        self.screen = screen

    def write(self, text):
        return self.screen.write("".join(f"2> {line}" for line in text.splitlines(keepends=True)))


def transcript(line, *states):
    world = World(["yes"])
    world.apply([follows("E", "B"), follows("F", "C"), *states])
    world.user.context.console.err = StandardError(world.user.screen)
    world.user.context.console.wraps_lines = True
    with patch.dict(os.environ, COLUMNS="80"):
        status = world.run(line)
    return f"$ redis-cluster-cli {spelled(line)}\n{world.user.seen}[exit status {status}]\n"


def render(command):
    return "\n".join(
        f"=== {title}, {place} ===\n{transcript(*scene, *states)}"
        for place, states in (("on a terminal", [terminal]), ("in a pipe", []))
        for title, scene in SCENES[command].items()
    )


def path_of(command):
    return Path(__file__).parent / "testdata" / f"{command}.txt"


@pytest.mark.ci
@pytest.mark.parametrize("command", SCENES)
def test_output_equals_the_expected_file(command):
    assert render(command) == path_of(command).read_text(), "If the change is intended, run: make reference"


@pytest.mark.parametrize("option", ["is_verbose", "is_called_as_redis_cli"])
def test_terminal_gets_the_lines_of_a_pipe_with_verbose_or_the_spelling_of_redis_cli(option):
    def choose(world):
        setattr(world.user.context.console, option, True)

    assert transcript(MOVE, terminal, choose) == transcript(MOVE)
