"""Identifies the source that a step tests, so that only a change which can affect the step repeats it."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from checks.release.steps import SCRIPTS, SIMULATOR, Step

RECORD: Final = "checks/release/record.json"
_READ_BY_NO_STEP: Final = re.compile(r"checks/release/(?:\w+\.py|record\.\w+)|checks/CHECKS\.md|\.github/.*")
_READ_BY_EVERY_STEP: Final = (f"{SCRIPTS}/", "checks/checks.mk")
"""The exceptions from `_READ_BY_SOME_STEPS`. Steps reach these files through make and through other scripts."""
_READ_BY_SOME_STEPS: Final = (
    *("docs/", "benchmarks/", "checks/", SIMULATOR),
    *("tests/README.md", "tests/clients/", "tests/simulation/mutations/"),
)
_TOP_LEVEL_PAGE: Final = re.compile(r"[^/]+\.md")
_TEST_FILE: Final = re.compile(r"tests/(?:.*/)?test_\w+\.py")
_MODULE: Final = re.compile(r"\b((?:tests|checks|benchmarks|cluster\.simulation)\b[\w.]*)(?: import (\([^)]*|.*))?")
"""A module's name, in an import or in a command line, and the names that are imported from it."""
_NAMED_TEST: Final = re.compile(r'"(tests/[\w/]*test_\w+\.py)')
_PATH_IN_SCRIPT: Final = re.compile(r"\btests/[\w/]+")


class Source:
    """The files of a checkout as they are now, including uncommitted ones, but not those that git ignores."""

    def __init__(self, root: Path) -> None:
        listed = _git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
        self._digests: dict[str, bytes] = {}
        self._uses: dict[str, set[str]] = {}
        """For each file, the path prefixes of the files that it imports or runs."""
        for name in sorted(set(listed)):
            if (path := root / name).is_file() and not _READ_BY_NO_STEP.fullmatch(name):
                content = path.read_bytes()
                self._digests[name] = hashlib.sha256(content).digest() + bytes([os.access(path, os.X_OK)])
                if name.endswith(".py"):
                    text = content.decode(errors="replace")
                    self._uses[name] = {*_modules_in(text), *_NAMED_TEST.findall(text), *_packages_of(name)}
                elif name.startswith(SCRIPTS):
                    self._uses[name] = set(_PATH_IN_SCRIPT.findall(content.decode(errors="replace")))
        is_dirty = bool(_git(root, "status", "--porcelain", "--", f":!{RECORD}"))
        self.commit = _git(root, "rev-parse", "--short", "HEAD").strip() + "-dirty" * is_dirty

    def fingerprint(self, step: Step) -> str:
        """Return a digest of the step's command and of every file that can affect its result."""
        digest = hashlib.sha256(step.command.encode())
        used = self._used_by(step)
        for name, file_digest in self._digests.items():
            if name in used or _affects_every_step(name):
                digest.update(b"\0" + os.fsencode(name) + b"\0" + file_digest)
        return digest.hexdigest()

    def _used_by(self, step: Step) -> set[str]:
        """Return the files that a step reads, and the tests, checks, benchmarks and simulator that these import."""
        used: set[str] = set()
        prefixes = step.reads
        while found := {name for name in self._digests if name.startswith(prefixes)} - used:
            used |= found
            prefixes = tuple({prefix for name in found for prefix in self._uses.get(name, ())})
        return used


def _affects_every_step(name: str) -> bool:
    if name.startswith(_READ_BY_EVERY_STEP):
        return True
    return not (name.startswith(_READ_BY_SOME_STEPS) or _TOP_LEVEL_PAGE.fullmatch(name) or _TEST_FILE.fullmatch(name))


def _modules_in(text: str) -> Iterator[str]:
    """Yield the path prefixes of the modules that a file names. The simulator and each check count as a whole."""
    for module, names in _MODULE.findall(text):
        for name in (module, *(f"{module}.{word}" for word in re.findall(r"\w+", names))):
            parts = name.split(".")
            if len(parts) == 1:
                continue  # The word may be prose.
            yield "/".join(parts) + ".py"
            yield "/".join(parts) + "/__init__.py"
            if parts[0] != "tests":
                yield f"{parts[0]}/{parts[1]}/"


def _packages_of(name: str) -> Iterator[str]:
    """Yield the ``__init__.py`` of each package that contains a file."""
    return (f"{package}/__init__.py" for package in Path(name).parents)


def _git(root: Path, *arguments: str) -> str:
    return os.fsdecode(subprocess.run(["git", *arguments], cwd=root, stdout=subprocess.PIPE, check=True).stdout)
