"""The interface through which an interpreter reaches its server. Implemented in cluster.node."""

from __future__ import annotations

from typing import Protocol


class ScriptAdapter(Protocol):
    """The functions that the server provides to a running script."""

    @property
    def is_running(self) -> bool:
        """True while a script runs."""

    def call(self, argv: list[bytes]) -> bytes:
        """Run a command and return its encoded reply. Raises ScriptFailure if scripts may not run it."""

    def protocols(self) -> tuple[int, int]:
        """Return the RESP versions of the client and of the script."""

    def set_protocol(self, version: int) -> None:
        """Set the RESP version of replies to the script."""

    def set_replication(self, targets: int) -> None:
        """Choose whether effects go to the AOF (1) and to replicas (2); the values can be added."""

    def may_run(self, argv: list[bytes]) -> bool | None:
        """Return whether the client's user may run a command; None if there is no such command."""

    def log(self, level: int, text: bytes) -> None:
        """Write a line to the log, with ``level`` from 0 (debug) to 3 (warning)."""

    def count_error(self, message: bytes) -> None:
        """Count an error that the script returns."""

    def note_error(self) -> None:
        """Record an error that the script returns but that was counted before."""

    def interrupt(self) -> int | None:
        """Decide whether the running script must end. Lua calls this periodically.

        1: it is to be killed; 2: loading a library takes too long; None: it may continue.
        """

    def report_exception(self) -> None:
        """Log the exception that is being handled. It is a bug of this server."""
