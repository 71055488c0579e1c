#!/usr/bin/env python3
"""Six nodes on this machine, three masters and three replicas.

    six_node.py start     start the cluster, or those of its nodes that do not run, and wait until all is well
    six_node.py status    who is who
    six_node.py stop      shut the nodes down; their data stays
    six_node.py clean     stop, and delete the nodes' folders

redis-cluster-cli up, status and down do the work. What the nodes share is in common.conf beside this script; what they
write goes to data/<port>/.
"""

from __future__ import annotations

import contextlib
import json
import subprocess
import sys
import time
from pathlib import Path

from hashslot import folders

HERE = Path(__file__).resolve().parent
DATA = HERE / "data"
PORT = 7000


def cli(*words: str) -> subprocess.CompletedProcess[str]:
    """Run redis-cluster-cli.

    With -P, PYTHONPATH decides which build the nodes are of, and not the working directory.
    """
    command = [sys.executable, "-P", "-m", "redis_cluster_cli", *words, "--port", str(PORT)]
    return subprocess.run(command, check=False, capture_output=True, text=True)


def start() -> int:
    began = time.monotonic()
    include = f'include="{HERE / "common.conf"}"'
    crashes = "cluster-crash-timeout=500"  # The server's default. `up` turns it off for tests.
    done = cli("up", "--masters", "3", "--replicas", "1", "--directory", str(DATA), "--set", crashes, "--set", include)
    if done.returncode != 0:
        print(done.stdout + done.stderr, end="", file=sys.stderr)
        return 1
    print(f"cluster_state:ok on all 6 nodes, replicas in sync, after {time.monotonic() - began:.1f} seconds")
    print(done.stdout, end="")
    print(
        f"""
What to try next:
  redis-cli -c -p {PORT}                          then: set hello world, get hello
  .venv/bin/redis-cluster-cli check 127.0.0.1:{PORT}
  .venv/bin/redis-cluster-cli watch 127.0.0.1:{PORT}      needs: .venv/bin/pip install -e '.[view]'
  .venv/bin/python examples/six-node/client.py     redis-py's RedisCluster
  kill -9 $(cat examples/six-node/data/{PORT + 1}/node.pid)      and watch: make six-node-status
  make six-node                                    starts what is not running
  make six-node-stop
examples/six-node/README.md walks through all of it."""
    )
    return 0


def status() -> int:
    done = cli("status")
    print(done.stdout if done.returncode == 0 else "no node is running\n", end="")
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
    for port in range(PORT, PORT + 6):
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
