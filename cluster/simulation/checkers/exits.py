"""Checks that a server exits on its own only where Redis does, and a running member of a durable shard never.

Like Redis, a server exits on a disk error at startup, under ``appendfsync always``, or as a replica with
``replica-ignore-disk-write-errors no``. It also refuses to load a corrupt file, which this rule then repairs as
docs/how-to/troubleshooting.md tells an operator to.
"""

from __future__ import annotations

import re
import signal
from typing import Final

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.checkers.syncs import LOG_DIRECTORY, log_paths
from cluster.simulation.machines.node import DIR, NODES_CONF, Node

RESTART_MS: Final = 300
_REPLICA_PANIC: Final = "Replica was unable to write command to disk"
_HOLE: Final = re.compile(r"The append only file (?P<name>\S+) is damaged: .*got '\\x00.*\(offset (?P<offset>\d+)\)")


class Exits(Rule):
    """Checks process exits. Like a service manager, it restarts a process that had a valid reason to exit."""

    def on_log(self, node: Node, text: str) -> None:
        if "sending an error to its AOF-loading-client" in text and node.settings.databases == 1:
            node.expected_errors += 1  # The operator has configured fewer databases than the file uses.

    def ended(self, node: Node) -> None:
        if node.process.exit_code in (0, -signal.SIGKILL):
            return
        output = node.process.console.text.decode(errors="replace")
        has_met_damage = not node.has_started and _closes_hole(node, output)
        if node.is_durable or not (has_met_damage or _has_met_bad_disk(node, output)):
            self.world.fail(f"{node} has exited with {node.process.exit_code}: {output[-300:]}")
        self.world.scheduler.after(RESTART_MS, lambda: None if node in self.world.away else node.start_when_down())


def _has_met_bad_disk(node: Node, output: str) -> bool:
    if node.has_bad_disk and (not node.has_started or node.settings.appendfsync == "always"):
        return True
    return bool(node.bad_disk_ms) and _REPLICA_PANIC in output  # The last error can outlast the disk's repair.


def _closes_hole(node: Node, output: str) -> bool:
    """Cut the append-only file at the zeros that a failed sync and a power cut have left. Return False without zeros.

    The cut does not count as an edit, so all that was synced before the hole must remain. A member of a durable shard
    would trust such a file, and so gets an empty disk.
    """
    if not node.failing_calls.last_ms or (hole := _HOLE.search(output)) is None:
        return False
    if node.server.shard.outlives_disk_errors():
        node.disk.replace_files(DIR, {NODES_CONF: node.disk.read(NODES_CONF) or b""})
        return True
    paths, damaged = log_paths(node), f"{LOG_DIRECTORY}/{hole['name']}"
    for path in paths[paths.index(damaged) :]:
        file = node.disk.find(path)
        del file.data[int(hole["offset"]) if path == damaged else 0 :]
        node.disk.sync(file)
    return True
