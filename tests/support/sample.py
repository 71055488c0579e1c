"""Draws the slow tests that CI runs. The sample changes with the server's source, and with nothing else."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

ONE_IN: Final = 40
_SOURCE_SUFFIXES: Final = (".py", ".c", ".h", ".lua", ".json", ".js")


def seed_of(package: Path) -> str:
    """Return a digest of a package's source files."""
    digest = hashlib.sha256()
    for path in sorted(package.rglob("[!.]*")):
        if path.suffix in _SOURCE_SUFFIXES:
            digest.update(path.read_bytes())
    return digest.hexdigest()[:8]


def draw(slow: Iterable[str], seed: str) -> set[str]:
    """Return about one in ONE_IN of the slow tests."""
    return {test for test in slow if int.from_bytes(hashlib.sha256(f"{seed} {test}".encode()).digest()) % ONE_IN == 0}
