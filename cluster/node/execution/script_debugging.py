"""The Lua debugger's sessions: SCRIPT DEBUG, and EVAL for a client that turned it on (ldbStartSession in eval.c).

A session pauses the script on request, and talks to the client over the client's own socket. After SCRIPT DEBUG YES, a
forked child runs the script, and its changes are lost with the child. After SYNC, the server itself runs the script,
and serves no other client meanwhile.

The client's connection ends with the session. A signal that ends the server ends a synchronous session: the script then
runs to its end, as after the client left. Children are killed when the server ends.
"""

from __future__ import annotations

import enum
import os
import select
import signal
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, NoReturn

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.late_imports import LATE_IMPORTS, POLL_S
from cluster.base.resp.encode import error
from cluster.node.execution.import_waits import ImportWaits
from cluster.node.tls.socket import TlsSocket
from cluster.store.persistence.child import ChildKind, ChildProcess, ChildReporter, fork_child
from cluster.store.scripting.engine import MISSING, LuaMissing
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.execution.scripts import Scripting
    from cluster.node.server import Server

_READ_BYTES: Final = 1024
_SEND_TIMEOUT_MS: Final = 5000
_POLL_MS: Final = 100
"""The interval at which a wait for the client's input checks whether the server must end."""
_DEFAULT_TIMEOUT_MS: Final = 5000
"""The time after which the debugger stops a running script if busy-reply-threshold is 0."""


class DebugMode(enum.Enum):
    """The mode that a client chose with SCRIPT DEBUG."""

    FORKED = b"yes"
    SYNCHRONOUS = b"sync"


class _Console:
    """The client's socket during a session. No other code reads or writes it meanwhile."""

    def __init__(self, server: Server, client: Client) -> None:
        self._server = server
        self._socket = client.sock
        self._is_gone = False

    def send(self, data: bytes) -> None:
        deadline_ms = clock.monotonic_ms() + _SEND_TIMEOUT_MS
        view = memoryview(data)
        while view and not self._is_gone:
            try:
                view = view[self._socket.send(view) :]
            except BlockingIOError:
                left_ms = deadline_ms - clock.monotonic_ms()
                if left_ms <= 0 or not self._is_ready(select.POLLOUT, left_ms):
                    return  # The next read finds out whether the client is gone.
            except OSError:
                self._is_gone = True

    def receive(self) -> bytes:
        while not self._is_gone and not self._server.stopping.is_requested:
            if not self._is_ready(select.POLLIN, _POLL_MS):
                continue
            try:
                return self._socket.recv(_READ_BYTES)
            except BlockingIOError:
                continue
            except OSError:
                break
        self._is_gone = True
        return b""

    def _is_ready(self, events: int, timeout_ms: int) -> bool:
        poller = select.poll()
        poller.register(self._socket, events)
        return bool(poller.poll(timeout_ms))

    def elapsed_ms(self) -> int:
        run = self._server.scripting.current
        return 0 if run is None else clock.monotonic_ms() - run.began_ms

    def resumed(self) -> None:
        run = self._server.scripting.current
        if run is not None:
            run.began_ms = clock.monotonic_ms()
        self._server.keyspace.renew_time()


class ScriptDebugging:
    """The debugging sessions of one server."""

    def __init__(self, server: Server, scripting: Scripting) -> None:
        self._server = server
        self._scripting = scripting
        self.modes: dict[int, DebugMode] = {}
        """The mode of each client whose next EVAL starts a session, by client id."""
        self._children: list[ChildProcess] = []
        self._import_waits = ImportWaits(server)

    def choose(self, client: Session, mode: bytes) -> bool:
        """Set a client's mode (SCRIPT DEBUG); return False if the mode is unknown."""
        sessions = self._server.sessions.by_id
        self.modes = {id_: chosen for id_, chosen in self.modes.items() if id_ in sessions}
        if mode == b"no":
            self.modes.pop(client.id, None)
            return True
        try:
            self.modes[client.id] = DebugMode(mode)
        except ValueError:
            return False
        return True

    def evaluate(self, client: Client, source: bytes, run: Callable[[], bytes]) -> bytes | None:
        """Run EVAL's script, by ``run``, in the debugger. Raises CommandError.

        Return None if a child took over the client, or if the request will be repeated.
        """
        # A child has none of the parent's threads, so it would wait forever for a module that one of them is importing.
        while self.modes[client.id] is DebugMode.FORKED and LATE_IMPORTS.has_thread:
            if client.request is not None and may_block(client):
                self._import_waits.postpone(client, client.request)
                return None
            clock.stand_still(POLL_S)
        mode = self.modes.pop(client.id)
        try:
            _ = self._scripting.engine
        except LuaMissing:
            raise CommandError(MISSING) from None
        if mode is DebugMode.FORKED:
            self._fork(client, source, run)
            return None
        log = self._server.log
        log.warning("Redis synchronous debugging eval session started")
        try:
            return self._run(client, source, run)
        finally:
            log.warning("Redis synchronous debugging eval session ended")
            self._server.sessions.close(client, after_reply=True)

    def _run(self, client: Client, source: bytes, run: Callable[[], bytes]) -> bytes:
        engine = self._scripting.engine
        timeout_ms = self._server.settings.busy_reply_threshold or _DEFAULT_TIMEOUT_MS
        console = _Console(self._server, client)
        from cluster.store.scripting.debugger import DebugSession  # noqa: PLC0415 - See startup/launch.py.

        engine.debugger = DebugSession(
            source, console, engine.call_for_debugger, timeout_ms=timeout_ms, settings=self._server.settings
        )
        try:
            return run()
        finally:
            engine.debugger.end()
            engine.debugger = None

    # A session in a child -----------------------------------------------------------------------------------------

    def _fork(self, client: Client, source: bytes, run: Callable[[], bytes]) -> None:
        def work(_reporter: ChildReporter) -> bool:
            self._run_in_child(client, source, run)

        try:
            child = fork_child(
                ChildKind.DEBUGGER, work, label="Lua debugger", title="redis-ldb", keep_descriptors=[client.fd]
            )
        except OSError as problem:
            text = f"ERR Fork() failed: can't run EVAL in debugging mode: {problem.strerror}"
            raise CommandError(text.encode()) from None
        self._children.append(child)
        if isinstance(client.sock, TlsSocket):
            client.sock.leave_to_child()
        self._server.sessions.close(client)

    def _run_in_child(self, client: Client, source: bytes, run: Callable[[], bytes]) -> NoReturn:
        log = self._server.log
        log.warning("Redis forked for debugging eval")
        LATE_IMPORTS.disable()  # A waiting script would serve the parent's bus.
        try:
            reply = self._run(client, source, run)
        except CommandError as refusal:
            reply = error(refusal.message)
        _Console(self._server, client).send(b"".join([*client.unsent, *client.out, reply]))
        log.warning("Lua debugging session child exiting")
        os._exit(0)

    def reap(self) -> None:
        """Forget the children that have ended. Called periodically."""
        if self._children:
            self._children = [child for child in self._children if child.poll() is None]

    def kill_children(self) -> None:
        """Kill all children, before the server ends."""
        for child in self._children:
            self._server.log.warning(f"Killing debugging session {child.pid}")
            child.kill(signal.SIGKILL)
        self._children.clear()
