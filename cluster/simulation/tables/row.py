"""The rows of the tables. A row is a few steps, and the conditions under which a seed draws it.

Words       Each row *gives* its own name, and the words in ``gives``. It *needs* words that other rows give: those of
            the set-up, and those of its episode. ``a|b`` needs one of two, and ``!a`` forbids a word. So
            ``files !durable|aof-always`` needs files, and beside a durable shard those of the row ``aof-always``.
Weights     A weight is a row's chance beside the other rows that fit. Weights are estimates, and follow four reasons:
            0          Only a scenario that names the row draws it.
            below 1    The row costs much CPU time, or seldom touches data.
            up to 3    The event is common in production, or has many moments at which it can go wrong.
            above 3    Few seeds meet the row's needs, so those seeds must draw it often.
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

    It gives its kind: ``blow``, ``tool-blow``, ``mate`` or ``absence``. ``victim`` draws the node. Names such as
    ``{x}r`` are further machines that the row's own steps name.
    """

    begin: str
    end: str
    victim: str = ANY_VICTIM
    gives: str = "blow"
    needs: str = ""
    weight: float = 1


def is_met(needs: str, given: set[str]) -> bool:
    """Return whether these words meet the needs of a row."""
    return all(
        any((word.removeprefix("!") in given) != word.startswith("!") for word in need.split("|"))
        for need in needs.split()
    )
