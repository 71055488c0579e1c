"""The vector set commands of Redis 8.0.

In Redis they belong to a module. So they check the number of their arguments themselves, and publish no keyspace
events. Options that only tune Redis's index are checked and have no effect.
"""

from __future__ import annotations

from array import array as typed_array
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, array, bulk, bulk_array, integer, simple
from cluster.commands.vector_filters import Filter
from cluster.store.keyspace.members import sample
from cluster.store.keyspace.vector_sets import (
    DIMENSIONS_MAX,
    LINKS_MAX,
    LINKS_MIN,
    Quantization,
    Shape,
    VectorSetValue,
    project,
)
from cluster.store.persistence.added_types import VECTOR_SET
from cluster.store.sessions.arguments import parse_bounded, parse_double, parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.scanning import check_repeated_draws
from cluster.store.sessions.session import Session

_INVALID_VECTOR: Final = b"ERR invalid vector specification"
_ANY: Final = 2**63 - 1
_DEFAULT_LINKS: Final = 16
_DEFAULT_COUNT: Final = 10
_QUANTIZATIONS: Final = {b"noquant": Quantization.F32, b"q8": Quantization.INT8, b"bin": Quantization.BIN}

_Options = Mapping[bytes, Callable[[bytes], Any] | None]
"""The options of a command, each with the parser of its value, or with None if it has no value."""


def _parse_epsilon(text: bytes) -> float:
    epsilon = parse_double(text, b"ERR invalid EPSILON")
    if epsilon <= 0:
        raise CommandError(b"ERR invalid EPSILON")
    return epsilon


_ADD_OPTIONS: Final[_Options] = {
    **dict.fromkeys((b"cas", *_QUANTIZATIONS)),
    b"ef": lambda text: parse_bounded(text, 1, 1_000_000, b"ERR invalid EF"),
    b"m": lambda text: parse_bounded(text, LINKS_MIN, LINKS_MAX, b"ERR invalid M"),
    b"setattr": bytes,
}
_SEARCH_OPTIONS: Final[_Options] = {
    **dict.fromkeys((b"withscores", b"withattribs", b"truth", b"nothread")),
    b"count": lambda text: parse_bounded(text, 1, _ANY, b"ERR invalid COUNT"),
    b"ef": lambda text: parse_bounded(text, 1, _ANY, b"ERR invalid EF"),
    b"filter-ef": lambda text: parse_bounded(text, 1, _ANY, b"ERR invalid FILTER-EF"),
    b"epsilon": _parse_epsilon,
    b"filter": lambda text: Filter(text).accepts,
}


def _parse_options(words: list[bytes], known: _Options, complaint: bytes) -> dict[bytes, Any]:
    """Return the options with their values, in the order of their last use."""
    options: dict[bytes, Any] = {}
    remaining = iter(words)
    for word in remaining:
        name = word.lower()
        options.pop(name, None)
        if name not in known:
            raise CommandError(complaint)
        if (parse := known[name]) is None:
            options[name] = True
        elif (text := next(remaining, None)) is not None:
            options[name] = parse(text)
        else:
            raise CommandError(complaint)
    return options


def _parse_vector(words: list[bytes]) -> tuple[Sequence[float], list[bytes]]:
    """Parse ``FP32 blob`` or ``VALUES count …``. Return the vector and the words after it."""
    form = words[0].lower() if len(words) >= 2 else b""
    if form == b"fp32" and 0 < len(words[1]) <= 4 * DIMENSIONS_MAX and len(words[1]) % 4 == 0:
        return typed_array("f", words[1]), words[2:]
    if form == b"values":
        end = 2 + parse_bounded(words[1], 1, min(len(words) - 2, DIMENSIONS_MAX), _INVALID_VECTOR)
        return typed_array("f", [parse_double(word, _INVALID_VECTOR) for word in words[2:end]]), words[end:]
    raise CommandError(_INVALID_VECTOR)


def _check_arity(argv: list[bytes], fewest: int, most: int = _ANY) -> None:
    if not fewest <= len(argv) <= most:
        raise errors.wrong_arity(argv[0].upper())


