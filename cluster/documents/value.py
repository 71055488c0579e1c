"""A JSON document as the value of a key."""

from __future__ import annotations

import sys
from typing import ClassVar

from cluster.keyspace.digest import mix


class JsonValue:
    """A document. See ``CollectionValue`` for the methods that all types have."""

    __slots__ = ("text",)
    type_name: ClassVar[bytes] = b"ReJSON-RL"

    def __init__(self, text: bytes) -> None:
        self.text = text
        """Valid JSON without white space, as JSON.GET and files have it."""

    def __len__(self) -> int:
        return 1

    def encoding(self) -> bytes:
        return b"raw"

    def copy(self) -> JsonValue:
        return JsonValue(self.text)

    def free_effort(self) -> int:
        return 1

    def memory_bytes(self, samples: int) -> int:
        return sys.getsizeof(self) + sys.getsizeof(self.text)

    def mix_into_digest(self, digest: bytes) -> bytes:
        return mix(mix(digest, self.type_name), self.text)
