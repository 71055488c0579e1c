"""Converts a safety snapshot in AOF format to RDB, by loading a copy of it into a temporary server.

The original is not modified. The server has no TCP port, works in a private directory, and needs memory for all keys.
It runs without cluster mode, so it does not hide the keys of an atomic slot migration.
"""

from __future__ import annotations

import contextlib
import os
import shutil
import subprocess
import sys
import tempfile
from collections import deque
from collections.abc import Iterator
from typing import Final

from cluster.admin.errors import Refused
from cluster.admin.interrupt import interrupted_by_signals
from cluster.base.machine import MACHINE

_MANIFEST_SUFFIX: Final = ".manifest"
_RUN_NODE: Final = "import sys; sys.path[:] = {path!a}; from cluster.node.__main__ import main; main()"
_DIRECTIVES: Final = {
    "port": "0",
    "unixsocket": "socket",
    "appendonly": "yes",
    "auto-aof-rewrite-percentage": "0",
    "databases": "1024",
    "save": "86400 1",  # With a save point, SIGTERM writes the snapshot.
}
_READY: Final = b"ready to accept connections"
_LOG_LINES: Final = 3


@contextlib.contextmanager
def replayed(directory: str) -> Iterator[str]:
    """Provide the path of a snapshot with the data of an append-only file. Raises Refused and OSError."""
    manifests = [name for name in os.listdir(directory) if name.endswith(_MANIFEST_SUFFIX)]
    if len(manifests) != 1:
        raise Refused(f"[ERR] {directory} has {len(manifests)} files named *{_MANIFEST_SUFFIX}, and needs one.")
    with interrupted_by_signals(), tempfile.TemporaryDirectory(dir=MACHINE.files.temporary_directory()) as work:
        copy, snapshot = os.path.join(work, "appendonlydir"), os.path.join(work, "dump.rdb")
        os.mkdir(copy)
        for name in os.listdir(directory):
            shutil.copyfile(os.path.join(directory, name), os.path.join(copy, name))
        if log := _load_and_save(work, manifests[0].removesuffix(_MANIFEST_SUFFIX)):
            raise Refused(
                f"[ERR] A temporary server could not convert {directory} to a snapshot. Its log ends with:\n{log}"
            )
        changed_s = max(os.stat(os.path.join(directory, name)).st_mtime for name in os.listdir(directory))
        os.utime(snapshot, (changed_s, changed_s))
        yield snapshot


def node_command() -> list[str]:
    """Return the command that starts a server of this installation, in any working directory."""
    return [sys.executable, "-E", "-P", "-c", _RUN_NODE.format(path=list(map(os.path.abspath, sys.path)))]


def _load_and_save(work: str, filename: str) -> str:
    """Run a server in ``work`` until it has loaded and saved. Return the end of its log if it fails."""
    command = node_command()
    for name, value in {**_DIRECTIVES, "appendfilename": filename}.items():
        command += [f"--{name}", value]
    log = deque[bytes](maxlen=_LOG_LINES)
    with subprocess.Popen(
        command, cwd=work, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT
    ) as server:
        assert server.stdout is not None
        try:
            for line in server.stdout:
                log.append(line)
                if _READY in line.lower():
                    server.terminate()
                elif b"Errors trying to shut down" in line:  # A server that cannot save keeps running.
                    server.kill()
            status = server.wait()
        finally:
            server.kill()
    return "" if status == 0 else b"".join(log).decode("utf-8", "replace").rstrip() or f"(exit status {status})"
