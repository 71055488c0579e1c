"""Records the keys that handlers use, by wrapping the tables of a server in the test's process.

Every access to a key goes through its database's table, so the recording needs no code in the server.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Any, Final

import pytest

from cluster.base.native.table import TABLE
from cluster.node.server import Server
from cluster.store.keyspace import database
from cluster.store.persistence.dump_payload import dump
from cluster.store.sessions.blocking import KeyWaiter
from cluster.store.sessions.session import Session

Key = tuple[int, bytes]
"""The index of a database, and a key in it."""

_LISTINGS: Final = frozenset({"scan", "part", "keys_with", "random_key", "slot_keys", "slots_part", "drain_slot"})
"""The methods of a table that reach keys without being given their names."""


class _RecordingTable:
    def __init__(self, table: Any, recorder: Recorder) -> None:
        self.table = table
        self._recorder = recorder

    def __len__(self) -> int:
        return len(self.table)

    def __contains__(self, key: bytes) -> bool:
        self._recorder.note(self, key)
        return key in self.table

    def __getattr__(self, name: str) -> Any:
        method = getattr(self.table, name)
        if not (self._recorder.is_on and callable(method)):
            return method

        def recorded(*arguments: Any) -> Any:
            if name in _LISTINGS:
                self._recorder.has_listed = True
            elif arguments and isinstance(arguments[0], bytes):
                self._recorder.note(self, arguments[0])
            return method(*arguments)

        return recorded


def _content(table: Any, key: bytes) -> tuple[bytes, int | None]:
    value = table.peek(key)
    return b"" if value is None else dump(value), table.expire_at(key)


class Recorder:
    """The accesses of one session's handlers, including those that run when a blocked command is served."""

    def __init__(self, server: Server, monkeypatch: pytest.MonkeyPatch) -> None:
        self._server = server
        self.session: Session | None = None
        self.is_on = False
        self.has_listed = False
        self._before: dict[Key, tuple[bytes, int | None]] = {}
        monkeypatch.setattr(database, "TABLE", lambda *arguments: _RecordingTable(TABLE(*arguments), self))
        for each in server.keyspace.databases:
            monkeypatch.setattr(each, "table", _RecordingTable(each.table, self))
        for row in server.commands.all_rows():
            if row.handler is not None:
                row.handler = self._recorded_handler(row.handler)
        wait = server.blocking.wait

        def recorded_wait(waiter: KeyWaiter, deadline_ms: int | None) -> None:
            serve = waiter.serve

            def serve_key(key: bytes, value: object) -> bytes | None:
                self.note(waiter.database.table, key)  # The server has looked the value up.
                return serve(key, value)

            waiter.serve = lambda key, value: self._record(serve_key, key, value)
            wait(waiter, deadline_ms)

        monkeypatch.setattr(server.blocking, "wait", recorded_wait)

    def _recorded_handler(self, handler: Callable[..., Any]) -> Callable[..., Any]:
        return lambda client, argv: (
            self._record(handler, client, argv) if client is self.session else handler(client, argv)
        )

    def _record(self, function: Callable[..., Any], *arguments: Any) -> Any:
        was_on, self.is_on = self.is_on, True
        try:
            return function(*arguments)
        finally:
            self.is_on = was_on

    def clear(self) -> None:
        self._before, self.has_listed = {}, False

    def note(self, table: Any, key: bytes) -> None:
        if self.is_on:
            index = next(each.index for each in self._server.keyspace.databases if each.table is table)
            if (index, key) not in self._before:
                self._before[index, key] = _content(table.table, key)

    def used(self) -> set[Key]:
        return set(self._before)

    def changed(self) -> dict[Key, bytes]:
        """Return the payload of each key that differs from what it was at its first access."""
        databases = self._server.keyspace.databases
        now = {(index, key): _content(databases[index].table, key) for index, key in self._before}
        return {key: content[0] for key, content in now.items() if content != self._before[key]}
