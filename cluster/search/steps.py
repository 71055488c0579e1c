"""The steps of FT.AGGREGATE. Each turns a list of rows into another."""

from __future__ import annotations

import itertools
import math
from collections.abc import Hashable, Iterable
from operator import methodcaller
from random import Random
from typing import Final, TypeAlias

import attrs

from cluster.errors import CommandError
from cluster.search.expressions import Expression
from cluster.search.loading import SHOWN
from cluster.search.parts import Budget, row_bytes
from cluster.search.reducers import Reducer
from cluster.search.values import Row, Value, identity_of, is_true, size_of, sort_by

GROUPS_OF_ROW_MAX: Final = 10_000


@attrs.frozen
class Apply:
    """APPLY, which sets a property."""

    expression: Expression
    name: bytes

    def run(self, rows: list[Row], budget: Budget) -> list[Row]:
        for row in rows:
            row[self.name] = value = self.expression.evaluate(row)
            row.pop(SHOWN + self.name, None)
            budget.spend(size_of(value))
        return rows


@attrs.frozen
class Filter:
    """FILTER, which drops rows."""

    expression: Expression

    def run(self, rows: list[Row], budget: Budget) -> list[Row]:
        kept = []
        for row in rows:
            budget.spend()
            if is_true(self.expression.evaluate(row)):
                kept.append(row)
        return kept


@attrs.define
class Arrange:
    """SORTBY, LIMIT or both."""

    order: list[tuple[bytes, bool]] = attrs.Factory(list)
    """The properties to sort by, each with True for DESC."""
    start: int = 0
    end: int | None = None
    has_limit: bool = False

    def run(self, rows: list[Row], budget: Budget) -> list[Row]:
        return self.leading(rows, budget)[self.start :]

    def leading(self, rows: list[Row], budget: Budget) -> list[Row]:
        """Return the rows up to the end of the page. No other row of a shard can reach the reply."""
        for name, descends in reversed(self.order):
            rows = sort_by(rows, methodcaller("get", name), descends)
            budget.spend()
        return rows[: self.end]


@attrs.frozen
class Group:
    """GROUPBY with its reducers."""

    names: list[bytes]
    reducers: list[Reducer]

    def collect(self, rows: list[Row], budget: Budget) -> list[Row]:
        """Return a row for each group, with the states of the reducers in place of their results."""
        states = []
        for state, members in self._groups(rows, budget):
            for reducer in self.reducers:
                state[reducer.name] = value = reducer.collect(members)
                budget.spend(size_of(value))
            states.append(state)
        return states

    def combine(self, states: list[Row], budget: Budget, rng: Random) -> list[Row]:
        """Return the results for the collected rows of all shards."""
        results = []
        for result, members in self._groups(states, budget):
            for reducer in self.reducers:
                joined = [element for member in members for element in _elements(member[reducer.name])]
                result[reducer.name] = reducer.combine(joined, rng)
                budget.spend()
            results.append(result)
        return results

    def _groups(self, rows: list[Row], budget: Budget) -> Iterable[tuple[Row, list[Row]]]:
        """Return the properties and the rows of each group. A row with a list joins the group of every element."""
        groups: dict[Hashable, tuple[Row, list[Row]]] = {}
        for row in rows:
            choices = [_leaves(row.get(name)) for name in self.names]
            if math.prod(map(len, choices)) > GROUPS_OF_ROW_MAX:
                raise CommandError(b"A row belongs to more than %d groups" % GROUPS_OF_ROW_MAX)
            for values in itertools.product(*choices):
                identity = tuple(map(identity_of, values))
                if identity not in groups:
                    groups[identity] = dict(zip(self.names, values, strict=True)), []
                    budget.spend(row_bytes(groups[identity][0]))
                groups[identity][1].append(row)
                budget.spend(8)
        return groups.values()


def _elements(value: Value) -> list[Value]:
    return value if isinstance(value, list) else [value]


def _leaves(value: Value) -> list[Value]:
    return [leaf for element in value for leaf in _leaves(element)] or [None] if isinstance(value, list) else [value]


Step: TypeAlias = Apply | Filter | Arrange | Group
