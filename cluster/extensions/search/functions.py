"""The operators and functions of expressions.

Specification: "Aggregations" in Redis's documentation. Recorded replies of Redis Stack decide the edge cases.
"""

from __future__ import annotations

import math
import operator
import re
from collections.abc import Callable
from datetime import UTC, datetime, timedelta
from typing import Any, Final, TypeAlias

from cluster.base.errors import CommandError
from cluster.base.settings import decode_text, encode_text
from cluster.extensions.search.values import Value, compare, number_or_none, number_text
from cluster.store.keyspace.geohash import distance_m

TEXT_BYTES_MAX: Final = 1 << 20
"""The longest string that a function takes or builds."""
PIECES_MAX: Final = 10_000
TIME_FORMAT_BYTES_MAX: Final = 256
_ISO_FORMAT: Final = b"%FT%TZ"
_EPOCH: Final = datetime(1970, 1, 1, tzinfo=UTC)

Operator: TypeAlias = Callable[[Value, Value], Value]


def _arithmetic(calculate: Callable[[float, float], float]) -> Operator:
    def apply(left: Value, right: Value) -> Value:
        first, second = number_or_none(left), number_or_none(right)
        if first is None or second is None:
            raise CommandError(b"Could not convert value to a number")
        return calculate(first, second)

    return apply


def _divide(left: float, right: float) -> float:
    return left / right if right else math.nan


def _remainder(left: float, right: float) -> float:
    return math.fmod(left, right) if right and not math.isinf(left) else math.nan


def _power(base: float, exponent: float) -> float:
    try:
        return math.pow(base, exponent)
    except OverflowError:
        return -math.inf if base < 0 and exponent % 2 == 1 else math.inf
    except ValueError:
        return math.nan if base else math.inf


def _equal(left: Value, right: Value) -> bool:
    try:
        return compare(left, right) == 0
    except CommandError:
        return False


OPERATORS: Final[dict[bytes, Operator]] = {
    b"==": lambda left, right: float(_equal(left, right)),
    b"!=": lambda left, right: float(not _equal(left, right)),
    b"<": lambda left, right: float(compare(left, right) < 0),
    b"<=": lambda left, right: float(compare(left, right) <= 0),
    b">": lambda left, right: float(compare(left, right) > 0),
    b">=": lambda left, right: float(compare(left, right) >= 0),
    b"+": _arithmetic(operator.add),
    b"-": _arithmetic(operator.sub),
    b"*": _arithmetic(operator.mul),
    b"/": _arithmetic(_divide),
    b"%": _arithmetic(_remainder),
    b"^": _arithmetic(_power),
}


def _numeric(calculate: Callable[[float], float]) -> Callable[[Value], Value]:
    """Give a function of ``math`` the results of C, which has no exceptions."""

    def apply(value: Value) -> Value:
        number = number_or_none(value)
        if number is None:
            return math.nan
        try:
            return float(calculate(number))
        except OverflowError:
            return math.copysign(math.inf, number)
        except ValueError:
            return math.nan if number else -math.inf

    return apply


def _string(value: Value, most_bytes: int = TEXT_BYTES_MAX) -> bytes:
    if not isinstance(value, bytes):
        raise CommandError(b"Invalid type for an argument of a function: expected a string")
    if len(value) > most_bytes:
        raise CommandError(b"A string in an expression is longer than %d bytes" % most_bytes)
    return value


def _substring(value: Value, offset: Value, count: Value) -> Value:
    text = _string(value)
    if not (isinstance(offset, float) and isinstance(count, float) and math.isfinite(offset + count)):
        raise CommandError(b"Invalid type for an argument of substr: expected a number")
    start = int(offset) + (len(text) if offset <= -1 else 0)
    return text[start : int(count) if count <= -1 else start + int(count)] if start >= 0 else b""


def _format(template: Value, *values: Value) -> Value:
    pieces = re.split(rb"(%.?)", _string(template), maxsplit=PIECES_MAX, flags=re.DOTALL)
    if len(pieces) > 2 * PIECES_MAX:
        raise CommandError(b"Too many format specifiers")
    waiting = list(reversed(values))
    for position in range(1, len(pieces), 2):
        if pieces[position] == b"%%":
            pieces[position] = b"%"
        elif pieces[position] != b"%s":
            raise CommandError(b"Unknown format specifier passed")
        elif not waiting:
            raise CommandError(b"Not enough arguments for format")
        elif isinstance(value := waiting.pop(), float):
            pieces[position] = number_text(value)
        else:
            pieces[position] = b"(null)" if value is None else _string(value)
    if sum(map(len, pieces)) > TEXT_BYTES_MAX:
        raise CommandError(b"A string in an expression is longer than %d bytes" % TEXT_BYTES_MAX)
    return b"".join(pieces)


