"""The record of the faults that a set has injected, each with its servers and its state."""

from __future__ import annotations

import contextlib
import dataclasses
from collections.abc import Callable, Iterator
from typing import Final, Literal

from hashslot.server import Server

MAX_PAST_FAULTS: Final = 1000


@dataclasses.dataclass(eq=False)
class Fault:
    """One injected fault, as ``ServerSet.faults`` lists it."""

    name: str
    """The method that has injected it, such as ``kill``."""
    servers: list[Server]
    """The servers that it has hit. For a slot migration, these are the source and the target."""
    state: Literal["active", "ended", "failed"] = "active"
    """``active``, ``ended`` or ``failed``."""
    slot: int | None = None
    """The slot of a migration."""
    error: str = ""
    """The reason why it has failed, or why ``heal`` could not end it."""

    def __str__(self) -> str:
        of_slot = "" if self.slot is None else f" of slot {self.slot}"
        return f"{self.name}{of_slot} on {', '.join(server.name for server in self.servers)}"


class FaultLog:
    """The faults since the last reset. A fault stays active until it is undone, so a second ``heal`` tries again."""

    def __init__(self) -> None:
        self.entries: list[Fault] = []
        self._undo: dict[Fault, Callable[[], object]] = {}
        self._unreported: list[Fault] = []

    def add(self, fault: Fault, undo: Callable[[], object] | None = None) -> Fault:
        """Record a fault. ``undo`` is needed unless DEBUG FAULT HEAL ends it."""
        past = [entry for entry in self.entries if entry.state != "active"]
        if len(past) >= MAX_PAST_FAULTS:
            self.entries.remove(past[0])
        self.entries.append(fault)
        if undo is not None:
            self._undo[fault] = undo
        return fault

    @contextlib.contextmanager
    def during(self, fault: Fault) -> Iterator[None]:
        """Record a fault that lasts as long as the block, such as a failover."""
        self.add(fault)
        try:
            yield
        except BaseException as failure:
            fault.state, fault.error = "failed", str(failure).partition("\n")[0]
            raise
        self.end(fault)

    def active(self, *names: str, on: Server | None = None) -> list[Fault]:
        """Return the active faults, oldest first: all, or those with these names, or those on this server."""
        found = [fault for fault in self.entries if fault.state == "active" and (not names or fault.name in names)]
        return [fault for fault in found if on is None or on in fault.servers]

    def servers_with(self, *names: str) -> set[Server]:
        """Return the servers that have an active fault with one of these names."""
        return {server for fault in self.active(*names) for server in fault.servers}

    def undo(self, fault: Fault) -> None:
        """Undo a fault. If that raises an exception, the fault stays active."""
        if fault in self._undo:
            self._undo[fault]()
        self.end(fault)

    def end(self, *faults: Fault) -> None:
        """Note that faults are over."""
        for fault in faults:
            self._undo.pop(fault, None)
            if fault.state == "active":
                fault.state, fault.error = "ended", ""

    def fail(self, fault: Fault, error: str) -> None:
        """Note a failure that no caller has seen, for :meth:`take_failures`."""
        fault.state, fault.error = "failed", error
        self._unreported.append(fault)

    def take_failures(self, only: Fault | None = None) -> list[str]:
        """Describe each failure once."""
        taken = [fault for fault in self._unreported if only in (None, fault)]
        self._unreported = [fault for fault in self._unreported if fault not in taken]
        return [f"the fault {fault} has failed: {fault.error}" for fault in taken]
