#!/usr/bin/env python3
"""Run one durable shard of three nodes with plain ports on this machine. ../starter.py lists the commands."""

import sys
from pathlib import Path

sys.path.insert(0, str(Path(__file__).resolve().parents[1]))

from starter import CRASH_TIMEOUT, Example, bus_ports

PORTS = (7200, 7201, 7202)
PLAIN_PORTS = (7203, 7204, 7205)
EXAMPLE = Example(
    Path(__file__).resolve().parent,
    ports=PORTS,
    further_ports=(*PLAIN_PORTS, *bus_ports(PORTS)),
    options=("--shard", "--plain-port", "7203", *CRASH_TIMEOUT),
    ready="each plain port looks like one Redis server that is the master",
    hints="""
  redis-cli -p 7205 -n 1 mset a 1 b 2
  redis-cli -p 7204 sentinel get-master-addr-by-name mymaster
  kill -9 $(cat examples/plain-port/data/7200/node.pid)      then: make plain-port-status
  make plain-port                                            starts it again, as a replica
  make plain-port-stop
examples/plain-port/README.md walks through all of it.""",
)

if __name__ == "__main__":
    EXAMPLE.main()
