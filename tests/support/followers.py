"""``backup --follow`` as a process, and the commands that read its directory."""

from __future__ import annotations

import json
import sys
import time
from collections.abc import Sequence
from pathlib import Path
from typing import Any, Self

from cluster.admin.continuous.archive import Archive
from cluster.admin.continuous.rebuild import find_point
from cluster.admin.continuous.times import time_text
from cluster.admin.errors import Refused
from tests.support import processes
from tests.support.pages import REPOSITORY
from tests.support.servers import hashslot_cli
from tests.support.waiting import eventually

_CLI = (sys.executable, str(REPOSITORY / "tools" / "redis_cluster_cli.py"))


def now_ms() -> int:
    return time.time_ns() // 1_000_000


class Follower:
    """A follower that runs within a ``with`` block. ``wrapper`` is a command before the CLI, such as prlimit."""

    def __init__(self, address: str, directory: Path, *options: str, wrapper: Sequence[str] = ()) -> None:
        self.directory = directory
        self.command = [*wrapper, *_CLI, "backup", address, str(directory), "--follow", *options]
        self._log = directory.with_name(directory.name + ".log")

    def __enter__(self) -> Self:
        self.start()
        return self

    def __exit__(self, kind: object, *_details: object) -> None:
        self.kill9()
        if kind is not None:
            print(self.output()[-5000:])

    def start(self) -> None:
        self.process = processes.spawn(self.command, cwd=REPOSITORY, log=self._log)

    def kill9(self) -> None:
        processes.kill(self.process)

    def stop(self) -> int:
        """Send SIGTERM, and return the exit status."""
        return processes.end(self.process, grace=60)

    def output(self) -> str:
        return self._log.read_text()

    def await_text(self, text: str) -> None:
        eventually(lambda: text in self.output(), timeout=60)

    def await_point(self) -> int:
        """Wait for a usable point that has all writes up to now, and return its time."""
        asked_ms = now_ms()

        def newer_point() -> int:
            if self.process.poll() is not None:
                raise RuntimeError(f"the follower has ended: {self.output()[-1000:]}")
            try:
                archive = Archive(str(self.directory))
                point = find_point(archive, archive.read_catalog(), None)
            except Refused:
                return 0
            return point.ended_ms if point.began_ms > asked_ms else 0

        return eventually(newer_point, timeout=90, interval=0.2)

    def restore(self, address: str, at_ms: int, *options: str) -> dict[str, Any]:
        """Run ``restore --at``, and return its JSON document."""
        return _document("restore", address, str(self.directory), "--at", time_text(at_ms), *options)

    def list(self, *options: str) -> dict[str, Any]:
        return _document("restore", "--list", str(self.directory), *options)


def _document(*words: str) -> dict[str, Any]:
    result = hashslot_cli(*words, "--json", timeout=3600)
    assert "Traceback" not in result.stderr, result.stderr
    document: dict[str, Any] = json.loads(result.stdout)
    assert result.returncode == (0 if document["ok"] else 1), result
    return document | {"output": result.stderr}
