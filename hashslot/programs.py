"""Finds the server executable, which may be installed in a different environment from this package.

For the name ``hashslot``, it tries HASHSLOT_SERVER, this environment, and then each ``redis-cluster-node`` on PATH and
in the directories of ``uv tool`` and pipx. Any other name is taken as a program.

A candidate is identified by running ``PROGRAM --version`` with HASHSLOT_DESCRIBE=1. An installed Hashslot then prints
its "version", "script", "python" and module search "path" as JSON (tools/redis_cluster_node.py). Other programs ignore
the variable, and an ordinary version line identifies Hashslot by a text such as "(Hashslot 0.2.0,". Results are
cached, so a test that changes PATH or HOME does not lose the server.

Fault injection is not a stable interface, so the search skips other versions of Hashslot, and one that the user names
is treated like redis-server. Wrapper scripts and programs from the ``server`` option are executed once per node.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import re
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from typing import Any, Final, NamedTuple

from hashslot import __version__
from hashslot.errors import StartError
from hashslot.waits import Wait

HASHSLOT: Final = "hashslot"
"""The name for Hashslot's server, wherever it is installed."""
ROOT: Final = Path(__file__).resolve().parent.parent
"""The directory that has this package."""
ON_WINDOWS: Final = (
    "Hashslot does not run on Windows, because its servers need fork and Unix sockets. "
    "Run the tests or the command in WSL 2, or in a Linux container."
)
_NODE: Final = "redis-cluster-node"
_VARIABLE: Final = "HASHSLOT_SERVER"
_TOOL_DIRECTORIES: Final = (
    "$UV_TOOL_BIN_DIR",
    "$PIPX_BIN_DIR",
    "$XDG_BIN_HOME",
    "$XDG_DATA_HOME/../bin",
    "~/.local/bin",
    "$PIPX_GLOBAL_BIN_DIR",
    "/usr/local/bin",
)
_INSTALL: Final = (
    f"Install version {__version__} of the server from the same source as this plugin, with one of:\n"
    "    HASHSLOT_COMPILE=0 uv tool install --force /path/to/checkout\n"
    "    HASHSLOT_COMPILE=0 pipx install --force /path/to/checkout\n"
    f"If the plugin came from a package index, write hashslot=={__version__} in place of the path.\n"
    f"Or set {_VARIABLE} to the path of the server's program {_NODE}."
)
_ANSWER_S: Final = 60.0
_VERSION_LINE: Final = re.compile(r"\(Hashslot ([^\s,)]+)")
_DESCRIPTION: Final = re.compile(r'^\{"version": .*\}$', re.MULTILINE)


class Python(NamedTuple):
    """The interpreter of a server in another environment."""

    executable: str
    path: tuple[str, ...]

    def command(self, code: str) -> list[str]:
        """Return the command line that runs code there, without the modules and variables of the application."""
        return [self.executable, "-E", "-P", "-c", f"import sys; sys.path[:] = {self.path!a}; {code}"]


class Program(NamedTuple):
    """A program for the servers, as it has described itself."""

    path: str
    version: str | None = None
    """The version of Hashslot, or None for another program."""
    python: Python | None = None
    problem: str = "it is not Hashslot's server"
    """The reason why there is no version."""
    is_forked: bool = False
    """True if the fork server imports the server and forks the nodes. Otherwise it runs ``path`` for each node."""


OWN: Final = Program(HASHSLOT, __version__, is_forked=True)
"""The server in this package's environment."""


def find(name: str) -> Program:
    """Return the program for a value of the option ``server``. Raises StartError if it cannot be run."""
    if sys.platform == "win32":
        raise StartError(ON_WINDOWS)
    if name == HASHSLOT:
        return _find_hashslot()
    return _ask(_path_of(name))._replace(is_forked=False)


def unsupported_reason(name: str) -> str:
    """Return why a value of the option ``server`` gives no faults, as the rest of a sentence. Return "" if it does."""
    if name == HASHSLOT and not os.environ.get(_VARIABLE):
        return ""
    try:
        program = find(name)
    except StartError:  # The start reports the missing program.
        return "" if name == HASHSLOT else f"needs Hashslot's server, not {name}"
    if program.version is None:
        return f"needs Hashslot's server, not {name}"
    if program.version != __version__:
        return f"needs Hashslot {__version__}, the plugin's version, but {program.path} is Hashslot {program.version}"
    return ""


