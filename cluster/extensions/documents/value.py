"""A JSON document as the value of a key: its text, and for a while its tree.

A tree takes several times the memory of its text, so a document is stored as text. But a parse for each change of a
large document is slow. So the large documents that were used last stay open: they keep their tree, a change edits that
tree, and the text is written when a reply or a file needs it.

``size`` is the length of the canonical text in both forms. No reply depends on the form.
"""

from __future__ import annotations

import sys
from collections import OrderedDict
from typing import Any, ClassVar, Final

from cluster.extensions.documents.text import dump, load
from cluster.store.keyspace.digest import mix

OPEN_BYTES_MIN: Final = 4096
OPEN_BYTES_MAX: Final = 8 * 1024 * 1024
"""The most text of all open documents together."""
_SHARED_INTEGER_MAX: Final = 256


def _trimmed(text: bytes) -> bytes:
    """Return a copy of a text. The results of ``dump`` hide up to half their size again in unused capacity."""
    return b"".join((text, b""))


class JsonValue:
    """A document, made of canonical text. See ``CollectionValue`` for the methods that all types have."""

    __slots__ = ("_json_text", "size")
    type_name: ClassVar[bytes] = b"ReJSON-RL"

    def __init__(self, text: bytes) -> None:
        self._json_text: bytes | None = _trimmed(text)
        """None after a change of the open tree. The RDB writer in C reads this slot (see added_types.py)."""
        self.size = len(text)

    @property
    def text(self) -> bytes:
        """The canonical text."""
        if self._json_text is None:
            self._json_text = _trimmed(dump(_OPEN.trees[self][0]))
        return self._json_text

    @property
    def stays_open(self) -> bool:
        """True if ``tree`` caches its result."""
        return OPEN_BYTES_MIN <= self.size <= OPEN_BYTES_MAX

    def tree(self) -> Any:
        """Return the tree. The caller neither keeps it nor changes it, except for a call of ``tree_changed``."""
        entry = _OPEN.trees.get(self)
        tree = load(self.text) if entry is None else entry[0]
        if self.stays_open:
            _OPEN.keep(self, tree)
        return tree

    def tree_changed(self, tree: Any, growth: int) -> None:
        """Accept a change to the cached tree, which makes the text ``growth`` bytes longer."""
        self._json_text = None
        self.size += growth
        if self.stays_open:
            _OPEN.keep(self, tree)
        else:
            self.replace(dump(tree))

    def replace(self, text: bytes) -> None:
        """Store another canonical text, and drop the tree."""
        self._json_text, self.size = _trimmed(text), len(text)
        _OPEN.drop(self)

    def __len__(self) -> int:
        return 1

    def encoding(self) -> bytes:
        return b"raw"

    def copy(self) -> JsonValue:
        return JsonValue(self.text)

    def free_effort(self) -> int:
        return 1

    def memory_bytes(self, samples: int) -> int:
        return _EMPTY_BYTES + self.size + (sys.getsizeof(self.size) if self.size > _SHARED_INTEGER_MAX else 0)

    def mix_into_digest(self, digest: bytes) -> bytes:
        return mix(mix(digest, self.type_name), self.text)


class _OpenDocuments:
    """The LRU cache of parsed trees, each with its size. The most recently used document is last."""

    def __init__(self) -> None:
        self.trees: OrderedDict[JsonValue, tuple[Any, int]] = OrderedDict()
        self._bytes = 0

    def keep(self, document: JsonValue, tree: Any) -> None:
        growth = document.size - self.trees.get(document, (None, 0))[1]
        self.trees[document] = tree, document.size  # The entry is never removed here: it may be the only copy.
        self._bytes += growth
        self.trees.move_to_end(document)
        while self._bytes > OPEN_BYTES_MAX:
            oldest = next(iter(self.trees))
            oldest.replace(oldest.text)

    def drop(self, document: JsonValue) -> None:
        if (entry := self.trees.pop(document, None)) is not None:
            self._bytes -= entry[1]


_OPEN: Final = _OpenDocuments()
_EMPTY_BYTES: Final = sys.getsizeof(JsonValue(b"")) + sys.getsizeof(b"")
