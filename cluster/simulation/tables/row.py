"""The row types of the generator's tables. A row has a few steps, preconditions and a weight.

Preconditions are tags (words.py). A row provides its own name and the tags in ``gives``, and ``needs`` tags from the
setup or from other rows of its episode. ``a|b`` requires either tag, and ``!a`` forbids one. For example, ``files
!durable|aof-always`` requires persistence, which in a durable shard must be that of the row ``aof-always``.

A weight is the relative probability among the eligible rows. Weights are estimates:

- 0: the row is used only by scenarios that name it.
- Below 1: it costs much CPU time, or seldom affects data.
- Up to 3: the event is common in production, or can go wrong at many points.
- Above 3: few seeds meet its preconditions, so those must choose it often.
"""

from __future__ import annotations

from typing import Final, NamedTuple

ANY_VICTIM: Final = "any-master|any-master|any-node"
"""Mostly a master, because its faults put more data at risk."""
FOLLOWED_MASTER: Final = "master-of-any-ordinary-node"
"""The master of an ordinary shard, drawn by the size of the shard. A row about replicas is wasted on a lone master."""


class Setup(NamedTuple):
    """A row that shapes or configures the machines."""

    steps: str
    gives: str = ""
    needs: str = ""
    weight: float = 1
    then: str = ""
    """Steps that follow the start of the machines."""


class Operation(NamedTuple):
    """A row in which an operator does something."""

    steps: str
    gives: str = ""
    needs: str = ""
    weight: float = 1
    moments: str = ""
    """Steps that wait for a delicate moment of the operation, and name a node for a fault as ``{x}``."""
    before: str = ""
    """Steps that prepare the operation, and precede its faults."""


class Fault(NamedTuple):
    """A row that hits the node ``{x}``.

    It gives its kind: ``disruption``, ``tool-disruption``, ``mate`` or ``absence``. ``victim`` draws the node. Names
    such as ``{x}r`` are further machines that the row's own steps name.
    """

    begin: str
    end: str
    victim: str = ANY_VICTIM
    gives: str = "disruption"
    needs: str = ""
    weight: float = 1


def is_met(needs: str, given: set[str]) -> bool:
    """Return whether these words meet the needs of a row."""
    return all(
        any((word.removeprefix("!") in given) != word.startswith("!") for word in need.split("|"))
        for need in needs.split()
    )
