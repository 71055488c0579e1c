"""A node with simulated failures of system calls. `failing_calls.c` is preloaded into its process.

with FailingNode(fail={"prctl": errno.EPERM}) as node:
    node.fail({"fork": errno.EAGAIN})
    node.fail({})
"""

from __future__ import annotations

import atexit
import functools
import os
import shutil
import subprocess
import tempfile
from collections.abc import Mapping
from pathlib import Path
from typing import Any

import pytest

from tests.support.processes import require_linux
from tests.support.real_servers import in_ci
from tests.support.servers import OurNode

SOURCE = Path(__file__).with_suffix(".c")


@functools.cache
def library() -> Path:
    """Compile the library and return its path. It is removed when the tests end."""
    require_linux("LD_PRELOAD")
    compiler = shutil.which("cc") or shutil.which("gcc") or shutil.which("clang")
    if compiler is None:
        reason = "no C compiler (cc, gcc, clang) to build the library that makes system calls fail"
        if in_ci():
            pytest.fail(f"under CI=true this may not be skipped: {reason}")
        pytest.skip(reason)
    directory = tempfile.TemporaryDirectory(prefix="hashslot-failing-calls-")
    atexit.register(directory.cleanup)
    path = Path(directory.name) / "failing_calls.so"
    subprocess.run(
        [compiler, "-shared", "-fPIC", "-O1", "-fno-builtin", "-Wall", "-Werror", "-o", path, SOURCE, "-ldl"],
        check=True,
    )
    return path


class FailingNode(OurNode):
    """A node of this package. `fail` has the failing functions of the C library, each with its error number."""

    def __init__(self, *, fail: Mapping[str, int], cluster: bool = False, **directives: Any) -> None:
        super().__init__(cluster=cluster, **directives)
        self._list = self.directory / "failing-calls"
        self.fail(fail)

    def fail(self, calls: Mapping[str, int]) -> None:
        """Make these calls fail, and no others."""
        names = "".join(f"{name}={number} " for name, number in calls.items())
        temporary = self._list.with_suffix(".new")
        temporary.write_text(f" {names}")
        temporary.rename(self._list)

    def environment(self) -> dict[str, str]:
        return {**super().environment(), "LD_PRELOAD": os.fspath(library()), "FAILING_CALLS": os.fspath(self._list)}
