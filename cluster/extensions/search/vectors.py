"""The vectors of one field, and the exact search in them.

All vectors lie in one buffer without holes: the last one takes the place of a removed one. numpy sees the buffer only
during a call, because a buffer with a view cannot grow. Only an index with a vector field imports this module.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from typing import Final

from cluster.base.errors import CommandError
from cluster.extensions.search.arrays import Array, np
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.schema import Vector
from cluster.extensions.search.structures import Document, Documents

_ELEMENTS: Final = {
    "FLOAT64": "<f8", "FLOAT32": "<f4", "FLOAT16": "<f2", "BFLOAT16": "<u2", "INT8": "i1", "UINT8": "u1",
}  # fmt: skip
_CHUNK_BYTES: Final = 1 << 18
"""The vectors that are compared at once. Their differences fit into the processor's cache."""
_BATCH_BYTES: Final = 1 << 22
_BATCH_ROWS: Final = 4096
"""The most work between two pauses."""
_ROW_BYTES: Final = 112


class Vectors:
    """The structure of a vector field. A document's values are the numbers of its rows."""

    def __init__(self, shape: Vector) -> None:
        self.shape = shape
        self._type = np.dtype(np.float64 if shape.element_type == "FLOAT64" else np.float32)
        self._size_bytes = shape.dimensions * self._type.itemsize
        self._buffer = bytearray()
        self._owners: list[Document] = []
        self._row_lists: list[list[int]] = []
        """For each row, the values of its document."""

    def __len__(self) -> int:
        return len(self._owners)

    @property
    def record_count(self) -> int:
        return len(self._owners)

    @property
    def memory_bytes(self) -> int:
        return len(self._buffer) + _ROW_BYTES * len(self._owners)

    @np.errstate(all="ignore")
    def converted(self, value: bytes | Sequence[float]) -> Array:
        """Return a blob or a list of numbers as it is stored and compared. Raises CommandError."""
        shape = self.shape
        expected = shape.size_bytes if isinstance(value, bytes) else shape.dimensions
        if len(value) != expected:
            raise CommandError(b"Could not add vector with blob size %d (expected size %d)" % (len(value), expected))
        vector: Array
        if isinstance(value, bytes):
            vector = np.frombuffer(value, _ELEMENTS[shape.element_type])
        else:
            try:
                vector = np.array(value, np.float64)
            except OverflowError:
                raise CommandError(b"Invalid vector element") from None
            if shape.element_type == "BFLOAT16":
                bits = vector.astype(np.float32).view(np.uint32)
                vector = (bits + 0x7FFF + (bits >> 16 & 1)) >> 16  # Rounds to even.
            stored = vector.astype(_ELEMENTS[shape.element_type])
            if shape.element_type in ("INT8", "UINT8") and (stored != vector).any():
                raise CommandError(b"Invalid vector element: it does not fit into %b" % shape.element_type.encode())
            vector = stored
        if shape.element_type == "BFLOAT16":
            vector = (vector.astype(np.uint32) << 16).view(np.float32)
        vector = vector.astype(self._type)
        if shape.metric == "COSINE":
            vector /= self._type.type(np.sqrt(np.square(vector, dtype=np.float64).sum()) or 1)
        return vector

    def add(self, document: Document, vectors: Sequence[Array]) -> Sequence[int]:
        rows = list(range(len(self), len(self) + len(vectors)))
        for vector in vectors:
            self._buffer += vector.tobytes()
            self._owners.append(document)
            self._row_lists.append(rows)
        return rows

    def move(self, old: Document, new: Document, rows: Sequence[int]) -> None:
        for row in rows:
            self._owners[row] = new

    def remove(self, document: Document, rows: Sequence[int]) -> None:
        size = self._size_bytes
        for row in sorted(rows, reverse=True):
            owner, owner_rows = self._owners.pop(), self._row_lists.pop()
            if owner is not document:
                self._buffer[row * size : (row + 1) * size] = self._buffer[-size:]
                self._owners[row], self._row_lists[row] = owner, owner_rows
                owner_rows[owner_rows.index(len(self))] = row
            del self._buffer[-size:]

    @np.errstate(all="ignore")
    def _distances(self, query: Array, rows: slice | list[int]) -> Array:
        matrix = np.frombuffer(self._buffer, self._type).reshape(-1, self.shape.dimensions)
        distances = np.empty(len(matrix[rows]) if isinstance(rows, slice) else len(rows), self._type)
        step = max(1, _CHUNK_BYTES // self._size_bytes)
        for start in range(0, len(distances), step):
            part = slice(start, start + step)
            chunk = matrix[rows][part] if isinstance(rows, slice) else matrix[rows[part]]
            # Unlike a product of matrices, einsum rounds each row alike, so equal vectors have equal distances.
            if self.shape.metric == "L2":
                chunk = chunk - query
                distances[part] = np.einsum("ij,ij->i", chunk, chunk)
            else:
                distances[part] = 1 - np.einsum("ij,j->i", chunk, query)
        distances[np.isnan(distances)] = np.inf
        return distances

    def _batches(self, field_id: int, among: Documents | None) -> Iterator[tuple[slice | list[int], list[Document]]]:
        """Yield batches of rows with their documents. The structure may change between two batches."""
        step = max(1, min(_BATCH_ROWS, _BATCH_BYTES // self._size_bytes))
        if among is None:
            start = len(self)
            while stop := min(start, len(self)):  # A removal moves a row only downwards, so this order misses none.
                start = max(0, stop - step)
                yield slice(start, stop), self._owners[start:stop]
            return
        documents = list(among)
        for start in range(0, len(documents), step):
            rows = [row for each in documents[start : start + step] if each.is_current for row in each.value(field_id)]
            yield rows, [self._owners[row] for row in rows]

    def nearest(self, query: Array, field_id: int, among: Documents | None) -> Work[Iterator[tuple[Document, float]]]:
        """Return documents with their distances, nearest first. ``field_id`` is the field's position in the schema."""
        owners: list[Document] = []
        distances = [np.empty(0, self._type)]
        for rows, documents in self._batches(field_id, among):
            owners += documents
            distances.append(self._distances(query, rows))
            yield
        return _by_distance(owners, np.concatenate(distances))


def _by_distance(owners: list[Document], distances: Array) -> Iterator[tuple[Document, float]]:
    """Yield each owner with its smallest distance. Sorts in growing batches, because most callers stop early."""
    positions = np.arange(len(owners))
    seen: set[Document] = set()
    count = 16
    while len(distances):
        last = min(count, len(distances)) - 1
        is_taken = distances <= np.partition(distances, last)[last]
        batch = zip([owners[each] for each in positions[is_taken].tolist()], distances[is_taken].tolist(), strict=True)
        for document, distance in sorted(batch, key=lambda pair: (pair[1], pair[0].number)):
            if document not in seen:
                seen.add(document)
                yield document, distance
        distances, positions, count = distances[~is_taken], positions[~is_taken], min(8 * count, _BATCH_ROWS)
