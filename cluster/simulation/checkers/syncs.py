"""Checks that data is on disk whenever a server says so, without needing a power failure to reveal it.

- The AOF manifest lists only existing files, with the current one last. Earlier files are synced, so that a power
  failure leaves no gap.
- These files and their directory entries are synced as far as the server reports, and after a graceful shutdown. So is
  the snapshot after a save or a full sync.
- No write is still buffered when its reply is sent, unless the disk fails or the periodic fsync of ``appendfsync
  everysec`` is running. Under ``appendfsync always`` it is synced. WAITAOF counts only what the server has reported as
  synced.
- Unless ``appendfsync`` is ``no``, a healthy server syncs each write within FSYNC_MS.
- Startup leaves no unterminated MULTI at the end of the AOF, because the next startup would drop all later writes.

A failed fsync leaves a hole: pages that are in the page cache but not on disk. The next start must fill it.
"""

from __future__ import annotations

import functools
from collections import defaultdict, deque
from typing import Final, NamedTuple

import attrs

from cluster.simulation.checkers.rule import Rule
from cluster.simulation.clients.connection import Reply
from cluster.simulation.clients.items import Item
from cluster.simulation.machines.node import DIR, Node
from cluster.simulation.system.disk import Inode
from cluster.store.persistence.aof_adapter import AofState
from cluster.store.persistence.aof_manifest import manifest_name, parse_manifest

FSYNC_MS: Final = 2000
LOG_DIRECTORY: Final = f"{DIR}/appendonlydir"
MANIFEST: Final = f"{LOG_DIRECTORY}/{manifest_name('appendonly.aof')}"
_MULTI: Final = b"*1\r\n$5\r\nmulti\r\n"
_EXEC: Final = b"*1\r\n$4\r\nexec\r\n"


@functools.lru_cache(64)
def _paths_in(manifest: bytes | None) -> list[str]:
    return [f"{LOG_DIRECTORY}/{file.name}" for file in parse_manifest(manifest).files] if manifest else []


def log_paths(node: Node, *, is_synced: bool = False) -> list[str]:
    """Return the files that the manifest on the disk names, in the order of their load."""
    return _paths_in(node.disk.read(MANIFEST, is_synced=is_synced))


def promises_syncs(node: Node) -> bool:
    """Return whether the settings promise any sync. With ``no-appendfsync-on-rewrite``, a child can suspend them."""
    return node.settings.appendfsync != "no" and not node.settings.no_appendfsync_on_rewrite


def has_hole(node: Node) -> bool:
    """Return whether a failed sync has left a hole in the append-only file."""
    return bool(node.failing_calls.last_ms) and any(file.lost_pages for file in _log_files(node))


def _log_files(node: Node) -> list[Inode]:
    return [file for path in log_paths(node) if (file := node.disk.inode_at(path)) is not None]


def _is_synced(node: Node, path: str, size_bytes: int | None = None) -> bool:
    """Return whether this many bytes of a file, or all, survive a power failure.

    The disk may still hold a truncated tail.
    """
    file, synced = node.disk.inode_at(path), node.disk.read(path, is_synced=True)
    if file is None or synced is None:
        return False
    with memoryview(file.data)[:size_bytes] as content:
        return synced.startswith(content)


class End(NamedTuple):
    """The end of the append-only file at one of its positions."""

    position: int
    file: Inode
    size_bytes: int


@attrs.define
class Watch:
    """The checker's state for one process."""

    checked: object = None
    """The facts about the append-only file at its last check."""
    unsynced: deque[End] = attrs.field(factory=deque)
    snapshot: int = 0
    """The number of the last snapshot that was checked."""
    position: int = 0
    position_ms: int = 0
    """A position in the append-only file, and the time from which its sync is awaited."""
    was_busy: bool = False
    postponed: tuple[int, int] = (0, 0)
    """The latest second of the server's clock in which it has postponed a write, and the first such position."""


