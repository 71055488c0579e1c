"""Sums the sizes of keys by their prefixes, in bounded memory.

A prefix ends with a separator, and is as long as it stays common to many keys. For example, ``app:export:17:row``
counts under ``app:export:``, because the next part has a digit. ``user:ann:cart`` counts under ``user:`` as soon as too
many names have followed that prefix.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

import attrs

_FIRST_PART: Final = re.compile(rb"[^:/|._-]{0,64}[:/|._-]|[A-Za-z]{1,64}(?=\d+\Z)")
_FURTHER_PART: Final = re.compile(rb"[^:/|._\d-]{0,64}[:/|._-]")
_DEPTH_MAX: Final = 4
_FIRST_PARTS_MAX: Final = 2000
"""Further first parts count under the empty prefix. SCAN's order is random, so a frequent one is among these."""
_BRANCHES_MAX: Final = 16
_PREFIXES_MAX: Final = 20_000


@attrs.define
class Sum:
    """The keys of a prefix, including those of the longer prefixes in ``branches``."""

    keys: int = 0
    size_bytes: int = 0
    branches: dict[bytes, Sum] = attrs.field(factory=dict)
    is_closed: bool = False  # It has had too many branches, and takes none any more.


class PrefixSums:
    def __init__(self) -> None:
        self._root = Sum()
        self._created = 0

    def add(self, key: bytes, size_bytes: int) -> None:
        total, position = self._root, 0
        for depth in range(_DEPTH_MAX + 1):
            total.keys += 1
            total.size_bytes += size_bytes
            found = (_FURTHER_PART if depth else _FIRST_PART).match(key, position)
            if not found or depth == _DEPTH_MAX or total.is_closed:
                return
            if found[0] not in total.branches:
                if depth and (len(total.branches) >= _BRANCHES_MAX or self._created >= _PREFIXES_MAX):
                    total.branches, total.is_closed = {}, True
                if total.is_closed or len(total.branches) >= _FIRST_PARTS_MAX:
                    return
                total.branches[found[0]] = Sum()
                self._created += 1
            total, position = total.branches[found[0]], found.end()

    def __iter__(self) -> Iterator[tuple[bytes, int, int]]:
        """Yield each prefix with the number and the bytes of its keys. A key counts only under its longest one."""
        pending = [(b"", self._root)]
        while pending:
            prefix, total = pending.pop()
            pending += [(prefix + part, branch) for part, branch in total.branches.items()]
            if keys := total.keys - sum(branch.keys for branch in total.branches.values()):
                yield prefix, keys, total.size_bytes - sum(branch.size_bytes for branch in total.branches.values())
