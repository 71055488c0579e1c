"""The rule about exits: a server ends by itself only where Redis does, and a running member of a durable shard never.

As Redis, a server ends if its disk fails at its start, under ``appendfsync always``, or as a replica with
``replica-ignore-disk-write-errors no``. It also refuses to start from a damaged file.
"""

from __future__ import annotations

import signal
from typing import Final

from cluster.simulation.swarm.judge.rule import Rule
from cluster.simulation.swarm.machines.node import Node

_REPLICA_PANIC: Final = "Replica was unable to write command to disk"
RESTART_MS: Final = 300


class Exits(Rule):
    """The judge of exits. As a service manager does, it starts a process again that has ended for a reason."""

    def ended(self, node: Node) -> None:
        if node.process.exit_code in (0, -signal.SIGKILL):
            return
        output = node.process.console.text.decode(errors="replace")
        if node.is_durable or not self._has_reason(node, output):
            self.world.fail(f"{node} has exited with {node.process.exit_code}: {output[-300:]}")
        self.world.scheduler.after(RESTART_MS, lambda: node in self.world.away or node.start_when_down())

    def _has_reason(self, node: Node, output: str) -> bool:
        if not node.has_started and node.ip in self.world.bus.got_damaged_snapshot and "RDB CRC error" in output:
            # As in Redis, a received snapshot has its name before it is loaded. The operator deletes the damaged file.
            node.disk.write(f"{node.settings.dir}/{node.settings.dbfilename}", None)
            return True
        if node.has_bad_disk and (not node.has_started or node.settings.appendfsync == "always"):
            return True
        return bool(node.bad_disk_ms) and _REPLICA_PANIC in output  # The last error can outlast the disk's repair.
