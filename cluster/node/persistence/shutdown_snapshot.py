"""The one-time snapshot that lets a node without persistence survive a cluster-wide shutdown.

Such a node never saves again, so after a later crash it would load stale data. It therefore renames the snapshot on the
first write after the restart. A sidecar file (the "note") with the snapshot's size and time tells it to do so.

This applies only to snapshots requested by the CLI's ``shutdown``. Once the node has loaded any other snapshot, or
another client has requested one, it leaves its snapshots in place.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.causes import CLUSTER_STOPPER
from cluster.files.atomic_files import remove_quietly
from cluster.machine import MACHINE

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.sessions.session import Session

_NOTE: Final = ".one-start"
_OUTDATED: Final = ".outdated"


class ShutdownSnapshot:
    """The lifetime of the snapshot that a cluster-wide shutdown leaves on one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._has_other_snapshots = False
        self._is_requested = False
        self._noted: str | None = None  # The path of the snapshot that has a note.

    @property
    def is_for_one_start(self) -> bool:
        """Whether the node renames such a snapshot when its data changes."""
        settings = self._server.settings
        return not (settings.save or settings.appendonly or self._has_other_snapshots)

    def note_start(self) -> None:
        """Find out whether the snapshot on disk stems from a cluster-wide shutdown."""
        path = self._server.saving.path()
        if _has_note(path):
            self._noted = path
        else:
            self._has_other_snapshots = MACHINE.files.exists(path)
            remove_quietly(path + _NOTE)

    def note_save_command(self, client: Session) -> None:
        """Note that ``client`` has sent SAVE or BGSAVE."""
        if client.name == CLUSTER_STOPPER.encode():
            self._is_requested = True
        else:
            self._has_other_snapshots = True

    def write_note(self) -> None:
        """Mark the present snapshot as valid until the next change, if the node has no persistence."""
        path = self._server.saving.path()
        if self.is_for_one_start and MACHINE.files.exists(path):
            remove_quietly(path + _OUTDATED)
            try:
                with MACHINE.files.open_file(path + _NOTE, "wb") as file:
                    file.write(_identity(path))
                self._noted = path
            except OSError as failure:
                self._server.log.warning(f"Cannot write {path}{_NOTE}: {failure.strerror}. Delete {path} after use.")

    def check(self) -> None:
        """Rename the snapshot if the data has changed. The cron calls this ten times a second."""
        server = self._server
        if server.saving.child_is_active() or server.loader.is_loading:
            return
        if self._is_requested:
            self._is_requested = False
            self.write_note()
        if (path := self._noted) is None or not server.keyspace.dirty:
            return
        self._noted = None
        if self.is_for_one_start and _has_note(path):
            try:
                MACHINE.files.rename(path, path + _OUTDATED)
                server.log.notice(f"Renamed {path} to {path}{_OUTDATED}: the data has changed, and saving is off.")
            except OSError as failure:
                server.log.warning(f"Cannot rename {path}: {failure.strerror}. After a crash, it brings old data back.")
        remove_quietly(path + _NOTE)


def _identity(path: str) -> bytes:
    status = MACHINE.files.stat(path)
    return b"%d %d\n" % (status.st_size, status.st_mtime_ns)


def _has_note(path: str) -> bool:
    try:
        with MACHINE.files.open_file(path + _NOTE, "rb") as file:
            return file.read() == _identity(path)
    except OSError:
        return False
