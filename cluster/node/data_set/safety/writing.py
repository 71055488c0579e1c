"""The child that writes a safety snapshot."""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import attrs
import trio

from cluster.base import clock
from cluster.base.errors import reason_of
from cluster.base.files.atomic_files import Replacement
from cluster.node.data_set.safety.directory import PART
from cluster.store.persistence.child import ChildKind, ChildReporter, ParentGone, fork_child
from cluster.store.persistence.snapshot import SyncingFile, write_snapshot

if TYPE_CHECKING:
    from cluster.node.server import Server

POLL_S = 0.005


class Writing:
    """A child that writes the present data set, or some of its slots. It finishes even if the node is killed."""

    def __init__(self, server: Server, path: str, slots: tuple[int, ...]) -> None:
        """Fork the child. Raises OSError."""
        self.path = path
        # The file names no position in a stream or a durable shard: a node that loads it has a backup.
        options = server.saving.saver.options(
            None, saved_position="", repl_history="", key_save_delay_us=0, slots=slots
        )
        if slots:
            options = attrs.evolve(options, ledger=(), indexes=(), functions=())
        keyspace, unix_s = server.keyspace, clock.system_unix_ms() // 1000

        def work(reporter: ChildReporter) -> bool:
            try:
                with Replacement(path, path + PART, mode=0o600) as file:
                    write_snapshot(keyspace, SyncingFile(file).write, options, unix_s)
            except OSError as failure:
                with contextlib.suppress(ParentGone):
                    reporter.log("warning", reason_of(failure))
                return False
            return True

        self._child = fork_child(ChildKind.KEPT, work, label="safety snapshot", title="redis-rdb-keep")
        server.saving.saver.count_fork(self._child)
        server.saving.set_up_child(self._child)

    def has_ended(self) -> bool:
        """Return whether the child has ended. Never waits."""
        return self._child.poll() is not None

    def failure(self) -> str | None:
        """Return why the child that has ended left no file, or None."""
        end = self._child.exit
        if end is not None and end.success:
            return None
        warnings = [text for level, text in self._child.log_lines() if level == "warning"]
        return warnings[0] if warnings else "the process that was writing it was killed"

    async def wait(self) -> None:
        while not self.has_ended():
            await trio.sleep(POLL_S)

    def block(self, longest_ms: int | None = None) -> None:
        """Wait for the end of the child, while the node does nothing else."""
        end_ms = None if longest_ms is None else clock.monotonic_ms() + longest_ms
        while not self.has_ended() and (end_ms is None or clock.monotonic_ms() < end_ms):
            clock.stand_still(POLL_S)

    def kill(self) -> None:
        """End the child, and wait until it is gone."""
        self._child.kill()
        self._child.wait()
