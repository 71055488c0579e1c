"""Remembers the definitions that commands have replaced, to tell an edited ``user`` line from an outdated one.

Suppose that the files say A, and commands set B and then C. At the next start, the line can still be A, or B from a
CONFIG REWRITE. Any other line is an edit. Without a record of the latest command, every line counts as outdated.
"""

from __future__ import annotations

import contextlib
from collections.abc import Mapping
from hashlib import sha256
from typing import Final

from cluster.files.atomic_files import Replacement
from cluster.machine import MACHINE
from cluster.sharing.records import ADOPTED, SharedRecord, Version

DIGESTS_MAX: Final = 50_000
"""With so many, a node records no more commands, and its next start begins anew."""


class EarlierLines:
    """The digests of the commands that one node has seen, of their results, and of its lines at those times."""

    def __init__(self, path: str) -> None:
        self._path, self._digests = path, set[bytes]()
        with contextlib.suppress(OSError), MACHINE.files.open_file(path, "rb") as file:
            self._digests.update(words if len(words := file.read().split()) < DIGESTS_MAX else ())

    def note(self, records: Mapping[bytes, SharedRecord], lines: Mapping[bytes, bytes]) -> None:
        """Record the commands that are new to this node."""
        count = len(self._digests)
        for name, (version, value) in records.items():
            if version.counter > ADOPTED and count < DIGESTS_MAX and _command(name, version) not in self._digests:
                self._digests |= {_command(name, version), _digest(name, value), _digest(name, lines.get(name))}
        if len(self._digests) > count:
            with contextlib.suppress(OSError), Replacement(self._path, f"{self._path}.tmp", has_secrets=True) as file:
                file.write(b"\n".join(sorted(self._digests)))

    def is_edit(self, name: bytes, version: Version, line: bytes) -> bool:
        """Return whether a line is newer than the command that has made this version."""
        return _command(name, version) in self._digests and _digest(name, line) not in self._digests


def _command(name: bytes, version: Version) -> bytes:
    return _digest(name, version.generation, version.counter, version.origin[:40])  # Marks follow the node's id.


def _digest(*parts: object) -> bytes:
    return sha256(repr(parts).encode()).hexdigest()[:16].encode()
