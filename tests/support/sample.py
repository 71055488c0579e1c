"""Draws the slow tests that CI runs. The sample changes with the server's source, and with nothing else."""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from pathlib import Path
from typing import Final

ONE_IN: Final = 28
_SOURCE_SUFFIXES: Final = (".py", ".c", ".h", ".lua", ".json", ".js")


def seed_of(package: Path) -> str:
    """Return a digest of a package's source files."""
    digest = hashlib.sha256()
    for path in sorted(package.rglob("[!.]*")):
        if path.suffix in _SOURCE_SUFFIXES:
            digest.update(path.read_bytes())
    return digest.hexdigest()[:8]


def draw(slow: Iterable[str], always: Iterable[str], seed: str) -> set[str]:
    """Return one in ONE_IN of the slow tests, and one of each file that has no test among these or in ``always``."""
    numbers = {test: int.from_bytes(hashlib.sha256(f"{seed} {test}".encode()).digest()) for test in slow}
    drawn = {test for test, number in numbers.items() if number % ONE_IN == 0}
    covered = {_file_of(test) for test in (*drawn, *always)}
    one_per_file = {_file_of(test): test for test in sorted(numbers, key=numbers.__getitem__)}
    return drawn | {test for file, test in one_per_file.items() if file not in covered}


def _file_of(test: str) -> str:
    return test.partition("::")[0]
