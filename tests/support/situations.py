"""Sets the facts that a rule reads on real objects, so that a table can have a row for each of its conditions.

    given(server, {"settings.appendonly": True, "aof.last_write_ok": False, "replication.is_monitored()": True})

A path must exist, so a test fails when the code renames it. Only the one object changes, and not its class.
"""

from __future__ import annotations

import functools
from collections.abc import Mapping
from typing import Any, TypeVar

HarnessT = TypeVar("HarnessT")
Facts = Mapping[str, Any]
Situations = Mapping[str, Facts]
"""Named facts, which the rows of a table combine, such as ``{"leader": {"shard.leads": True}}``."""


def arrange(harness: HarnessT, situations: Situations, names: str) -> HarnessT:
    """Apply the situations in ``names``, which are separated by spaces, and return the harness."""
    given(harness, *(situations[name] for name in names.split()))
    return harness


def given(root: object, *tables: Facts) -> None:
    """Set attributes, and the values of properties. A path that ends in ``()`` sets the result of a method."""
    for facts in tables:
        for path, value in facts.items():
            is_method = path.endswith("()")
            _replace(
                root, path.removesuffix("()"), (lambda *_all, _value=value, **_more: _value) if is_method else value
            )


def calls_of(root: object, *paths: str) -> list[tuple[Any, ...]]:
    """Replace methods, and return the list that gets the name and the arguments of each call."""
    calls: list[tuple[Any, ...]] = []
    for path in paths:
        name = path.rpartition(".")[2]
        _replace(root, path, lambda *values, _name=name, **more: calls.append((_name, *values, *more.values())))
    return calls


def rows(value: object) -> str | None:
    """Name a row of facts in the id of a test."""
    return (",".join(path.rpartition(".")[2] for path in value) or "plain") if isinstance(value, Mapping) else None


def _replace(root: object, path: str, value: object) -> None:
    *owners, name = path.split(".")
    owner = functools.reduce(getattr, owners, root)
    kind = type(owner)
    assert hasattr(kind, name) or hasattr(owner, name), path
    member = getattr(kind, name, None)
    if (isinstance(member, property) and member.fset is None) or callable(member):
        owner.__class__ = type(kind.__name__, (kind,), {"__slots__": (), name: property(lambda _self: value)})
    else:
        setattr(owner, name, value)
