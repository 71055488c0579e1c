"""The interpreters that run the measured nodes. An optimised build of Python serves requests faster."""

from __future__ import annotations

import json
import os
import subprocess
import sys
import sysconfig
from pathlib import Path
from typing import Final, NamedTuple

from tests.support.servers import OurNode

_QUESTION: Final = """
import json, os, platform, sys, sysconfig
is_from_debian = "deb_system" in sysconfig.get_scheme_names()
is_from_conda = os.path.isdir(sys.base_prefix + "/conda-meta")
makers = {"Debian": is_from_debian, "conda": is_from_conda, "pyenv": "pyenv" in sys.base_prefix}
name = platform.python_version() + next((f" of {maker}" for maker, is_it in makers.items() if is_it), "")
is_optimised = is_from_debian or "--enable-optimizations" in (sysconfig.get_config_var("CONFIG_ARGS") or "")
print(json.dumps([name, is_optimised, sysconfig.get_config_var("SOABI")]))
"""
"""A program that prints the fields of `Python`. It detects an optimised Python as tools/setup/find-python does."""


class Python(NamedTuple):
    """An interpreter on this machine."""

    program: str
    name: str
    is_optimised: bool
    abi: str
    """Interpreters with the same ABI load the same compiled modules."""

    def __str__(self) -> str:
        return f"{self.name}, {'optimised' if self.is_optimised else 'not optimised'}"


class NodeOfPython(OurNode):
    """A node in cluster mode that another interpreter runs, with the build and the libraries of the other nodes."""

    def __init__(self, python: Python) -> None:
        super().__init__(cluster=True)
        self._python = python

    def command(self, conf: Path) -> list[str]:
        return [self._python.program, *super().command(conf)[1:]]

    def environment(self) -> dict[str, str]:
        environment = super().environment()
        return {**environment, "PYTHONPATH": environment["PYTHONPATH"] + os.pathsep + sysconfig.get_path("platlib")}


def ask(program: str = sys.executable) -> Python:
    """Let an interpreter describe itself. Raises CalledProcessError if it does not run."""
    answer = subprocess.run([program, "-I", "-c", _QUESTION], capture_output=True, check=True).stdout
    return Python(program, *json.loads(answer))


def unoptimised() -> Python | None:
    """Find an unoptimised Python for our build, on PATH or among pyenv's. Return None if ours is one itself."""
    own = ask()
    if not own.is_optimised:
        return None
    of_pyenv = sorted(Path(os.environ.get("PYENV_ROOT") or Path.home() / ".pyenv").glob("versions/*/bin"))
    for directory in [*os.get_exec_path(), *map(str, of_pyenv)]:
        try:
            other = ask(os.path.join(directory, f"python{sysconfig.get_python_version()}"))
        except (OSError, subprocess.CalledProcessError):  # A shim of pyenv fails for a version that is not chosen.
            continue
        if other.abi == own.abi and not other.is_optimised:
            return other
    return None