def _wrong_dimensions(count: int, shape: Shape) -> CommandError:
    return CommandError(b"ERR Vector dimension mismatch - got %d but set has %d" % (count, shape.dimensions))


def _projected(vector: Sequence[float], shape: Shape) -> Sequence[float]:
    if len(vector) != shape.input_dimensions:
        message = b"ERR Input dimension mismatch for projection - got %d but projection expects %d"
        raise CommandError(message % (len(vector), shape.input_dimensions))
    return project(vector, shape.dimensions)


# Writing --------------------------------------------------------------------------------------------------------


@command("vadd")
def vadd(client: Session, argv: list[bytes]) -> bytes | None:
    if client.server.replication.types.postpones_write(client):
        return None
    _check_arity(argv, 5)
    reduced = parse_bounded(argv[3], 1, DIMENSIONS_MAX, _INVALID_VECTOR) if argv[2].lower() == b"reduce" else 0
    vector, words = _parse_vector(argv[4 if reduced else 2 :])
    if not words:
        raise errors.wrong_arity(argv[0].upper())
    key, name = argv[1], words[0]
    options = _parse_options(words[1:], _ADD_OPTIONS, b"ERR invalid option after element")
    quantization = _QUANTIZATIONS[next((option for option in reversed(options) if option in _QUANTIZATIONS), b"q8")]
    links = options.get(b"m", _DEFAULT_LINKS)
    asked = Shape(reduced or len(vector), quantization, links, len(vector) if reduced else 0)
    found = client.db.vector_set_to_change(key)
    client.server.replication.types.admit_write(VECTOR_SET, client)
    value = VectorSetValue(asked) if found is None else found
    shape = value.shape
    if quantization != shape.quantization:
        raise CommandError(b"ERR asked quantization mismatch with existing vector set")
    if links != shape.links:
        raise CommandError(b"ERR asked M value mismatch with existing vector set")
    if (reduced if shape.input_dimensions else len(vector)) != shape.dimensions:
        raise _wrong_dimensions(len(vector), shape)
    if reduced and not shape.input_dimensions:
        raise CommandError(b"ERR cannot add projection to existing set without projection")
    element = shape.quantize(_projected(vector, shape) if reduced else vector)
    attributes = options.get(b"setattr", (value.get(name) or element).attributes)
    is_new = value.set(name, element._replace(attributes=attributes))
    if found is None:
        client.db.put(key, value)
    else:
        client.db.changed(key)
    return client.encoder.boolean(is_new)


@command("vrem")
def vrem(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 3, 3)
    value = client.db.vector_set_to_change(argv[1])
    if value is None or not value.remove(argv[2]):
        return client.encoder.boolean(False)
    if not value:
        client.db.remove(argv[1])
    client.db.changed(argv[1])
    return client.encoder.boolean(True)


@command("vsetattr")
def vsetattr(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 4, 4)
    value = client.db.vector_set_to_change(argv[1])
    if value is None or (element := value.get(argv[2])) is None:
        return client.encoder.boolean(False)
    value.set(argv[2], element._replace(attributes=argv[3]))
    client.db.changed(argv[1])
    return client.encoder.boolean(True)


# Searching ------------------------------------------------------------------------------------------------------


@command("vsim")
def vsim(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 4)
    value = client.db.vector_set_to_read(argv[1])
    if value is None:
        return EMPTY_ARRAY
    shape = value.shape
    if argv[2].lower() != b"ele":
        vector, words = _parse_vector(argv[2:])
    elif element := value.get(argv[3]):
        vector, words = shape.vector_of(element), argv[4:]
    else:
        raise CommandError(b"ERR element not found in set")
    if len(vector) != shape.dimensions:
        if not shape.input_dimensions:
            raise _wrong_dimensions(len(vector), shape)
        vector = _projected(vector, shape)
    options = _parse_options(words, _SEARCH_OPTIONS, b"ERR syntax error in VSIM command")
    nearest = value.nearest(shape.quantize(vector), options.get(b"count", _DEFAULT_COUNT), options.get(b"filter"))
    found = [(name, score) for name, score in nearest if 1 - score <= options.get(b"epsilon", 1)]
    return _results(client, value, found, scores=b"withscores" in options, attributes=b"withattribs" in options)


