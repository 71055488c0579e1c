"""The process that starts the servers of one test process. It imports the server once, and forks for each node.

It runs in the server's Python environment, which may differ from the test's. When the test process exits or is killed,
it stops the nodes and deletes their directory. Requests and responses are lines of JSON on standard input and output:

    {"start": ["hashslot", "redis.conf"], "log": "log.txt"} → {"result": 4711}, the process id
    {"wait": [4711], "timeout": 0.5} → {"result": [0]}, the exit statuses, with null for running nodes

A response repeats the "number" of its request. "start" names any other program by its path, and may also give a
working "directory" and an "environment".

On macOS each node executes a new Python instead, because system libraries there can crash in a child that is only
forked, for example when it resolves a host name.

The process starts no threads, because a fork would copy only one. It reaps a node only on request, so that the node's
process id cannot be reused while the test might still send a signal to it.
"""

from __future__ import annotations

import functools
import gc
import json
import os
import select
import shutil
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator
from typing import Any, Final

from hashslot.children import collect_with_group, end_with_parent, set_name

_PARENT_POLL_S: Final = 1.0
_POLL_S: Final = 0.001
_NAME: Final = "redis-cluster-node"
"""The name that ps shows for a node."""
_RUN_NODE: Final = (
    "import sys; sys.argv[0] = {name!a}; sys.path[:] = {path!a}; from cluster.node.__main__ import main; main()"
)

_running: set[int] = set()
"""The process ids of the nodes that were not waited for."""


def main() -> None:
    """Answer requests until the test process ends.

    The arguments are its id, the directory of its servers, and the directory of another build of the server or "".
    """
    parent, directory, build = int(sys.argv[1]), sys.argv[2], sys.argv[3]
    if build:
        sys.path.insert(0, build)
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    try:
        for request in _requests(parent):
            print(json.dumps({"number": request["number"], **_answer(request)}), flush=True)
    finally:
        signal.signal(signal.SIGTERM, signal.SIG_IGN)
        for pid in _running:
            os.kill(pid, signal.SIGKILL)
        if _running:
            _wait(list(_running), None)
        shutil.rmtree(directory, ignore_errors=True)


def _requests(parent: int) -> Iterator[dict[str, Any]]:
    """Yield the requests until the test process ends.

    After Ctrl-C, the next request can arrive together with the interrupted one. A buffered file would hide it from
    ``select``.
    """
    rest = b""
    while os.getppid() == parent:
        if select.select([0], [], [], _PARENT_POLL_S)[0]:
            if not (received := os.read(0, 65536)):
                return
            *lines, rest = (rest + received).split(b"\n")
            yield from map(json.loads, lines)


def _answer(request: dict[str, Any]) -> dict[str, Any]:
    try:
        if "start" in request:
            return {"result": _start(request["start"], request["log"], request["directory"], request["environment"])}
        return {"result": _wait(request["wait"], request["timeout"])}
    except (OSError, ImportError) as failure:
        return {"error": str(failure)}


@functools.cache
def _import_server() -> Callable[[list[str]], int]:
    """Import all that a node of Hashslot needs. Return the function that runs a node."""
    from cluster.node.startup.launch import import_everything, run_process

    import_everything()
    gc.freeze()  # As Python's documentation advises before a fork: collections in the nodes then copy fewer pages.
    return run_process


def _node_command(arguments: list[str]) -> list[str]:
    return [sys.executable, "-E", "-P", "-c", _RUN_NODE.format(name=_NAME, path=sys.path), *arguments]


def _start(argv: list[str], log: str, directory: str | None, environment: dict[str, str] | None) -> int:
    """Fork a node. Return its process id."""
    if sys.platform == "darwin" and argv[0] == "hashslot":
        argv = _node_command(argv[1:])
    run = _import_server() if argv[0] == "hashslot" else functools.partial(os.execv, argv[0])
    pid = os.fork()
    if pid:
        _running.add(pid)
        return pid
    status = 1
    try:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.setsid()  # With its own process group, its children, such as a BGSAVE, can be killed.
        end_with_parent()
        output = os.open(log, os.O_WRONLY | os.O_CREAT | os.O_APPEND, 0o600)
        os.dup2(os.open(os.devnull, os.O_RDONLY), 0)
        os.dup2(output, 1)
        os.dup2(output, 2)
        if directory is not None:
            os.chdir(directory)
        if environment is not None:
            os.environ.clear()
            os.environ.update(environment)
        # DEBUG RESTART runs this command line again. Unchanged, it would start another fork server.
        sys.orig_argv = _node_command(argv[1:])
        sys.argv = [_NAME, *argv[1:]]
        set_name(_NAME)
        status = run(argv)
    except BaseException:
        traceback.print_exc()
    finally:
        sys.stdout.flush()
        sys.stderr.flush()
        os._exit(status)


def _wait(pids: list[int], timeout_s: float | None) -> list[int | None]:
    """Wait until nodes end. Return their exit statuses, with None for running nodes."""
    statuses: dict[int, int] = {}
    deadline = None if timeout_s is None else time.monotonic() + timeout_s
    while True:
        for pid in _running.intersection(pids):
            if (status := collect_with_group(pid)) is not None:
                statuses[pid] = status
                _running.remove(pid)
        if _running.isdisjoint(pids) or (deadline is not None and time.monotonic() >= deadline):
            return [statuses.get(pid) for pid in pids]
        time.sleep(_POLL_S)
