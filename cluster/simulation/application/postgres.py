"""Lets psycopg and psycopg2, whose sockets belong to libpq, use a PostgreSQL server that the test has named.

A query takes one virtual millisecond however long it really runs. If its reply is late, a second connection asks the
server whether the query waits for a lock. Only then does the simulation continue, so that the holder can release it.
"""

from __future__ import annotations

import asyncio
import contextlib
import functools
import os
import socket
import sys
import weakref
from collections.abc import Callable, Generator, Iterator
from typing import Any, Final

from cluster.simulation.application.lookup import LOCAL_NAMES
from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.run import Run
from cluster.simulation.application.scheduling import ApplicationThread, call_unpatched, caller
from cluster.simulation.application.services import PATIENCE_S, POLL_MS, borrowed_socket, real_events
from cluster.simulation.system.descriptors import READ, WRITE, Descriptor

_QUERY_S: Final = 0.001
_CHECK_S: Final = 0.02
_CHECKS_MAX: Final = 250
"""A query that is silent for so many checks counts as blocked. Behind a pooler, the server does not know its PID."""
_IDLE, _ACTIVE = 0, 1
_MASKS: Final = {1: READ, 2: WRITE, 3: READ | WRITE}
"""The events for each wait state. Both drivers use these numbers."""


class _Session(Descriptor):
    """A connection during one run. As a descriptor of an instance, it ends with the process, and frees its locks."""

    def __init__(self, connection: Any, thread: ApplicationThread) -> None:
        super().__init__()
        self._connection, self._services = weakref.ref(connection), thread.run.services
        self._monitor: Any = None
        self.user = thread
        self.opener: ApplicationThread | None = None

    def close(self) -> None:
        if (connection := self._connection()) is not None and not connection.closed:
            self._services.cleanup.callback(getattr(getattr(connection, "pgconn", None), "finish", connection.close))
            with contextlib.suppress(OSError), borrowed_socket(connection.fileno()) as sock:
                sock.shutdown(socket.SHUT_WR)
                real_events(sock.fileno(), READ, PATIENCE_S)  # The server closes its end after the rollback.

    def pauses(self, connection: Any, state: int) -> Iterator[float]:
        """Wait for the socket in real time, but yield virtual seconds to sleep while others must act first."""
        seconds, checks = _CHECK_S, 0
        while not real_events(connection.fileno(), _MASKS[state], seconds):
            is_listening = connection.info.transaction_status != _ACTIVE
            if is_listening or checks >= _CHECKS_MAX or self._services.connect(lambda: self._is_blocked(connection)):
                seconds = 0.001  # Some real time must pass, or the server would never detect a deadlock.
                yield POLL_MS / 1000
            else:
                seconds, checks = _CHECK_S, checks + 1

    def _is_blocked(self, connection: Any) -> bool:
        info = connection.info
        if self._monitor is None:
            driver = sys.modules["psycopg" if hasattr(connection, "pgconn") else "psycopg2"]
            parameters = info.get_parameters() if hasattr(connection, "pgconn") else info.dsn_parameters
            self._monitor = driver.connect(**parameters, password=info.password)
            self._monitor.autocommit = True
            self._services.cleanup.callback(self._monitor.close)
            weakref.finalize(connection, call_unpatched, self._monitor.close)
        with self._monitor.cursor() as cursor:
            cursor.execute("SELECT pg_blocking_pids(%s)", [info.backend_pid])
            return bool(cursor.fetchone()[0])


_SESSIONS: Final[weakref.WeakKeyDictionary[Any, _Session]] = weakref.WeakKeyDictionary()


def _session_of(thread: ApplicationThread, connection: Any) -> _Session:
    """Return the session of a connection that this thread may use."""
    thread.handle_signals()
    if connection not in _SESSIONS:
        if not thread.run.services.has_socket(connection.fileno()):
            _refuse(thread, connection.info.host, connection.info.port)
        if not _SESSIONS:
            thread.run.services.cleanup.callback(_SESSIONS.clear)
        _SESSIONS[connection] = _Session(connection, thread)
    session = _SESSIONS[connection]
    previous, session.user = session.user.process, thread
    are_instances = thread.run.processes[0] not in (previous, thread.process)
    if previous is not thread.process and are_instances and connection.info.transaction_status != _IDLE:
        thread.refuse(
            f"uses a PostgreSQL connection on which {previous.host} has a transaction",
            "Let each instance connect for itself, and empty a global pool before the instances start.",
        )
    return session


def _refuse(thread: ApplicationThread, host: str, port: object) -> None:
    thread.refuse(
        f"uses psycopg to reach {host or 'localhost'}:{port}", f"services=[{port}] allows that port of localhost."
    )


