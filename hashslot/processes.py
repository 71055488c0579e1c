"""The connection from the test process to its fork server, which starts the servers; see fork_server.py.

Each test process has its own fork server, also if it was forked from another one. It starts at the first use.
A server in another environment gets a further fork server, which runs in that environment.
"""

from __future__ import annotations

import atexit
import contextlib
import json
import os
import shutil
import signal
import site
import subprocess
import sys
import tempfile
import threading
from collections.abc import Iterable, Mapping, Sequence
from pathlib import Path
from typing import Any, Final

from hashslot.errors import StartError
from hashslot.programs import ROOT, Python
from hashslot.waits import Wait

_END_S: Final = 60.0
_RUN_MODULE: Final = "import sys; sys.path[:] = {first!a} + sys.path + {last!a}; from {module} import main; main()"
_RUN_FORK_SERVER: Final = "from hashslot.fork_server import main; main()"


def python_command(module: str) -> list[str]:
    """Return the command line of a Python process that runs ``main`` of a module of this package.

    The process ignores the working directory and variables like PYTHONPATH, where an application may have a module
    ``cluster``. This process's search path comes last, for libraries that are installed nowhere else. It inherits
    UTF-8 mode, so that a path or a password stands for the same bytes in both processes.
    """
    first = [] if str(ROOT) in site.getsitepackages() else [str(ROOT)]
    last = [os.path.abspath(directory) for directory in sys.path]
    options = ["-E", "-P", *(["-Xutf8"] if sys.flags.utf8_mode else [])]
    return [sys.executable, *options, "-c", _RUN_MODULE.format(first=first, last=last, module=module)]


class ForkServer:
    """The connection to one fork server. Its methods may be called from any thread."""

    def __init__(self, build: str = "", *, python: Python | None = None) -> None:
        """Start the fork server, in ``python`` or in this Python. With ``build``, it imports the server from there."""
        command = python.command(_RUN_FORK_SERVER) if python else python_command("hashslot.fork_server")
        self.owner = os.getpid()
        self.directory = Path(tempfile.mkdtemp(prefix="hashslot-"))
        """A directory for the servers' files. The fork server deletes it at its end."""
        self._lock = threading.Lock()
        self._requests = 0
        self._process = subprocess.Popen(
            [*command, str(self.owner), str(self.directory), build],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            cwd="/",
            start_new_session=True,  # Ctrl-C in the terminal should only reach the test process.
        )

    @property
    def is_usable(self) -> bool:
        """Whether this process has started the fork server, and it is running."""
        return self.owner == os.getpid() and self._process.poll() is None

    def start(
        self, argv: Sequence[str], log: Path, directory: str | None = None, environment: Mapping[str, str] | None = None
    ) -> int:
        """Start a node with this command line, and return its process id. The node writes its output to ``log``."""
        what = "the server's program to load"
        pid: int = self._ask(what, start=argv, log=str(log), directory=directory, environment=environment)
        return pid

    def wait(self, pids: Iterable[int], timeout_s: float, what: str = "servers to exit") -> list[int | None]:
        """Wait until nodes end. Return their exit statuses, with None for nodes that are still running.

        A process id is valid until this has returned its status.
        """
        statuses: list[int | None] = self._ask(what, wait=list(pids), timeout=timeout_s)
        return statuses

    def kill(self, pids: Sequence[int]) -> None:
        """Kill nodes, also paused ones, and wait until they have ended."""
        for pid in pids:
            with contextlib.suppress(ProcessLookupError):  # The fork server has ended, and its nodes with it.
                os.kill(pid, signal.SIGKILL)
        self.wait(pids, _END_S)  # Until then, their ports are in use.

    def close(self) -> None:
        """End the fork server and all its nodes."""
        if self.is_usable:
            with self._process:
                self._process.terminate()
            shutil.rmtree(self.directory, ignore_errors=True)  # In case that the fork server was still starting.

    def _ask(self, what: str, **request: Any) -> Any:
        assert self._process.stdin is not None and self._process.stdout is not None
        with self._lock:
            self._requests += 1
            answer: dict[str, Any] = {}
            try:
                self._process.stdin.write(json.dumps({"number": self._requests, **request}).encode() + b"\n")
                self._process.stdin.flush()
                Wait(what).until_readable(self._process.stdout.fileno())
                while answer.get("number") != self._requests:  # Ctrl-C may have left an earlier answer unread.
                    answer = json.loads(self._process.stdout.readline())
            except (OSError, ValueError):
                raise StartError("the process that starts the servers has exited") from None
        if "error" in answer:
            raise StartError(answer["error"])
        return answer["result"]


_fork_servers: dict[Python | None, ForkServer] = {}
_lock = threading.Lock()


def fork_server(python: Python | None = None) -> ForkServer:
    """Return this process's fork server in ``python``, or in this Python. Start it if needed."""
    with _lock:
        if python not in _fork_servers or not _fork_servers[python].is_usable:
            _fork_servers[python] = ForkServer(python=python)
            atexit.register(_fork_servers[python].close)
        return _fork_servers[python]
