"""The snapshots that a node without persistence gets from a cluster-wide shutdown or a full sync.

Such a node never saves again, so a later start would load stale data, and revive a cache that clients have flushed. It
therefore renames the snapshot when its data first changes. A sidecar file (the "note") with the snapshot's size and
digest tells it to do so after a restart too.

Once the node has loaded any other snapshot, or a client other than the CLI's ``shutdown`` has requested one, it leaves
its snapshots in place.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base.files.atomic_files import remove_quietly
from cluster.base.machine import MACHINE
from cluster.gossip.extensions.causes import CLUSTER_STOPPER
from cluster.node.data_set.records.file_digests import content_digest
from cluster.store.recovery import sidecars
from cluster.store.replication.replica import ReplicaState

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.recovery.start_plan import FoundSnapshot
    from cluster.store.sessions.session import Session

_NOTE: Final = sidecars.ONE_START.suffix
_OUTDATED: Final = ".outdated"


class ShutdownSnapshot:
    """The lifetime of such a snapshot on one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._has_other_snapshots = False
        self._is_requested = False
        self._unsaved_changes = 0  # The value of ``keyspace.dirty`` at which the data equals that snapshot.
        self._noted: str | None = None  # The path of the snapshot that has a note.

    @property
    def is_for_one_start(self) -> bool:
        """Whether the node renames such a snapshot when its data changes."""
        settings = self._server.settings
        return not (settings.save or settings.appendonly or self._has_other_snapshots)

    def note_start(self, found: FoundSnapshot) -> None:
        """Find out whether the snapshot on disk stems from a cluster-wide shutdown or a full sync."""
        path = self._server.saving.path()
        if found.exists and _has_note(path, found.digest):
            self._noted = path
        else:
            self._has_other_snapshots = found.exists
            remove_quietly(path + _NOTE)

    def note_save_command(self, client: Session) -> None:
        """Note that ``client`` has sent SAVE or BGSAVE."""
        if client.name == CLUSTER_STOPPER.encode():
            self._is_requested = True
        else:
            self._has_other_snapshots = True

    def note_full_sync(self) -> None:
        """Note that this master begins a snapshot file for its replicas."""
        self._is_requested = True

    def write_note(self, unsaved_changes: int = 0) -> None:
        """Mark the present snapshot as valid until the next change, if the node has no persistence."""
        path = self._server.saving.path()
        if self.is_for_one_start and MACHINE.files.exists(path):
            remove_quietly(path + _OUTDATED)
            if sidecars.ONE_START.write(path, _identity(path, content_digest([path]))):
                self._noted, self._unsaved_changes = path, unsaved_changes
            else:
                self._server.log.warning(f"Cannot write {path}{_NOTE}. Delete {path} after use.")

    def check(self) -> None:
        """Rename the snapshot if the data has changed. Called ten times a second, and at shutdown."""
        server = self._server
        if server.saving.child_is_active() or server.loader.is_loading:
            return
        if self._is_requested:
            self._is_requested = False
            self.write_note()
        if (path := self._noted) is None or server.keyspace.dirty == self._unsaved_changes:
            return
        if any(replica.state is ReplicaState.SEND_BULK for replica in server.replication.feed.replicas):
            return
        self._noted = None
        if self.is_for_one_start and _has_note(path, content_digest([path])):
            try:
                MACHINE.files.rename(path, path + _OUTDATED)
                server.log.notice(f"Renamed {path} to {path}{_OUTDATED}: the data has changed, and saving is off.")
            except OSError as failure:
                server.log.warning(f"Cannot rename {path}: {failure.strerror}. After a crash, it brings old data back.")
        remove_quietly(path + _NOTE)


def _identity(path: str, digest: str) -> list[str]:
    try:
        return [str(MACHINE.files.stat(path).st_size), digest]
    except OSError:
        return []


def _has_note(path: str, digest: str) -> bool:
    note = sidecars.ONE_START.read(path)
    return bool(note) and note == _identity(path, digest)
