"""Runs of redis-cluster-cli and of its peers, with their time and memory."""

from __future__ import annotations

import contextlib
import os
import subprocess
import sys
import tempfile
import time
from typing import Final, NamedTuple

from benchmarks.support.memory_watch import status_bytes
from tests.support.servers import REPOSITORY, package_path

OUR_CLI: Final = (sys.executable, "-P", "-m", "tools.redis_cluster_cli")


class Run(NamedTuple):
    seconds: float
    peak_mb: float


def run_cli(*command: str) -> Run:
    """Run a CLI. Its peak memory is sampled while it runs, because getrusage would include that of this process."""
    # Our CLI uses the same build as the nodes, and caches its bytecode as an installed program does.
    environment = os.environ | {
        "PYTHONPATH": f"{package_path()}{os.pathsep}{REPOSITORY}",
        "PYTHONDONTWRITEBYTECODE": "",
    }
    peak, began = 0, time.perf_counter()
    with (
        tempfile.TemporaryFile() as errors,
        subprocess.Popen(command, stdout=subprocess.DEVNULL, stderr=errors, env=environment) as tool,
    ):
        while tool.returncode is None:
            with contextlib.suppress(subprocess.TimeoutExpired):
                tool.wait(0.005)
            with contextlib.suppress(OSError, AssertionError):  # The CLI has exited.
                peak = max(peak, status_bytes(tool.pid, "VmHWM"))
        errors.seek(0)
        assert tool.returncode == 0, (command, errors.read())
    return Run(time.perf_counter() - began, peak / 1e6)