@command("vlinks")
def vlinks(client: Session, argv: list[bytes]) -> bytes:
    """Answer with one layer: as many nearest neighbours as the lowest layer of Redis's graph can have."""
    has_scores = len(argv) == 4 and argv[3].lower() == b"withscores"
    _check_arity(argv, 3, 3 + has_scores)
    value = client.db.vector_set_to_read(argv[1])
    if value is None or (element := value.get(argv[2])) is None:
        return client.encoder.null
    count = 2 * value.shape.links
    found = [(name, score) for name, score in value.nearest(element, count + 1) if name != argv[2]]
    return array([_results(client, value, found[:count], scores=has_scores, attributes=False)])


def _results(
    client: Session, value: VectorSetValue, found: list[tuple[bytes, float]], *, scores: bool, attributes: bool
) -> bytes:
    encoder = client.encoder
    is_map = encoder.version == 3 and (scores or attributes)
    parts = []
    for name, score in found:
        details = [encoder.double(score)] if scores else []
        if attributes:
            details.append(encoder.bulk_or_null(value[name].attributes or None))
        parts += [bulk(name), *([array(details)] if is_map and len(details) == 2 else details)]
    return encoder.map(parts) if is_map else array(parts)


# Reading --------------------------------------------------------------------------------------------------------


@command("vcard")
def vcard(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 2, 2)
    return integer(len(client.db.vector_set_to_read(argv[1]) or ()))


@command("vdim")
def vdim(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 2, 2)
    value = client.db.vector_set_to_read(argv[1])
    if value is None:
        raise CommandError(b"ERR key does not exist")
    return integer(value.shape.dimensions)


@command("vismember")
def vismember(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 3, 3)
    value = client.db.vector_set_to_read(argv[1])
    return client.encoder.boolean(value is not None and argv[2] in value.records)


@command("vgetattr")
def vgetattr(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 3, 3)
    value = client.db.vector_set_to_read(argv[1])
    if value is None or (element := value.get(argv[2])) is None:
        return client.encoder.null
    return client.encoder.bulk_or_null(element.attributes or None)


@command("vemb")
def vemb(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 3)
    options = _parse_options(argv[3:], {b"raw": None}, b"ERR invalid option")
    value = client.db.vector_set_to_read(argv[1])
    if value is None or (element := value.get(argv[2])) is None:
        return client.encoder.null
    double = client.encoder.double
    if not options:
        return array([double(part) for part in value.shape.vector_of(element)])
    peak = [double(element.peak)] if value.shape.quantization is Quantization.INT8 else []
    return array([_quantization_name(value), bulk(element.direction), double(element.length), *peak])


@command("vinfo")
def vinfo(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 2, 2)
    value = client.db.vector_set_to_read(argv[1])
    if value is None:
        return client.encoder.null_array
    numbers = {
        b"hnsw-m": value.shape.links,
        b"vector-dim": value.shape.dimensions,
        b"projection-input-dim": value.shape.input_dimensions,
        b"size": len(value),
        b"max-level": 0,
        b"attributes-count": value.attribute_count,
        b"vset-uid": 0,
        b"hnsw-max-node-uid": value.added_count,
    }
    parts = [part for name, number in numbers.items() for part in (simple(name), integer(number))]
    return client.encoder.map([simple(b"quant-type"), _quantization_name(value), *parts])


def _quantization_name(value: VectorSetValue) -> bytes:
    return simple(value.shape.quantization.name.lower().encode())


@command("vrandmember")
def vrandmember(client: Session, argv: list[bytes]) -> bytes:
    _check_arity(argv, 2, 3)
    rng = client.server.rng
    if len(argv) == 2:
        value = client.db.vector_set_to_read(argv[1])
        return client.encoder.null if value is None else bulk(sample(value.records, -1, rng)[0])
    count = parse_integer(argv[2], b"ERR COUNT value is not an integer")
    if count == 0 or (value := client.db.vector_set_to_read(argv[1])) is None:
        return EMPTY_ARRAY
    check_repeated_draws(client, count)
    return bulk_array(sample(value.records, count, rng))
