#!/usr/bin/env python3
"""Run a cluster of three masters and three replicas on this machine. ../starter.py lists the commands."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from starter import CRASH_TIMEOUT, Example, bus_ports

PORTS = (7000, 7001, 7002, 7003, 7004, 7005)
EXAMPLE = Example(
    Path(__file__).resolve().parent,
    ports=PORTS,
    further_ports=bus_ports(PORTS),
    options=("--masters", "3", "--replicas", "1", *CRASH_TIMEOUT),
    ready="cluster_state:ok on all 6 nodes, replicas in sync",
    hints="""
  redis-cli -c -p 7000                          then: set hello world, get hello
  .venv/bin/redis-cluster-cli check 127.0.0.1:7000
  .venv/bin/redis-cluster-cli watch 127.0.0.1:7000      needs: .venv/bin/pip install textual textual-serve
  .venv/bin/python examples/six-node/client.py     redis-py's RedisCluster
  kill -9 $(cat examples/six-node/data/7000/node.pid)      and watch: make six-node-status
  make six-node                                    starts what is not running
  make six-node-stop
docs/start/first-cluster.md builds such a cluster by hand.""",
)

if __name__ == "__main__":
    EXAMPLE.main()
