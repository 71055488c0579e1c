#!/usr/bin/env python3
"""Run one durable shard of three nodes with plain ports on this machine.

    plain_port.py start     start the nodes that are not running, and wait until they are ready
    plain_port.py status    show the role of each node
    plain_port.py stop      stop all nodes and keep their data
    plain_port.py clean     stop all nodes and delete their data

The script calls redis-cluster-cli up, status and down. The nodes read common.conf, and write to data/<port>/.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
from pathlib import Path

from hashslot import folders

HERE = Path(__file__).resolve().parent
DATA = HERE / "data"
PORT = 7200
PLAIN_PORT = PORT + 3


def cli(*words: str) -> subprocess.CompletedProcess[str]:
    """Run redis-cluster-cli. With -P, PYTHONPATH decides on the build of the nodes, and not the working directory."""
    command = [sys.executable, "-P", "-m", "redis_cluster_cli", *words, "--port", str(PORT)]
    return subprocess.run(command, check=False, capture_output=True, text=True)


def start() -> int:
    include = f'include="{HERE / "common.conf"}"'
    crashes = "cluster-crash-timeout=500"  # The server's default. `up` turns it off for tests.
    done = cli("up", "--shard", "--directory", str(DATA), "--set", crashes, "--set", include)
    if done.returncode != 0:
        print(done.stdout + done.stderr, end="", file=sys.stderr)
        return 1
    print(
        f"""{done.stdout}
Each plain port looks like one ordinary Redis server that is the master. What to try next:
  redis-cli -p {PLAIN_PORT + 2} -n 1 mset a 1 b 2
  redis-cli -p {PLAIN_PORT + 1} sentinel get-master-addr-by-name mymaster
  kill -9 $(cat examples/plain-port/data/{PORT}/node.pid)      then: make plain-port-status
  make plain-port                                            starts it again, as a replica
  make plain-port-stop
examples/plain-port/README.md walks through all of it."""
    )
    return 0


def status() -> int:
    print(cli("status").stdout if is_running() else "no node is running\n", end="")
    return 0


def stop() -> int:
    print(cli("down").stdout if is_running() else "", end="")
    return 0


def is_running() -> bool:
    """Return whether the nodes run. Other servers on the port do not count: `down` would delete their data."""
    done = cli("status", "--json")
    return done.returncode == 0 and Path(json.loads(done.stdout)["nodes"][0]["directory"]).parent == DATA.resolve()


def clean() -> int:
    stop()
    for port in range(PORT, PLAIN_PORT):
        folders.remove(DATA / str(port))
    with contextlib.suppress(OSError):  # It is missing, or has other files.
        DATA.rmdir()
    return 0


def main() -> int:
    actions = {"start": start, "status": status, "stop": stop, "clean": clean}
    if len(sys.argv) != 2 or sys.argv[1] not in actions:
        print((__doc__ or "").strip(), file=sys.stderr)
        return 2
    return actions[sys.argv[1]]()


if __name__ == "__main__":
    sys.exit(main())
