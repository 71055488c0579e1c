"""Remembers the definitions that commands have replaced, to tell an edited ``user`` line from an outdated one.

Suppose that the files say A, and commands set B and then C. At the next start, the line can still be A, or B from a
CONFIG REWRITE. Any other line is an edit. Without a record of the latest command, every line counts as outdated.
"""

from __future__ import annotations

import contextlib
from collections import defaultdict
from collections.abc import Mapping
from typing import Final

from cluster.base.files.atomic_files import Replacement
from cluster.base.machine import MACHINE
from cluster.extensions.sharing.records import ADOPTED, SharedRecord, Version
from cluster.node.sharing.user_lines import PASSWORD, is_same
from cluster.store.acl.passwords import is_salted

BYTES_MAX: Final = 8 << 20
"""With a file so large, a node records no more commands, and its next start begins anew."""
SALTED_MAX: Final = 200
"""With more salted passwords in a user's past, its lines count as outdated, because each comparison is slow."""


class EarlierLines:
    """For each user, the commands that one node has seen, the definitions, and its lines at the time of a command."""

    def __init__(self, path: str) -> None:
        self._path, self._text, self._seen = path, b"", defaultdict[bytes, set[bytes]](set)
        with contextlib.suppress(OSError), MACHINE.files.open_file(path, "rb") as file:
            self._text = text if len(text := file.read(BYTES_MAX)) < BYTES_MAX else b""
        for name, _, entry in (row.partition(b" ") for row in self._text.split(b"\n") if row):
            self._seen[name].add(entry)

    def note(self, records: Mapping[bytes, SharedRecord], lines: Mapping[bytes, bytes]) -> None:
        """Record these definitions. They reach the file with the next command that is new to this node."""
        has_news = False
        for name, (version, value) in records.items() if len(self._text) < BYTES_MAX else ():
            seen, entries = self._seen[name], {value or b""}
            if version.counter > ADOPTED and _command(version) not in seen:
                entries |= {_command(version), lines.get(name, b"")}
                has_news = True
            seen |= entries - {b""}
        if has_news:
            self._text = b"".join(b"%b %b\n" % (name, one) for name, seen in self._seen.items() for one in sorted(seen))
            self.save_as(self._path)

    def save_as(self, path: str) -> None:
        """Write the file, which has this path from now on."""
        self._path = path
        if self._text:
            with contextlib.suppress(OSError), Replacement(path, f"{path}.tmp", has_secrets=True) as file:
                file.write(self._text)

    def is_edit(self, name: bytes, version: Version, line: bytes) -> bool:
        """Return whether a line is newer than the command that has made this version."""
        seen = self._seen[name]
        salted = sum(map(is_salted, set(PASSWORD.findall(b" ".join(seen)))))
        return _command(version) in seen and salted <= SALTED_MAX and not any(is_same(one, line) for one in seen)


def _command(version: Version) -> bytes:
    return f"{version.generation}.{version.counter}.{version.origin[:40]}".encode()  # Marks follow the node's id.