class Syncs(Rule):
    def _init_state(self) -> None:
        self._watches: dict[Node, Watch] = defaultdict(Watch)
        self._positions: dict[Item, int] = {}
        """The position of the file at the reply to each item's latest write."""

    def before_start(self, node: Node) -> None:
        self._watches[node] = Watch(position_ms=self.world.now_ms)

    def started(self, node: Node) -> None:
        if self._keeps_log(node) and not node.server.aof.failed_command and not has_hole(node):
            for file in _log_files(node)[-1:]:
                if (content := file.data.lower()).rfind(_MULTI) > content.rfind(_EXEC):
                    self.world.fail(f"{node} starts, and leaves an open transaction at the end of its append-only file")

    def _keeps_log(self, node: Node) -> bool:
        """Return whether the server appends to files that no operator has touched."""
        is_touched = node.settings.dir != DIR or any(path.startswith(LOG_DIRECTORY) for path in node.disk.edited)
        return node.server.aof.state is AofState.ON and not is_touched

    def after_iteration(self, node: Node) -> None:
        watch, aof, saver = self._watches[node], node.server.aof, node.server.saving.saver
        if not node.process.loop.is_idle:
            watch.was_busy = True  # It waits inside a system call, so its claims can be ahead of the disk.
            if self._keeps_log(node):
                self._check_names(node)
            return
        fingerprint = aof.position, aof.buffer_bytes, aof.directory.manifest, aof.state
        if not self._keeps_log(node):
            watch.unsynced.clear()
        elif fingerprint != watch.checked or (watch.unsynced and aof.has_synced(watch.unsynced[0].position)):
            self._check_log(node, watch.unsynced)
        has_new_snapshot = watch.snapshot != saver.file_on_disk
        # A later save or a full sync may have replaced the file, and guarantees nothing yet.
        may_be_replaced = saver.file_on_disk != saver.files_begun or node.replication.state.transfer is not None
        if has_new_snapshot and not may_be_replaced:
            self._check_snapshot(node)
        self._check_time(node, watch)
        watch.checked, watch.snapshot, watch.was_busy = fingerprint, saver.file_on_disk, False

    def synced(self, node: Node, is_full: bool) -> None:
        if is_full and node.settings.repl_diskless_load == "disabled":
            self._check_snapshot(node)

    def ended(self, node: Node) -> None:
        if node.has_started and node.process.exit_code == 0 and node.server.aof.last_write_ok and self._keeps_log(node):
            self._require_synced(node, "has shut down gracefully")

    # -- the files --------------------------------------------------------------------------------------

    def _check_names(self, node: Node) -> None:
        for path in log_paths(node):
            if node.disk.inode_at(path) is None:
                self.world.fail(f"the manifest of {node} names {path}, which is missing")

    def _check_log(self, node: Node, unsynced: deque[End]) -> None:
        """Record the current end of the AOF. Fail unless all that the server considers synced is on disk."""
        aof, paths = node.server.aof, log_paths(node)
        file = node.process.files.file(aof.descriptor).inode
        self._check_names(node)
        if not paths or node.disk.find(paths[-1]) is not file:
            self.world.fail(f"{node} appends to a file other than the last one in its manifest: {paths}")
        if not aof.buffer_bytes:
            unsynced.append(End(aof.position, file, len(file.data)))
        synced_bytes = 0
        while unsynced and aof.has_synced(unsynced[0].position):
            end = unsynced.popleft()
            synced_bytes = end.size_bytes if end.file is file else 0
        if aof.last_write_ok:
            self._require_synced(node, "considers its append-only file synced", synced_bytes)

    def _require_synced(self, node: Node, claim: str, last_bytes: int | None = None) -> None:
        """Fail unless a power cut leaves the manifest and its files. Of the last file it must leave so many bytes."""
        if log_paths(node, is_synced=True) != (paths := log_paths(node)):
            self.world.fail(f"{node} {claim}, but a power cut can bring back an older manifest")
        for path in paths:
            if not _is_synced(node, path, last_bytes if path == paths[-1] else None):
                self.world.fail(f"{node} {claim}, but a power cut can lose a part of {path}")

    def _check_snapshot(self, node: Node) -> None:
        path = node.server.saving.path()
        if node.disk.inode_at(path) is not None and not _is_synced(node, path):
            self.world.fail(f"{node} considers its snapshot saved, but a power cut can lose it")

    def _check_time(self, node: Node, watch: Watch) -> None:
        """Fail if a write waits too long for its fsync. Anything that hinders the fsync restarts the timer."""
        aof, now_ms = node.server.aof, self.world.now_ms
        must_sync = aof.state is AofState.ON and promises_syncs(node)
        is_hindered = watch.was_busy or node.resumed_ms > watch.position_ms or not aof.last_write_ok
        if aof.has_synced(watch.position) or not must_sync or is_hindered or node.has_bad_disk:
            watch.position, watch.position_ms = aof.position, now_ms
        elif now_ms - watch.position_ms > FSYNC_MS + 4 * node.slowest_sync_ms and not aof.sync_in_progress:
            self.world.fail(f"{node} has not synced a write for {now_ms - watch.position_ms} ms")

    # -- the replies ------------------------------------------------------------------------------------

    def _replies_now(self, node: Node) -> bool:
        """Return whether the reply is sent now, in the event-loop iteration that has written the file."""
        return node.process.running is not None and not node.is_durable and self._keeps_log(node)

    def acknowledged(self, item: Item, node: Node, sent_ms: int) -> None:
        aof = node.server.aof
        self._positions.pop(item, None)
        if self._replies_now(node) and aof.last_write_ok:
            self._positions[item] = aof.position
            if aof.buffer_bytes and not self._may_postpone_write(node):
                self.world.fail(f"{node} acknowledges a write of {item} before it has written its append-only file")
            if node.settings.appendfsync == "always" and promises_syncs(node):
                self._require_synced(node, f"acknowledges a write of {item}")

    def _may_postpone_write(self, node: Node) -> bool:
        """Return whether the running fsync can be the periodic one, which is the only one for which Redis waits.

        There is one in each second. If a write that has waited in this second is on disk already, the running fsync is
        a further one, such as a client requests with WAITAOF.
        """
        watch, aof, unix_s = self._watches[node], node.server.aof, node.unix_ns() // 1_000_000_000
        if watch.postponed[0] != unix_s:
            watch.postponed = unix_s, aof.position
        is_first_fsync = not aof.has_synced(watch.postponed[1])
        return node.settings.appendfsync == "everysec" and aof.sync_in_progress and is_first_fsync

    def confirmed(self, item: Item, node: Node, reply: Reply) -> None:
        counts_file = isinstance(reply, list) and reply[0] == 1 and item in self._positions
        if counts_file and self._replies_now(node) and not node.server.aof.has_synced(self._positions[item]):
            self.world.fail(f"WAITAOF on {node} counts a file that has not synced the write of {item}")
