"""The steps of FT.AGGREGATE. Each turns a list of rows into another, and can pause."""

from __future__ import annotations

import itertools
import math
from collections.abc import Hashable, Iterable, Sequence
from operator import methodcaller
from random import Random
from typing import Final, TypeAlias

import attrs

from cluster.base.errors import CommandError
from cluster.extensions.search.expressions import Expression
from cluster.extensions.search.loading import SHOWN
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, row_bytes
from cluster.extensions.search.pieces import BATCH, listed, ordered
from cluster.extensions.search.reducers import Reducer
from cluster.extensions.search.values import Row, Value, identity_of, size_of

GROUPS_OF_ROW_MAX: Final = 10_000


@attrs.frozen
class Apply:
    """APPLY, which sets a property."""

    expression: Expression
    name: bytes

    def run(self, rows: list[Row], budget: Budget) -> Work[list[Row]]:
        for row in rows:
            row[self.name] = value = self.expression.evaluate(row)
            row.pop(SHOWN + self.name, None)
            if budget.spend(size_of(value)):
                yield
        return rows


@attrs.frozen
class Filter:
    """FILTER, which drops rows."""

    expression: Expression

    def run(self, rows: list[Row], budget: Budget) -> Work[list[Row]]:
        kept = []
        for row in rows:
            if budget.spend():
                yield
            if self.expression.evaluate(row):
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

    def run(self, rows: list[Row], budget: Budget) -> Work[list[Row]]:
        return (yield from self.leading(rows, budget))[self.start :]

    def leading(self, rows: list[Row], budget: Budget) -> Work[list[Row]]:
        """Return the rows up to the end of the page. No other row of a shard can reach the reply."""
        for rank, (name, descends) in reversed(list(enumerate(self.order))):
            in_order = yield from ordered(rows, methodcaller("get", name), descends, budget)
            rows = yield from listed(itertools.islice(in_order, None if rank else self.end), budget)
            if budget.spend():
                yield
        return rows[: self.end]


@attrs.frozen
class Group:
    """GROUPBY with its reducers."""

    names: list[bytes]
    reducers: list[Reducer]

    def collect(self, rows: list[Row], budget: Budget) -> Work[list[Row]]:
        """Return a row for each group, with the states of the reducers in place of their results."""
        states: list[Row] = budget.new_list()
        for state, members in (yield from self._groups(rows, budget)):
            for reducer in self.reducers:
                joined: list[Value] = []
                for start in range(0, len(members), BATCH):  # The states of batches combine like those of shards.
                    value = reducer.collect(members[start : start + BATCH])
                    joined += value
                    if budget.spend(size_of(value)):
                        yield
                if reducer.prepare is not None and len(members) > BATCH:
                    joined = yield from reducer.prepare(joined, budget)
                state[reducer.name] = joined
            states.append(state)
        return states

    def combine(self, states: list[Row], budget: Budget, rng: Random, *, has_shards: bool) -> Work[list[Row]]:
        """Return the results for the collected rows of all shards. Without shards, each group has one such row."""
        results: list[Row] = budget.new_list()
        groups: Iterable[tuple[Row, list[Row]]] = ((state, [state]) for state in states)
        if has_shards:
            groups = yield from self._groups(states, budget)
        for result, members in groups:
            for reducer in self.reducers:
                joined = [element for member in members for element in _elements(member[reducer.name])]
                if reducer.prepare is not None:
                    joined = yield from reducer.prepare(joined, budget)
                result[reducer.name] = reducer.combine(joined, rng)
                if budget.spend():
                    yield
            results.append(result)
        return results

    def _groups(self, rows: list[Row], budget: Budget) -> Work[list[tuple[Row, list[Row]]]]:
        """Return the properties and the rows of each group. A row with a list joins the group of every element."""
        groups: dict[Hashable, list[Row]] = {}
        identities: list[Hashable] = budget.new_list()  # So the end of ``groups`` frees none of them.
        found: list[tuple[Row, list[Row]]] = budget.new_list()
        for row in rows:
            own = [row.get(name) for name in self.names]
            for values in _combinations(own) if list in map(type, own) else (own,):
                identity = tuple(map(identity_of, values))
                if identity not in groups:
                    groups[identity] = []
                    identities.append(identity)
                    found.append((dict(zip(self.names, values, strict=True)), groups[identity]))
                    budget.spend(row_bytes(found[-1][0]))
                groups[identity].append(row)
                if budget.spend(8):
                    yield
        return found


def _combinations(values: list[Value]) -> Iterable[Sequence[Value]]:
    choices = list(map(_leaves, values))
    if math.prod(map(len, choices)) > GROUPS_OF_ROW_MAX:
        raise CommandError(b"A row belongs to more than %d groups" % GROUPS_OF_ROW_MAX)
    return itertools.product(*choices)


def _elements(value: Value) -> list[Value]:
    return value if isinstance(value, list) else [value]


def _leaves(value: Value) -> list[Value]:
    return [leaf for element in value for leaf in _leaves(element)] or [None] if isinstance(value, list) else [value]


Step: TypeAlias = Apply | Filter | Arrange | Group
