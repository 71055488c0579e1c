"""Named states of a harness, which the rows of a table-driven test combine."""

from collections.abc import Mapping
from functools import reduce
from typing import TypeVar

HarnessT = TypeVar("HarnessT")
Situations = Mapping[str, Mapping[str, object]]
"""For each name, the attributes to set, such as ``{"leader": {"shard.leads": True}}``."""


def arrange(harness: HarnessT, situations: Situations, names: str) -> HarnessT:
    """Apply the situations in ``names``, which are separated by spaces, and return the harness."""
    for name in names.split():
        for path, value in situations[name].items():
            *parents, attribute = path.split(".")
            owner: object = reduce(getattr, parents, harness)
            assert hasattr(owner, attribute), path
            setattr(owner, attribute, value)
    return harness
