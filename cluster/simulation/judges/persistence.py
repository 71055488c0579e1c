"""The promises of a server's files: the writes that its next start must find, by its configuration and its end.

Windows     ``memory``    The server saves nothing.
            ``unsaved``   It has only snapshots, and the write is younger than the last one. Or the first rewrite of its
                          append-only file has not ended.
            ``fsync``     With ``everysec`` the write is younger than FSYNC_MS, and the power failed or the write waited
                          for an fsync. With ``no`` the power failed.
            ``disk``      The disk was full or failed, and ``appendfsync`` is not ``always``.
            ``operator``  An operator put older files back, ordered NOSAVE, or changed the kind of persistence.
Spec        Redis documentation, "Redis persistence".
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.persistence.aof_adapter import AofState

if TYPE_CHECKING:
    from cluster.simulation.machines.server import SimulatedServer

FSYNC_MS: Final = 2000
"""With ``appendfsync everysec`` a write is on disk after this time at the latest, if the disk is quick."""


class Files:
    """The promise of one server's files. Times are those of the simulation."""

    def __init__(self, server: SimulatedServer) -> None:
        self._server = server
        self.safe_ms = 0
        """After an end: the next start must find all that the server had before this time."""
        self.window = ""
        """The window for the loss of later writes. Empty if every acknowledged write is safe."""
        self.is_restored = False
        """True if an operator has ever put older files back."""
        self.at_exit: dict[int, list[int]] | None = None
        """After an orderly stop that saves: exactly the data that the next start must find."""
        self._had_log = False
        self._well_since_ms = self._written_ms = self._synced_ms = 0
        self._forked_ms = self._saved_ms = self._saved_before_ms = 0

    def watch(self) -> None:
        """Note how far the append-only file must be by now. Called all the time."""
        server, now_ms = self._server, self._server.world.now_ms
        is_working = not server.has_had_bad_disk and server.is_awake and not server.is_loading
        if not is_working or server.server.aof.state is not AofState.ON or self._is_troubled:
            self._well_since_ms = now_ms
            return
        self._written_ms = now_ms
        if server.settings.appendfsync != "no" and now_ms - self._lag_ms > self._well_since_ms:
            self._synced_ms = now_ms - self._lag_ms

    @property
    def _is_troubled(self) -> bool:
        return self._server.has_had_bad_disk or not self._server.server.aof.last_write_ok

    @property
    def _lag_ms(self) -> int:
        return FSYNC_MS + 3 * self._server.slowest_sync_ms

    def on_log(self, text: str) -> None:
        """Note the snapshots that the server calls complete."""
        now_ms = self._server.world.now_ms
        if text.startswith("Background saving started"):
            self._forked_ms = now_ms
        elif text == "Background saving terminated with success":
            self._saved_ms = self._forked_ms
        elif text == "DB saved on disk" and self._server.server.saving.saver.child is None:
            self._saved_before_ms, self._saved_ms = self._saved_ms, now_ms - 2 * self._server.slowest_sync_ms
        elif text.startswith("A copy of the replaced data is saved"):
            self._saved_ms = self._saved_before_ms  # That was another file.

    def ended(self) -> None:
        """Fix the promise at the end of a process. One that ends during its start has changed no data."""
        server, now_ms = self._server, self._server.world.now_ms
        self._well_since_ms = now_ms
        if not server.has_started:
            return
        settings, aof, order = server.settings, server.server.aof, server.server.stopping.options
        self._had_log, self.at_exit = settings.appendonly, None
        is_orderly = server.process.exit_code == 0 and order is not None and not order.force and not server.is_loading
        if not settings.appendonly:
            saves = is_orderly and order is not None and (bool(settings.save) if order.save is None else order.save)
            self.safe_ms, self.window = (self._saved_ms, "unsaved") if settings.save else (0, "memory")
        else:
            saves = is_orderly and aof.state is AofState.ON and not self._is_troubled
            if aof.state is not AofState.ON:
                self.safe_ms, self.window = 0, "unsaved"
            elif settings.appendfsync != "always" and self._is_troubled:
                self.safe_ms, self.window = self._written_ms - self._lag_ms, "disk"
            elif settings.appendfsync == "everysec" and aof.buffer_bytes:
                self.safe_ms, self.window = self._written_ms - self._lag_ms, "fsync"
            else:
                self.safe_ms, self.window = now_ms, ""
            if settings.appendfsync == "always":
                self._synced_ms = self.safe_ms
        if saves:
            self.safe_ms = self._synced_ms = self._saved_ms = now_ms
            self.window, self.at_exit = "", server.writes()
        if not server.is_powered:
            self.lost_power()

    def lost_power(self) -> None:
        """Reduce the promise of a process that has ended to what it has synced."""
        if self._had_log and self._synced_ms < self.safe_ms:
            self.safe_ms, self.window = self._synced_ms, self.window or "fsync"

    def restored(self) -> None:
        """Note that an operator has put older files back."""
        self.is_restored = True
        self._end_promise()

    def started(self) -> None:
        """Note that a process has loaded its data."""
        if self._server.settings.appendonly != self._had_log:
            self._end_promise()

    def _end_promise(self) -> None:
        self.safe_ms, self.window, self.at_exit = 0, "operator", None
