"""Encodes replies with many elements in batches, so that they need little more memory than their own size.

As a Python object, a short element takes several times the bytes that it has in a reply. Handlers therefore pass
iterators over large collections, and only one batch of their elements exists at a time. mypyc turns a generator
expression into a list, so they use ``map`` or generator functions.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from io import BytesIO
from itertools import chain, islice
from typing import Final, TypeVar, final

from cluster.base.resp.encode import array, bulk_array, bulk_strings

_T = TypeVar("_T")

BATCH: Final = 512
"""The number of elements that are encoded together. It is even, so that no batch splits a pair."""
ARRAY: Final = b"*"
SET: Final = b"~"
MAP: Final = b"%"
"""The kinds of replies. The last two exist only in RESP3."""


def batches(items: Iterable[_T]) -> Iterator[list[_T]]:
    """Return the items in lists of at most BATCH. The iterator keeps no list that it has returned."""
    rest = iter(items)
    return iter(lambda: list(islice(rest, BATCH)), [])


def bulk_reply(texts: Iterable[bytes], kind: bytes = ARRAY) -> bytes:
    """Encode any number of bulk strings. For a map, each key is followed by its value."""
    if not isinstance(texts, list):
        rest, texts = iter(texts), []
        for text in rest:
            texts.append(text)
            if len(texts) == BATCH:
                first, texts = bulk_array(texts), []
                return merged(chain([first], map(bulk_array, batches(rest))), kind)
    elif len(texts) > BATCH:
        return merged(map(bulk_array, batches(texts)), kind)
    return bulk_array(texts) if kind == ARRAY else _header(kind, len(texts)) + bulk_strings(texts, 0, len(texts), 0)


def merged(arrays: Iterable[bytes], kind: bytes = ARRAY) -> bytes:
    """Encode one reply with the elements of all these encoded arrays."""
    elements = Elements()
    for part in arrays:
        elements.add_array(part)
    return elements.reply(kind)


@final
class Elements:
    """The encoded elements of a reply. All but the last batch are in one buffer."""

    def __init__(self) -> None:
        self._batch: list[bytes] = []
        self._buffer: BytesIO | None = None
        self.count = 0

    def add(self, elements: list[bytes]) -> None:
        """Add encoded elements."""
        self._batch += elements
        self.count += len(elements)
        if len(self._batch) >= BATCH:
            self._flush()

    def add_array(self, encoded: bytes) -> None:
        """Add the elements of an encoded array."""
        start = encoded.index(b"\n") + 1
        self.count += int(encoded[1:start])
        self._flush().write(memoryview(encoded)[start:])

    def _flush(self) -> BytesIO:
        if self._buffer is None:
            self._buffer = BytesIO()
        self._buffer.writelines(self._batch)
        self._batch.clear()
        return self._buffer

    def reply(self, kind: bytes = ARRAY) -> bytes:
        """Return the whole reply. Call it once."""
        if self._buffer is None and kind == ARRAY:
            return array(self._batch)
        buffer, header = self._flush(), _header(kind, self.count)
        buffer.write(header)
        with buffer.getbuffer() as view:  # Moves the elements behind the header, without a second buffer.
            view[len(header) :] = view[: -len(header)]
            view[: len(header)] = header
        return buffer.getvalue()


def _header(kind: bytes, count: int) -> bytes:
    return b"%b%d\r\n" % (kind, count // 2 if kind == MAP else count)