def _open(thread: ApplicationThread, parameters: dict[str, Any], connect: Callable[[], Any]) -> Any:
    """Connect if every address that libpq may try is an allowed one."""

    def values(name: str) -> list[str]:
        return str(parameters.get(name) or os.environ.get(f"PG{name.upper()}", "")).split(",")

    thread.handle_signals()
    services = thread.run.services
    if any(values("service")):
        thread.refuse("uses psycopg with a connection service file")
    for host in values("host") + list(filter(None, values("hostaddr"))):
        for port in (each or "5432" for each in values("port")):
            if not (host in LOCAL_NAMES or host.startswith("/")) or not services.has_path(f"{host}/.s.PGSQL.{port}"):
                _refuse(thread, host, port)
    prepare(thread.run)
    connection = services.connect(connect)
    session = _session_of(thread, connection)
    session.opener = thread
    if thread.process is not thread.run.processes[0]:  # Fixtures go on using the test's connections.
        thread.process.add(session)
    return connection


# -- psycopg 3 ------------------------------------------------------------------------------------------------------


def _parameters(args: tuple[Any, ...], options: dict[str, Any]) -> dict[str, Any]:
    text = next((each for each in args if isinstance(each, str)), options.get("conninfo", ""))
    given = {name: value for name, value in options.items() if value is not None}
    return {**sys.modules["psycopg.conninfo"].conninfo_to_dict(text), **given}


def _connect(thread: ApplicationThread, real: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    return _open(thread, _parameters(args, options), functools.partial(real, *args, **options))


async def _connect_async(thread: ApplicationThread, real: Callable[..., Any], /, *args: Any, **options: Any) -> Any:
    return _open(thread, _parameters(args, options), lambda: asyncio.run(real(*args, **options)))


def _drive(
    thread: ApplicationThread, connection: Any, steps: Any, timeout: float | None
) -> Generator[float, None, Any]:
    """Run one of psycopg's protocol generators, and yield the virtual seconds to sleep."""
    session, began_s = _session_of(thread, connection), thread.host.monotonic_s()
    try:
        state = next(steps)
        while True:
            for seconds in session.pauses(connection, state):
                yield seconds
                if timeout is not None and thread.host.monotonic_s() - began_s >= timeout:
                    raise sys.modules["psycopg.errors"]._WaitTimeout("wait timeout expired")
                steps.send(0)
            state = steps.send(state)
    except StopIteration as end:
        result = end.value
    if thread.may_wait:
        yield _QUERY_S
    return result


def _wait(thread: ApplicationThread, connection: Any, gen: Any, interval: float = 0, timeout: Any = None) -> Any:
    pauses = _drive(thread, connection, gen, timeout)
    try:
        while True:
            thread.wait(bool, next(pauses))
    except StopIteration as end:
        return end.value


async def _wait_async(
    thread: ApplicationThread, connection: Any, gen: Any, interval: float = 0, timeout: Any = None
) -> Any:
    pauses = _drive(thread, connection, gen, timeout)
    try:
        while True:
            await asyncio.sleep(next(pauses))
    except StopIteration as end:
        return end.value
    except asyncio.CancelledError:
        if connection.info.transaction_status == _ACTIVE:  # As psycopg does, so that the connection stays usable.
            psycopg = sys.modules["psycopg"]
            thread.run.services.connect(connection.cancel)
            with contextlib.suppress(psycopg.errors.QueryCanceled):
                call_unpatched(psycopg.waiting.wait, gen, connection.fileno(), _CHECK_S)
        raise


# -- psycopg2 -------------------------------------------------------------------------------------------------------


def prepare(run: Run) -> None:
    """Make psycopg2 wait through the simulator until the end of the run, also on older connections."""
    extensions = sys.modules.get("psycopg2.extensions")
    if extensions is not None and (before := extensions.get_wait_callback()) is not _wait_callback:
        extensions.set_wait_callback(_wait_callback)
        run.services.cleanup.callback(extensions.set_wait_callback, before)


def _connect_2(thread: ApplicationThread, real: Callable[..., Any], dsn: Any = None, *args: Any, **options: Any) -> Any:
    given = {name: value for name, value in options.items() if value is not None}
    parameters = sys.modules["psycopg2.extensions"].parse_dsn(dsn or "") | given
    return _open(thread, parameters, functools.partial(real, dsn, *args, **options))


def _wait_callback(connection: Any) -> None:
    if (thread := caller()) is None:
        while state := connection.poll():
            real_events(connection.fileno(), _MASKS[state], 1)
        return
    session = _session_of(thread, connection)
    while state := connection.poll():
        for seconds in session.pauses(connection, state):
            thread.wait(bool, seconds)
    if session.opener is thread and thread.may_wait:  # psycopg2 holds a real lock, on which a second user would hang.
        thread.wait(bool, _QUERY_S)


PATCHES: Final[Patches] = {
    **dict.fromkeys(("psycopg:connect", "psycopg:Connection.connect"), around(_connect)),
    "psycopg:AsyncConnection.connect": around(_connect_async),
    "psycopg:Connection.wait": instead(_wait),
    "psycopg:AsyncConnection.wait": instead(_wait_async),
    "psycopg2:connect": around(_connect_2),
}
