"""The C extension of the package, compiled for tests of the plain build."""

from __future__ import annotations

import functools
import importlib.util
import os
import shlex
import shutil
import subprocess
import sysconfig
import tempfile
from pathlib import Path
from types import ModuleType

import pytest

from tests.support.processes import require_linux
from tests.support.real_servers import in_ci
from tests.support.servers import REPOSITORY


@functools.cache
def compiled_kernel() -> ModuleType:
    """Compile cluster/native with all warnings as errors, and load it. Skip the test if that is impossible."""
    require_linux("compiled build")
    compiler, *flags = shlex.split(os.environ.get("CC") or sysconfig.get_config_var("CC") or "cc")
    headers = sysconfig.get_path("include")
    if shutil.which(compiler) is None or not Path(headers, "Python.h").exists():
        reason = f"no C compiler ({compiler}), or no headers of Python ({headers})"
        if in_ci():
            pytest.fail(f"under CI=true this may not be skipped: {reason}")
        pytest.skip(reason)
    with tempfile.TemporaryDirectory(prefix="hashslot-c-module-") as folder:
        library = Path(folder, "kernel.so")
        options = ["-shared", "-fPIC", "-O1", "-fvisibility=hidden", "-isystem", headers]
        warnings = ["-Wall", "-Wextra", "-Wno-unused-parameter", "-Werror"]
        subprocess.run(
            [compiler, *flags, *options, *warnings, *Path(REPOSITORY, "cluster/native").glob("*.c"), "-o", library],
            check=True,
        )
        spec = importlib.util.spec_from_file_location("kernel", library)
        assert spec is not None and spec.loader is not None
        module = importlib.util.module_from_spec(spec)
        spec.loader.exec_module(module)
        return module
