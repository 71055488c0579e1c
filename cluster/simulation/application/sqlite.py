"""Under ``isolate``, waits for SQLite's locks in virtual time, so that the instance that holds one can release it."""

from __future__ import annotations

import contextlib
import functools
import sys
import time
from collections.abc import Callable
from typing import Any, Final

from cluster.simulation.application.instance import AppInstance
from cluster.simulation.application.names import Patch, Patches, around, instead
from cluster.simulation.application.process import ApplicationProcess
from cluster.simulation.application.scheduling import ApplicationThread, call_unpatched
from cluster.simulation.system.descriptors import Descriptor

_RETRY_MS: Final = 50
_BUSY, _LOCKED_IN_SHARED_CACHE = 5, 262
"""The latter is how an in-memory test database, such as Django's, reports a lock of another connection."""


class _Transactions(Descriptor):
    """The connections on which an instance has an open transaction. Its end rolls them back.

    A connection that the instance did not open, such as a fixture's, is rolled back only if the instance fails.
    Otherwise the test would check an empty table, and pass.
    """

    def __init__(self, process: ApplicationProcess) -> None:
        super().__init__()
        self._host = process.host
        self.connections: set[Any] = set()
        self.opened_ids: set[int] = set()

    @staticmethod
    def of(process: ApplicationProcess) -> _Transactions:
        known = next((each for each in process.descriptors.values() if isinstance(each, _Transactions)), None)
        if known is None:
            process.add(known := _Transactions(process))
        return known

    def close(self) -> None:
        has_succeeded = isinstance(host := self._host, AppInstance) and host.has_finished and host.failure is None
        for connection in self.connections:
            if has_succeeded and id(connection) not in self.opened_ids:
                continue
            with contextlib.suppress(connection.ProgrammingError):  # It is closed, or bound to its thread.
                connection.rollback()


def _connect(thread: ApplicationThread, real: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    connection = real(*args, **options)
    if thread.run.isolation is not None:
        _Transactions.of(thread.process).opened_ids.add(id(connection))
    return connection


def _execute(thread: ApplicationThread, real: Callable[..., Any], target: Any, /, *args: Any, **options: Any) -> Any:
    if thread.run.isolation is None or (args and "busy_timeout" in str(args[0]).lower()):
        return real(target, *args, **options)
    thread.handle_signals()
    connection = getattr(target, "connection", target)
    run = functools.partial(call_unpatched, sys.modules["sqlite3"].Cursor(connection).execute)
    ((remaining_ms,),) = run("PRAGMA busy_timeout")
    restore, was_in_transaction = f"PRAGMA busy_timeout = {remaining_ms}", connection.in_transaction
    while True:
        run("PRAGMA busy_timeout = 2").fetchall()
        began_s = call_unpatched(time.monotonic)
        try:
            return real(target, *args, **options)
        except connection.OperationalError as error:
            # SQLite fails without any wait if waiting would deadlock, and the application must see that.
            has_waited = error.sqlite_errorcode == _BUSY and call_unpatched(time.monotonic) - began_s >= 0.002
            if remaining_ms <= 0 or not (has_waited or error.sqlite_errorcode == _LOCKED_IN_SHARED_CACHE):
                raise
        finally:
            run(restore).fetchall()
            if thread.process is not thread.run.processes[0] and connection.in_transaction != was_in_transaction:
                connections = _Transactions.of(thread.process).connections
                (connections.add if connection.in_transaction else connections.discard)(connection)
        remaining_ms -= _RETRY_MS
        thread.wait(bool, _RETRY_MS / 1000)


def _execute_many(thread: ApplicationThread, real: Callable[..., Any], cursor: Any, sql: str, rows: Any, /) -> Any:
    return _execute(thread, real, cursor, sql, list(rows))


def _through_cursor(name: str) -> Patch:
    def shortcut(_thread: ApplicationThread, connection: Any, /, *args: Any) -> Any:
        return getattr(sys.modules["sqlite3"].Connection.cursor(connection), name)(*args)

    return instead(shortcut)


PATCHES: Final[Patches] = {
    **dict.fromkeys(("sqlite3:connect", "sqlite3.dbapi2:connect"), around(_connect)),
    **dict.fromkeys(("sqlite3:Cursor.execute", "sqlite3:Connection.commit"), around(_execute)),
    "sqlite3:Cursor.executemany": around(_execute_many),
    **{f"sqlite3:Connection.{name}": _through_cursor(name) for name in ("execute", "executemany")},
}