def _split(value: Value, separators: Value = b",", strip: Value = b" ") -> Value:
    text, marks, blanks = _string(value), _string(separators, 256), _string(strip, 256)
    pieces = [text]
    if marks:
        pieces = text.translate(bytes.maketrans(marks, marks[:1] * len(marks))).split(marks[:1], PIECES_MAX)
    if len(pieces) > PIECES_MAX:
        raise CommandError(b"split gives more than %d strings" % PIECES_MAX)
    return [stripped for piece in pieces if (stripped := piece.strip(blanks))]


def _time_format(value: Value) -> str:
    """Return a format for ``datetime``, whose strptime lacks C's abbreviations."""
    long_forms = {"%F": "%Y-%m-%d", "%T": "%H:%M:%S", "%D": "%m/%d/%y", "%R": "%H:%M"}
    text = _string(value, TIME_FORMAT_BYTES_MAX).decode(errors="replace")
    return re.sub("%.", lambda found: long_forms.get(found[0], found[0]), text)


def _moment(seconds: float | None) -> datetime | None:
    try:
        return None if seconds is None else _EPOCH + timedelta(seconds=int(seconds))
    except (OverflowError, ValueError):
        return None


def _format_time(value: Value, template: Value = _ISO_FORMAT) -> Value:
    moment, layout = _moment(number_or_none(value)), _time_format(template).partition("\0")[0]
    return None if moment is None else moment.strftime(layout).encode(errors="replace") or None


def _parse_time(value: Value, template: Value = _ISO_FORMAT) -> Value:
    text, layout = _string(value, TIME_FORMAT_BYTES_MAX), _time_format(template)
    try:
        moment = datetime.strptime(text.decode(), layout)
    except (ValueError, re.error):
        return None
    return moment.replace(tzinfo=moment.tzinfo or UTC).timestamp()


def _of_time(part: Callable[[datetime], float]) -> Callable[[Value], Value]:
    def apply(value: Value) -> Value:
        seconds = number_or_none(value)
        moment = None if seconds is None or seconds < 0 else _moment(seconds)
        return None if moment is None else float(part(moment))

    return apply


def _rounded_time(**lowest: Any) -> Callable[[Value], Value]:
    return _of_time(lambda moment: moment.replace(**lowest).timestamp())


def _geodistance(*values: Value) -> Value:
    degrees: list[float] = []
    for value in values:
        for part in _string(value).replace(b",", b" ").split(None, 2) if isinstance(value, bytes) else [value]:
            number = number_or_none(part)
            degrees.append(math.nan if number is None else number)
    if len(degrees) != 4 or not all(abs(number) <= 180 for number in degrees):
        return math.nan
    return round(distance_m(*degrees), 2)


def _in_case(change: Callable[[str], str]) -> Callable[[Value], Value]:
    return lambda value: encode_text(change(decode_text(_string(value)))) if isinstance(value, bytes) else None


FUNCTIONS: Final[dict[bytes, tuple[Callable[..., Value], int, float]]] = {
    b"abs": (_numeric(abs), 1, 1),
    b"ceil": (_numeric(math.ceil), 1, 1),
    b"floor": (_numeric(math.floor), 1, 1),
    b"exp": (_numeric(math.exp), 1, 1),
    b"log": (_numeric(math.log), 1, 1),
    b"log2": (_numeric(math.log2), 1, 1),
    b"sqrt": (_numeric(math.sqrt), 1, 1),
    b"upper": (_in_case(str.upper), 1, 1),
    b"lower": (_in_case(str.lower), 1, 1),
    b"startswith": (lambda text, start: float(_string(text).startswith(_string(start))), 2, 2),
    b"contains": (lambda text, part: float(_string(text).count(_string(part))), 2, 2),
    b"strlen": (lambda text: float(len(_string(text))), 1, 1),
    b"substr": (_substring, 3, 3),
    b"format": (_format, 1, math.inf),
    b"split": (_split, 1, 3),
    b"timefmt": (_format_time, 1, 2),
    b"parsetime": (_parse_time, 1, 2),
    b"month": (_rounded_time(day=1, hour=0, minute=0, second=0), 1, 1),
    b"day": (_rounded_time(hour=0, minute=0, second=0), 1, 1),
    b"hour": (_rounded_time(minute=0, second=0), 1, 1),
    b"minute": (_rounded_time(second=0), 1, 1),
    b"dayofweek": (_of_time(lambda moment: moment.isoweekday() % 7), 1, 1),
    b"dayofmonth": (_of_time(lambda moment: moment.day), 1, 1),
    b"dayofyear": (_of_time(lambda moment: moment.timetuple().tm_yday - 1), 1, 1),
    b"monthofyear": (_of_time(lambda moment: moment.month - 1), 1, 1),
    b"year": (_of_time(lambda moment: moment.year), 1, 1),
    b"geodistance": (_geodistance, 2, 4),
}
"""Each function, with the least and the most arguments. The parser has ``exists`` and ``case``, which are lazy."""
