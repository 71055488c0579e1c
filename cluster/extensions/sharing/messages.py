"""The messages about shared records, and the file that holds the records. Both are JSON, with bytes as Latin-1."""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Any, Final, TypeVar

import attrs

from cluster.extensions.sharing.records import SharedRecord, Version, new_record

_NUMBER_LIMIT: Final = 1 << 63
_MISTAKES: Final = (TypeError, KeyError, AttributeError, RecursionError)
_T = TypeVar("_T")


@attrs.frozen
class SharingMessage:
    """A request that offers and asks for records, or its answer."""

    is_answer: bool
    asked_ms: int
    """The time of the request on the requester's clock. The answer repeats it."""
    revision: int
    """The revision of that node's records. The answer repeats it."""
    digest: str = ""
    """The digest of the sender's records; empty if it does not share this kind."""
    key: str = ""
    """The SHA-256 of the random secret with which the sender logs in at other nodes."""
    is_stored: bool = False
    """True if the sender's records are on its disk."""
    records: Mapping[bytes, SharedRecord] = attrs.field(factory=dict)
    wanted: tuple[bytes, ...] = ()
    versions: Mapping[bytes, Version] | None = None
    """All versions of a node that answers, if its digest differs from that of the request."""
    lines: Mapping[bytes, bool] | None = None
    """The names in the sender's configuration, each with whether its value is the record's. None: not reported."""
    has_no_keys: bool = False
    """True if database 0 of a node that answers is empty."""


def encode_message(message: SharingMessage) -> bytes:
    versions = None if message.versions is None else [[_text(name), *one] for name, one in message.versions.items()]
    head = [message.is_answer, message.asked_ms, message.revision, message.digest, message.key, message.is_stored]
    lines = None if message.lines is None else [[_text(name), is_same] for name, is_same in message.lines.items()]
    return json.dumps(
        [head, _rows(message.records), list(map(_text, message.wanted)), versions, lines, message.has_no_keys]
    ).encode()


def decode_message(payload: bytes) -> SharingMessage:
    """Parse a payload. Raises ValueError. Later releases may append fields."""
    try:
        fields: list[Any] = json.loads(payload)
        head, rows, wanted, listed, lines, *later = fields
        is_answer, asked_ms, revision, digest, key, is_stored, *_ = head
        return SharingMessage(
            *(_checked(is_answer, bool), _number(asked_ms), _number(revision)),
            *(_checked(digest, str), _checked(key, str), _checked(is_stored, bool)),
            records=_records(rows),
            wanted=tuple(map(_bytes, wanted)),
            versions=None if listed is None else {_bytes(name): _version(*rest) for name, *rest in listed},
            lines=None if lines is None else {_bytes(name): _checked(is_same, bool) for name, is_same in lines},
            has_no_keys=later[:1] == [True],
        )
    except _MISTAKES as mistake:
        raise ValueError("the note is malformed") from mistake


def encode_file(records: Mapping[bytes, SharedRecord]) -> bytes:
    """Return the content of the file, with one line for each record."""
    return ("[\n" + ",\n".join(map(json.dumps, _rows(records))) + "\n]\n").encode()


def decode_file(content: bytes) -> dict[bytes, SharedRecord]:
    """Parse the content of the file. Raises ValueError."""
    try:
        return _records(_checked(json.loads(content), list))
    except _MISTAKES as mistake:
        raise ValueError("a record is malformed") from mistake


def _rows(records: Mapping[bytes, SharedRecord]) -> list[list[object]]:
    return [
        [_text(name), *version[:3], None if value is None else _text(value)]
        for name, (version, value) in records.items()
    ]


def _records(rows: Any) -> dict[bytes, SharedRecord]:
    records = {}
    for name, generation, counter, origin, value in rows:
        version = _version(generation, counter, origin, "")
        if generation % 2 == (value is None):
            raise ValueError("a value does not fit its generation")
        records[_bytes(name)] = new_record(*version[:3], None if value is None else _bytes(value))
    return records


def _version(generation: object, counter: object, origin: object, checksum: object) -> Version:
    return Version(_number(generation), _number(counter), _checked(origin, str), _checked(checksum, str))


def _text(value: bytes) -> str:
    return value.decode("latin-1")


def _bytes(text: object) -> bytes:
    return _checked(text, str).encode("latin-1")


def _number(value: object) -> int:
    number = _checked(value, int)
    if not 0 <= number < _NUMBER_LIMIT:
        raise ValueError("a number is out of range")
    return number


def _checked(value: object, kind: type[_T]) -> _T:
    if not isinstance(value, kind):
        raise TypeError(kind)
    return value
