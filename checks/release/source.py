"""Identifies the source that a step tests, so that only a change which can affect the step repeats it."""

from __future__ import annotations

import hashlib
import os
import re
import subprocess
from pathlib import Path
from typing import Final

from checks.release.steps import Step

_READ_BY_NO_STEP: Final = ("checks/release/", "checks/CHECKS.md", ".github/")
_READ_BY_SOME_STEPS: Final = (
    *("docs/", "benchmarks/", "checks/"),
    *("tests/README.md", "tests/clients/", "tests/simulation/mutations/"),
)
_TOP_LEVEL_PAGE: Final = re.compile(r"[^/]+\.md")
_TEST_FILE: Final = re.compile(r"tests/(?:.*/)?(test_\w+)\.py")
_IMPORT: Final = re.compile(rb"^ *(?:from|import) tests\b(?:[^(\n]*\([^)]*|.*)", re.MULTILINE)


class Source:
    """The files of a checkout as they are now, including uncommitted ones, but not those that git ignores."""

    def __init__(self, root: Path) -> None:
        listed = _git(root, "ls-files", "-z", "--cached", "--others", "--exclude-standard").split("\0")
        self._digests: dict[str, bytes] = {}
        self._imported_tests: set[str] = set()
        for name in sorted(set(listed)):
            if (path := root / name).is_file() and not name.startswith(_READ_BY_NO_STEP):
                content = path.read_bytes()
                self._digests[name] = hashlib.sha256(content).digest() + bytes([os.access(path, os.X_OK)])
                if name.endswith(".py"):
                    self._imported_tests.update(re.findall(r"\btest_\w+", b" ".join(_IMPORT.findall(content)).decode()))
        self.commit = _git(root, "describe", "--always", "--dirty", "--exclude=*").strip()

    def fingerprint(self, step: Step) -> str:
        """Return a digest of the step's command and of every file that can affect its result."""
        digest = hashlib.sha256(step.command.encode())
        for name, file_digest in self._digests.items():
            if name.startswith(step.reads) or self._affects_every_step(name):
                digest.update(b"\0" + os.fsencode(name) + b"\0" + file_digest)
        return digest.hexdigest()

    def _affects_every_step(self, name: str) -> bool:
        if name.startswith(_READ_BY_SOME_STEPS) or _TOP_LEVEL_PAGE.fullmatch(name):
            return False
        test = _TEST_FILE.fullmatch(name)
        return test is None or test[1] in self._imported_tests


def _git(root: Path, *arguments: str) -> str:
    return os.fsdecode(subprocess.run(["git", *arguments], cwd=root, stdout=subprocess.PIPE, check=True).stdout)
