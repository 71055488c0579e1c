"""The starter of the three examples. Each script takes one of these words:

    start     start the servers that are not running, and wait until all are ready
    status    show the role of each server
    stop      stop the servers and keep their data
    clean     stop the servers and delete their data

redis-cluster-cli up, status and down do the work. The servers read common.conf, and write to data/<port>/.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from collections.abc import Sequence
from dataclasses import dataclass
from pathlib import Path

from hashslot import folders

CRASH_TIMEOUT = ("--set", "cluster-crash-timeout=500")
"""The server's default. `up` turns it off, so that tests can restart a master without a failover."""


@dataclass
class Example:
    """A set of servers on this machine."""

    folder: Path
    ports: Sequence[int]
    options: Sequence[str]
    """The options of redis-cluster-cli up."""
    ready: str
    """The first words after a start."""
    hints: str
    """The commands to try next."""

    @property
    def data(self) -> Path:
        return self.folder / "data"

    def cli(self, *words: str) -> subprocess.CompletedProcess[str]:
        """Run redis-cluster-cli. With -P, PYTHONPATH chooses the build of the nodes, and not the working directory."""
        command = [sys.executable, "-P", "-m", "redis_cluster_cli", *words, "--port", str(self.ports[0])]
        return subprocess.run(command, check=False, capture_output=True, text=True)

    def is_running(self) -> bool:
        """Return whether the servers run. Other servers on the port do not count: `down` would delete their data."""
        done = self.cli("status", "--json")
        if done.returncode != 0:
            return False
        return Path(json.loads(done.stdout)["nodes"][0]["directory"]).parent == self.data.resolve()

    def start(self) -> None:
        began = time.monotonic()
        include = f'include="{self.folder / "common.conf"}"'
        done = self.cli("up", *self.options, "--directory", str(self.data), "--set", include)
        if done.returncode != 0:
            sys.exit((done.stdout + done.stderr).rstrip())
        print(f"{self.ready}, after {time.monotonic() - began:.1f} seconds")
        print(f"{done.stdout}\nWhat to try next:{self.hints}")

    def status(self) -> None:
        print(self.cli("status").stdout if self.is_running() else "no node is running\n", end="")

    def stop(self) -> None:
        if self.is_running():
            print(self.cli("down").stdout, end="")

    def clean(self) -> None:
        self.stop()
        for port in self.ports:
            folders.remove(self.data / str(port))
        with contextlib.suppress(OSError):  # The folder is missing, or has other files.
            self.data.rmdir()

    def main(self) -> None:
        """Run the action that the command line names."""
        actions = {"start": self.start, "status": self.status, "stop": self.stop, "clean": self.clean}
        if len(sys.argv) != 2 or sys.argv[1] not in actions:
            print(f"{sys.argv[0]} {' | '.join(actions)}\n\n{__doc__}", end="", file=sys.stderr)
            sys.exit(2)
        actions[sys.argv[1]]()
