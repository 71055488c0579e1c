"""Tests of what a node inherits from the program that starts it: children, and ignored signals."""

from __future__ import annotations

import shlex
from pathlib import Path

import pytest

from tests.support.servers import OurNode
from tests.support.waiting import eventually

pytestmark = pytest.mark.exec_nodes


class NodeOfShell(OurNode):
    """A node that takes the place of a shell, as in the entry points of containers."""

    before = ""

    def command(self, conf: Path) -> list[str]:
        return ["sh", "-c", f"{self.before}; exec {shlex.join(super().command(conf))}"]


def states_of_children(pid: int) -> list[str]:
    """Return the state letters of a process's children."""
    states = []
    for path in Path("/proc").glob("[0-9]*/stat"):
        try:
            state, parent = path.read_text().rpartition(")")[2].split()[:2]
        except OSError:
            continue  # The process has ended.
        if int(parent) == pid:
            states.append(state)
    return states


def save(node: OurNode) -> str:
    """Save in the background; return the result."""
    node.call("BGSAVE")
    eventually(lambda: node.info("persistence")["rdb_bgsave_in_progress"] == "0")
    return node.info("persistence")["rdb_last_bgsave_status"]


@pytest.mark.linux
@pytest.mark.slow
def test_children_of_others_are_collected() -> None:
    """Otherwise they fill a container up to its limit of processes."""
    node = NodeOfShell()
    node.before = "sleep 0.1 & sleep 0.1 & true"
    with node:
        assert save(node) == "ok"
        eventually(lambda: states_of_children(node.pid) == [])


@pytest.mark.slow
def test_a_save_succeeds_although_the_parent_ignores_the_end_of_children() -> None:
    node = NodeOfShell()
    node.before = "trap '' CHLD"
    with node:
        assert save(node) == "ok"
