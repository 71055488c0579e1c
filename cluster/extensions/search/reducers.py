"""The reducers of GROUPBY. Each shard collects a state from its rows of a group, and the coordinator combines them."""

from __future__ import annotations

import math
from collections.abc import Callable, Hashable, Iterable
from operator import itemgetter
from random import Random
from typing import Any, Final, TypeAlias

import attrs

from cluster.base.errors import CommandError
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.pieces import in_batches, listed, ordered
from cluster.extensions.search.schema import ArgumentReader
from cluster.extensions.search.values import Row, Value, identity_of, number_or_none, sort_key

SAMPLE_MAX: Final = 1000

Prepare: TypeAlias = Callable[[list[Any], Budget], Work[list[Any]]]


@attrs.frozen
class Reducer:
    """A parsed REDUCE."""

    name: bytes
    """The property that gets the result."""
    reads: tuple[bytes, ...]
    collect: Callable[[list[Row]], list[Any]]
    """Returns the state for the rows of one shard."""
    combine: Callable[[list[Any], Random], Value]
    """Returns the result for the joined states of all shards."""
    prepare: Prepare | None = None
    """Turns joined states into the state that ``combine`` needs. It does the work that grows with the rows."""


def _present(values: Iterable[Value]) -> list[Any]:
    return [value for value in values if value is not None]


def _flat(values: Iterable[Value]) -> list[Any]:
    return _present(element for value in values for element in (value if isinstance(value, list) else [value]))


def _numbers(values: Iterable[Value]) -> list[Any]:
    return _present(map(number_or_none, _flat(values)))


def _distinct(values: Iterable[Value]) -> list[Any]:
    return list({identity_of(value): value for value in _present(values)}.values())


def _without_repetitions(values: list[Any], budget: Budget) -> Work[list[Any]]:
    found: dict[Hashable, Value] = {}
    yield from in_batches(values, lambda batch: found.update(zip(map(identity_of, batch), batch, strict=True)), budget)
    return list(found.values())


def _ascending(numbers: list[Any], budget: Budget) -> Work[list[Any]]:
    in_order = yield from ordered(numbers, float, False, budget)
    return (yield from listed(in_order, budget))


def _moments(values: Iterable[Value]) -> list[Any]:
    """Return one triple: the count of the numbers, their sum, and the sum of their squared distances from the mean."""
    numbers = _numbers(values)
    if not numbers:
        return []
    total = sum(numbers)
    mean = total / len(numbers)
    return [[float(len(numbers)), total, sum((number - mean) * (number - mean) for number in numbers)]]


def _mean(moments: list[Any]) -> float:
    return float(sum(each[1] for each in moments) / sum(each[0] for each in moments)) if moments else math.nan


def _deviation(moments: list[Any]) -> float:
    count, mean = sum(each[0] for each in moments), _mean(moments)
    squares = sum(own + size * (total / size - mean) * (total / size - mean) for size, total, own in moments)
    return math.sqrt(squares / (count - 1)) if count > 1 else 0.0


def _least(numbers: list[Any]) -> float:
    return float(min(numbers, default=math.inf))


def _greatest(numbers: list[Any]) -> float:
    return float(max(numbers, default=-math.inf))


_Halves: TypeAlias = tuple[Callable[[Iterable[Value]], list[Any]], Callable[[list[Any]], Value]]
_OF_ONE_PROPERTY: Final[dict[bytes, _Halves]] = {
    b"SUM": (_moments, lambda moments: float(sum(each[1] for each in moments))),
    b"AVG": (_moments, _mean),
    b"STDDEV": (_moments, _deviation),
    b"MIN": (lambda values: [_least(_numbers(values))], _least),
    b"MAX": (lambda values: [_greatest(_numbers(values))], _greatest),
}
"""The two halves of the reducers whose only argument is a property."""
_OF_DISTINCT_VALUES: Final[dict[bytes, _Halves]] = {
    b"COUNT_DISTINCT": (_distinct, lambda values: float(len(values))),
    b"COUNT_DISTINCTISH": (_distinct, lambda values: float(len(values))),
    b"TOLIST": (lambda values: _distinct(_flat(values)), list),
}
"""The same for those whose second half gets each value once."""


def parse_reducer(args: ArgumentReader) -> Reducer:
    """Parse ``function count argument … [AS name]``. Raises CommandError."""
    function = args.take(b"REDUCE").upper()
    arguments = [argument.removeprefix(b"@") for argument in args.counted(function[:128])]
    generated = (b"__generated_alias" + function + b",".join(arguments)).lower()
    name = args.take(b"AS") if args.accept(b"AS") else generated
    match function, arguments:
        case b"COUNT", []:
            return Reducer(name, (), lambda rows: [float(len(rows))], lambda counts, _: float(sum(counts)))
        case _, [source] if function in _OF_ONE_PROPERTY:
            collect, combine = _OF_ONE_PROPERTY[function]
            return _of_property(name, source, collect, lambda state, _: combine(state))
        case _, [source] if function in _OF_DISTINCT_VALUES:
            collect, combine = _OF_DISTINCT_VALUES[function]
            return _of_property(name, source, collect, lambda state, _: combine(state), _without_repetitions)
        case b"QUANTILE", [source, share] | [source, share, _]:  # Redis's third argument tunes its approximation.
            return _of_property(name, source, _numbers, _quantile(number_or_none(share)), _ascending)
        case b"RANDOM_SAMPLE", [source, text]:
            size = ArgumentReader([text]).integer(function)
            if size > SAMPLE_MAX:
                raise CommandError(b"Sample size too large")
            return _of_property(name, source, _present, lambda values, rng: rng.sample(values, min(size, len(values))))
        case b"FIRST_VALUE", [source]:
            return Reducer(name, (source,), lambda rows: [rows[0].get(source)], lambda values, _: values[0])
        case b"FIRST_VALUE", [source, word, by, *order] if word.upper() == b"BY" and len(order) < 2:
            if (direction := b"".join(order).upper()) in (b"", b"ASC", b"DESC"):
                return _first_by(name, source, by, direction == b"DESC")
    if function in (b"COUNT", b"QUANTILE", b"RANDOM_SAMPLE", b"FIRST_VALUE", *_OF_ONE_PROPERTY, *_OF_DISTINCT_VALUES):
        raise CommandError(b"Bad arguments for %b" % function)
    raise CommandError(b"No such reducer `%b`" % function[:128])


def _of_property(
    name: bytes,
    source: bytes,
    collect: Callable[[Iterable[Value]], list[Any]],
    combine: Callable[[list[Any], Random], Value],
    prepare: Prepare | None = None,
) -> Reducer:
    return Reducer(name, (source,), lambda rows: collect(row.get(source) for row in rows), combine, prepare)


def _quantile(share: float | None) -> Callable[[list[Any], Random], Value]:
    if share is None or not 0 <= share <= 1:
        raise CommandError(b"Percentage must be between 0.0 and 1.0")
    return lambda numbers, _: numbers[max(math.ceil(share * len(numbers)) - 1, 0)] if numbers else math.nan


def _first_by(name: bytes, source: bytes, by: bytes, descends: bool) -> Reducer:
    def first(pairs: list[Any]) -> list[Any]:
        return sorted(pairs, key=sort_key(itemgetter(0), descends), reverse=descends)[:1]

    return Reducer(
        name,
        (source, by),
        lambda rows: first([[row.get(by), row.get(source)] for row in rows]),
        lambda pairs, _: first(pairs)[0][1],
    )
