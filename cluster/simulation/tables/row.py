"""The rows of the tables. A row is a few steps, and the conditions under which a seed draws it.

Words       Each row *gives* its own name, and the words in ``gives``. It *needs* words that other rows give: those of
            the set-up, and those of its episode. ``a|b`` needs one of two, and ``!a`` forbids a word.
"""

from __future__ import annotations

from typing import Final, NamedTuple

ANY_VICTIM: Final = "any-master|any-master|any-node"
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


class Chore(NamedTuple):
    """A row in which an operator does something."""

    steps: str
    gives: str = ""
    needs: str = ""
    weight: float = 1
    moments: str = ""
    """Steps that wait for a delicate moment of the chore, and name a node for a fault as ``{x}``."""
    before: str = ""
    """Steps that prepare the chore, and precede its faults."""


class Fault(NamedTuple):
    """A row that hits the node ``{x}``.

    A *blow* comes at a drawn moment of the chores, and ends a drawn time later. An *absence* begins before the chores
    and ends after them. A *tool-blow* comes as a blow does, and hits only the operator's tool.
    A *mate* encloses another blow, and its ``victim`` calls the victim of that blow ``{x}``.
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