def has_own_server() -> bool:
    """Return whether the server is installed beside this package."""
    return (ROOT / "cluster" / "node" / "__main__.py").is_file()


@functools.cache
def _find_hashslot() -> Program:
    if named := os.environ.get(_VARIABLE):
        try:
            paths = [_path_of(named)]
        except StartError as failure:
            raise StartError(f"{_VARIABLE}: {failure}") from None
        lines = [f"{_VARIABLE} does not name a server that this plugin can use."]
    elif has_own_server():
        return OWN
    else:
        paths = list(dict.fromkeys(_installed_programs()))
        lines = [f"This environment has only hashslot-kit, and no {_NODE} for it is on PATH or in ~/.local/bin."]
    for program in map(_ask, paths):
        if program.version == __version__ or (named and program.version):
            return program
        lines.append(f"{_refusal(program)}.")
    raise StartError("\n".join([*lines, _INSTALL]))


def _installed_programs() -> Iterator[str]:
    of_tools = [os.path.expanduser(os.path.expandvars(directory)) for directory in _TOOL_DIRECTORIES]
    for directory in [*os.get_exec_path(), *of_tools]:
        # A variable without a value leaves a relative path, which depends on the working directory.
        if os.path.isabs(directory) and (path := shutil.which(os.path.join(os.path.normpath(directory), _NODE))):
            yield path


def _refusal(program: Program) -> str:
    if program.version is None:
        return f"{program.path} cannot be used: {program.problem}"
    return f"{program.path} is Hashslot {program.version}, but hashslot-kit is {__version__} and needs the same version"


def _path_of(name: str) -> str:
    path = shutil.which(os.path.expanduser(name))
    if path is None:
        raise StartError(f"the server {name} is not installed or not executable")
    return os.path.abspath(path)  # Links are kept, because the name of the program decides what Redis does.


def _run(command: list[str], directory: str, environment: dict[str, str]) -> subprocess.CompletedProcess[str]:
    outputs: list[str] = []

    def has_ended_within(seconds: float) -> bool:
        with contextlib.suppress(subprocess.TimeoutExpired):
            outputs.extend(process.communicate(timeout=seconds))
        return bool(outputs)

    streams: dict[str, Any] = {"stdin": subprocess.DEVNULL, "stdout": subprocess.PIPE, "stderr": subprocess.PIPE}
    with subprocess.Popen(command, cwd=directory, env=environment, text=True, errors="replace", **streams) as process:
        try:
            if not Wait(f"{command[0]} to print its version").until(has_ended_within, _ANSWER_S):
                raise subprocess.TimeoutExpired(command, _ANSWER_S)
        finally:
            process.kill()
    return subprocess.CompletedProcess(command, process.returncode, *outputs)


@functools.cache
def _ask(path: str) -> Program:
    """Ask a program what it is."""
    environment = {name: value for name, value in os.environ.items() if name not in ("PYTHONPATH", "PYTHONHOME")}
    try:
        # A wrapper may write files, such as a profile.
        with tempfile.TemporaryDirectory(prefix="hashslot-") as directory:
            done = _run([path, "--version"], directory, {**environment, "HASHSLOT_DESCRIBE": "1"})
    except (OSError, subprocess.TimeoutExpired) as failure:
        return Program(path, problem=f"it does not run ({failure})")
    if found := _DESCRIPTION.search(done.stdout):
        described = json.loads(found[0])
        if described["version"] != __version__:  # Another version may have other fields.
            return Program(path, described["version"])
        python = Python(described["python"], tuple(described["path"]))
        return Program(path, __version__, python, is_forked=described.get("script") == os.path.realpath(path))
    if found := _VERSION_LINE.search(done.stdout):
        return Program(path, found[1])
    if done.returncode:
        last_line = done.stderr.strip().rpartition("\n")[2]
        return Program(path, problem=f"--version exits with status {done.returncode} ({last_line})")
    return Program(path)
