"""The C extension of the package, compiled for tests of the Python build."""

from __future__ import annotations

import fcntl
import functools
import hashlib
import importlib.util
import os
import shlex
import shutil
import subprocess
import sys
import sysconfig
from pathlib import Path
from types import ModuleType

import pytest

from tests.support.processes import require_linux, require_marker
from tests.support.real_servers import in_ci
from tests.support.servers import REPOSITORY


def compiled_kernel() -> ModuleType:
    """Compile cluster/base/native with all warnings as errors, and load it. Skip the test if that is impossible."""
    require_marker()  # Also if an earlier test has run the compiler.
    return _compiled_kernel()


@functools.cache
def _compiled_kernel() -> ModuleType:
    require_linux("compiled build")
    compiler, *flags = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    headers = sysconfig.get_path("include")
    if shutil.which(compiler) is None or not Path(headers, "Python.h").exists():
        reason = f"no C compiler ({compiler}), or no headers of Python ({headers})"
        if in_ci():
            pytest.fail(f"under CI=true this may not be skipped: {reason}")
        pytest.skip(reason)
    options = ["-shared", "-fPIC", "-O1", "-fvisibility=hidden", "-isystem", headers]
    warnings = ["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror"]
    library = _build([compiler, *flags, *options, *warnings])
    spec = importlib.util.spec_from_file_location("kernel", library)
    assert spec is not None and spec.loader is not None
    module = importlib.util.module_from_spec(spec)
    spec.loader.exec_module(module)
    return module


def _build(command: list[str]) -> Path:
    """Return the library that `command` makes of the sources. All test processes share it until the sources change."""
    sources = sorted(Path(REPOSITORY, "cluster/base/native").glob("*.[ch]"))
    digest = hashlib.sha256(repr([sys.version, command, [path.read_bytes() for path in sources]]).encode())
    library = REPOSITORY / "build" / "test-kernels" / f"{digest.hexdigest()[:16]}.so"
    library.parent.mkdir(parents=True, exist_ok=True)
    with open(library.with_suffix(".lock"), "w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not library.exists():
            unfinished = library.with_suffix(".part")
            subprocess.run([*command, *(path for path in sources if path.suffix == ".c"), "-o", unfinished], check=True)
            unfinished.rename(library)
    return library
