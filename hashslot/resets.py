"""Resets a server set to its initial state between tests.

A reset empties the servers if a test has changed only data, and otherwise restarts them on the same ports.
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterator, Sequence
from typing import Final, Unpack

from hashslot.directives import word_of
from hashslot.errors import ReplyError
from hashslot.leftovers import INSPECT_COMMANDS, RESET_STATS_COMMANDS, Usage, busy_clients
from hashslot.lifecycle import PATIENCE_S, Lifecycle, Options
from hashslot.server import Server, ask_all, fields

_FLUSH: Final = (("FLUSHALL",), ("FUNCTION", "FLUSH"), ("SCRIPT", "FLUSH"))


class Resettable(Lifecycle):
    """The part of ``ServerSet`` that undoes what a test has done."""

    def __init__(self, **options: Unpack[Options]) -> None:
        super().__init__(**options)
        self._fingerprints: dict[Server, object] = {}
        self._kept_clients: set[tuple[Server, int]] = set()
        """The ids of the clients that a reset spares."""

    def _launch_all(self, timeout_s: float = PATIENCE_S) -> None:
        self._kept_clients.clear()
        self._fingerprints = {}
        super()._launch_all(timeout_s)
        self._fingerprints = {node: self._fingerprint(node, node.info("server")) for node in self.nodes}

    def flush(self) -> None:
        """Delete all keys, functions and scripts on all servers."""
        ask_all(self._writable(), *_FLUSH)

    def reset(self) -> None:
        """Return the set to its initial state: empty, without faults, each server in its first role."""
        if self.is_disturbed or not self._empty():
            self._restart_everything()

    def _empty(self) -> bool:
        """Delete all data and statistics. Return False if that is not enough, or if a server does not answer."""
        masters = self._first_masters()
        try:
            states = self._inspect(self.nodes)
            if states is None or any(self._needs_restart(node, info) for node, (info, _) in states.items()):
                return False  # WAIT would hang if a replica had been detached from its master.
            for node, (_, clients) in states.items():
                for number, ending in busy_clients(clients):
                    if (node, number) not in self._kept_clients:
                        node.call(*ending)
            with_scripts = [node for node in self._data_nodes if Usage(states[node][0]).has_scripts]
            # Replicas must be empty as well before a test reads from them.
            flush = _FLUSH[:2] if with_scripts else _FLUSH[:1]
            ask_all(masters, *flush, ("WAIT", self.replica_count, 0))
            ask_all(with_scripts, _FLUSH[2])
            with contextlib.suppress(ReplyError):  # The directive rename-command may have removed a command.
                ask_all(self._data_nodes, *RESET_STATS_COMMANDS)
            for node in self._data_nodes:
                node.own_debug_calls = 0
                self._restore_snapshot(node)
        except (OSError, ReplyError):
            return False
        return True

    def _inspect(self, nodes: Sequence[Server]) -> dict[Server, tuple[dict[str, str], bytes]] | None:
        """Return INFO and CLIENT LIST of each server, or None if a test has paused the clients of one."""
        try:
            for node in nodes:
                node.tidy_connection()
                node.send_all(INSPECT_COMMANDS)
            if any(node.holds_request() for node in nodes):
                return None
            return {node: (fields(node.receive()), node.receive()) for node in nodes}
        finally:
            for node in nodes:
                node.tidy_connection()

    def _needs_restart(self, node: Server, info: dict[str, str]) -> bool:
        has_new_password = node.access != node.first_access
        is_changed = self._fingerprint(node, info) != self._fingerprints.get(node)
        return has_new_password or is_changed or Usage(info).needs_restart(node.own_debug_calls)

    def _fingerprint(self, node: Server, info: dict[str, str]) -> object:
        """Return a value that changes with the state that a server's statistics do not show."""
        return info["run_id"]

    def _restore_snapshot(self, node: Server) -> None:
        """Undo SAVE, so that no key of an earlier test returns when the server is killed and started."""
        path = node.directory / (word_of(self._settings, "dbfilename") or "dump.rdb")
        first = self._files(node).get(path.name)
        if not isinstance(first, bytes):
            path.unlink(missing_ok=True)
        elif not path.exists() or path.stat().st_size != len(first) or path.read_bytes() != first:
            path.write_bytes(first)

    @contextlib.contextmanager
    def keeping_clients(self) -> Iterator[None]:
        """Return a context manager that protects long-lived clients from later resets.

        A reset normally interrupts clients that are blocked, are subscribed, run MONITOR or use tracking. It spares
        the clients that entered such a state inside this ``with`` block.
        """
        before = self._busy_clients()
        yield
        self._kept_clients |= self._busy_clients() - before

    def _busy_clients(self) -> set[tuple[Server, int]]:
        with contextlib.suppress(OSError, ReplyError):
            states = self._inspect([node for node in self.nodes if node.is_reachable]) or {}
            return {(node, number) for node, (_, clients) in states.items() for number, _ in busy_clients(clients)}
        return set()

    @contextlib.contextmanager
    def replaced_by(self, other: Lifecycle) -> Iterator[None]:
        """Temporarily run another set on this one's ports and directory, and reset this one afterwards."""
        assert self._processes is not None
        self._processes.kill([node.pid for node in self.nodes if node.pid])
        for node in self.nodes:
            node.pid = 0
            node.hang_up()
        other._directory, other._inherited_ports = self.directory, self._ports_by_name()
        try:
            with other:
                yield
        finally:
            self._start_fresh()

    def _restart_everything(self) -> None:
        assert self._processes is not None
        self._processes.kill([node.pid for node in self.nodes if node.pid])
        self._start_fresh()
