"""The connections over which MIGRATE sends keys to other servers, cached because many MIGRATEs follow one another.

In a transaction or script, MIGRATE is synchronous, as in Redis: its socket is blocking, and each step (connecting,
sending 64 kB, reading) takes at most the command's timeout. Otherwise it is an :class:`Exchange`; the server works on.

Source: migrateGetSocket and its siblings in cluster.c, syncio.c of Redis 7.0. Units: milliseconds, monotonic.
"""

from __future__ import annotations

import errno
import os
import socket
import ssl
from collections import deque
from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import MIGRATE_CONNECTING, MIGRATE_READING, MIGRATE_WRITING
from cluster.base.machine import MACHINE
from cluster.base.unexpected_exceptions import attempt
from cluster.gossip.transport.sockets import begin_connection
from cluster.node.threads import start_in_thread
from cluster.node.tls.server_names import server_name_of

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.node.timers import Timer
    from cluster.store.sessions.session import ExchangeListener

CACHED_MAX: Final = 64
IDLE_MS_MAX: Final = 10_000
CHUNK_BYTES: Final = 64 * 1024

_Outcome = tuple[list[bytes], bytes | None]
"""The answers that a thread has read, and the error that ended its work."""


class MigrateConnection:
    """A blocking connection to a target server."""

    def __init__(self, sock: socket.socket, now_ms: int) -> None:
        self.sock = sock
        self._received = b""
        self.selected_database: int | None = None
        """The database that was last selected on this connection; None if unknown."""
        self.last_used_ms = now_ms

    def send(self, data: bytes, timeout_ms: int) -> None:
        """Send all of ``data``; each 64 kB may take ``timeout_ms``. Raises OSError."""
        self.sock.settimeout(timeout_ms / 1000)
        view = memoryview(data)
        for start in range(0, len(view), CHUNK_BYTES):
            self.sock.sendall(view[start : start + CHUNK_BYTES])

    def read_line(self, timeout_ms: int) -> bytes:
        """Return the next line without its line end. Each reply to MIGRATE is one line. Raises OSError."""
        self.sock.settimeout(timeout_ms / 1000)
        while b"\n" not in self._received:
            chunk = self.sock.recv(CHUNK_BYTES)
            if not chunk:
                raise ConnectionResetError(errno.ECONNRESET, "closed by the target")
            self._received += chunk
        line, _, self._received = self._received.partition(b"\n")
        return line.removesuffix(b"\r")

    @property
    def is_encrypted(self) -> bool:
        return isinstance(self.sock, ssl.SSLSocket)

    def close(self) -> None:
        self.sock.close()


class MigrateConnections:
    """The cached connections of one server, by target."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._by_target: dict[tuple[bytes, bytes], MigrateConnection] = {}

    def __len__(self) -> int:
        return len(self._by_target)

    def get(self, host: bytes, port: bytes, timeout_ms: int, now_ms: int) -> MigrateConnection:
        """Return the cached connection to ``host:port``, or a new one. Raises OSError if connecting fails."""
        connection = self._by_target.get((host, port))
        if connection is not None:
            connection.last_used_ms = now_ms
            return connection
        if len(self._by_target) >= CACHED_MAX:
            self.close(*self._server.rng.choice(list(self._by_target)))
        sock = _open(self._server, host, port, timeout_ms)
        connection = self._by_target[host, port] = MigrateConnection(sock, now_ms)
        return connection

    def exchange(self, host: bytes, port: bytes, timeout_ms: int, listener: ExchangeListener) -> Exchange:
        """Return a new exchange with a target, which is not open yet."""
        return Exchange(self._server, (host, port), timeout_ms, listener)

    def take(self, host: bytes, port: bytes) -> MigrateConnection | None:
        """Return the cached connection to a target and forget it, so that no other MIGRATE uses it."""
        return self._by_target.pop((host, port), None)

    def put_back(self, host: bytes, port: bytes, connection: MigrateConnection) -> None:
        """Cache a connection again, unless there is another one to this target by now."""
        if (host, port) in self._by_target or len(self._by_target) >= CACHED_MAX:
            connection.close()
            return
        connection.last_used_ms = clock.monotonic_ms()
        self._by_target[host, port] = connection

    def close(self, host: bytes, port: bytes) -> None:
        """Close the connection to a target, because it broke or its state is unknown."""
        connection = self._by_target.pop((host, port), None)
        if connection is not None:
            connection.close()

    def close_idle(self, now_ms: int) -> None:
        """Close connections that were not used for IDLE_MS_MAX. Call this about once a second."""
        for target, connection in list(self._by_target.items()):
            if now_ms - connection.last_used_ms > IDLE_MS_MAX:
                self.close(*target)


class Exchange:
    """Requests to one target and their answers, while the server keeps serving clients.

    The reactor reads the answers. A thread connects, sends what the kernel does not take at once, and does all work of
    a connection with TLS. After ``close`` or a failure the listener is not called again.
    """

    def __init__(
        self, server: Server, target: tuple[bytes, bytes], timeout_ms: int, listener: ExchangeListener
    ) -> None:
        self._server = server
        self._target = target
        self._timeout_ms = timeout_ms
        self._listener = listener
        self._connection: MigrateConnection | None = None
        self._queue: deque[tuple[bytes, int]] = deque()
        """Requests that are not sent yet, with the number of their answers."""
        self._has_thread = False
        """True while a thread uses the connection."""
        self._received = b""
        self._is_unresponsive = False
        """True if no answer has arrived since the timer was set."""
        self._may_repeat = True
        """True until the target has answered, or a second connection was tried. As in Redis, there is a second one,
        because the target may have closed the cached one before."""
        self._timer: Timer | None = None

    def open(self) -> None:
        """Take the cached connection, or connect."""
        connection = self._server.migrate_connections.take(*self._target)
        if connection is not None:
            self._begin(connection)
        else:
            self._connect()

    def _connect(self) -> None:
        host, port = self._target

        def connect() -> MigrateConnection | None:
            try:
                return MigrateConnection(_open(self._server, host, port, self._timeout_ms), clock.monotonic_ms())
            except OSError:
                return None

        start_in_thread(self._server, connect, self._connected)

    def _connected(self, connection: MigrateConnection | None) -> None:
        if connection is None:
            self._listener.failed(MIGRATE_CONNECTING)
        else:
            self._begin(connection)

    def _begin(self, connection: MigrateConnection) -> None:
        self._connection = connection
        if not connection.is_encrypted:
            connection.sock.setblocking(False)
            self._server.reactor.watch(connection.sock.fileno(), self._read_answers)
        self._start_timeout()
        self._listener.connected(connection.selected_database)

    def send(self, data: bytes, answers: int) -> None:
        """Send requests, to which the target will answer with this number of lines."""
        if self._connection is not None:
            self._queue.append((data, answers))
            if not self._has_thread:
                self._send_queued()

    def _send_queued(self) -> None:
        while self._queue and (connection := self._connection) is not None:
            data, answers = self._queue.popleft()
            if connection.is_encrypted:
                self._use_thread(connection, partial(_exchange, connection, data, answers, self._timeout_ms))
                return
            try:
                sent = connection.sock.send(data)
            except BlockingIOError:
                sent = 0
            except OSError:
                self._fail(MIGRATE_WRITING)
                return
            if sent < len(data):
                rest = memoryview(data)[sent:]
                self._use_thread(connection, partial(_send_rest, connection.sock, rest, self._timeout_ms))
                return

    def _use_thread(self, connection: MigrateConnection, work: Callable[[], _Outcome]) -> None:
        self._has_thread = True
        start_in_thread(self._server, work, partial(self._thread_done, connection))

    def _thread_done(self, connection: MigrateConnection, outcome: _Outcome | None) -> None:
        if self._connection is not connection:
            return  # The exchange has ended meanwhile.
        self._has_thread = False
        answers, failure = outcome or ([], MIGRATE_WRITING)
        if answers:
            self._take(answers)
        if failure is not None:
            self._fail(failure)
        else:
            self._send_queued()

    def _read_answers(self) -> None:
        try:
            self._read()
        except Exception:  # A bug. The client and the slots that wait for this exchange must not wait for ever.
            self._server.report_exception()
            self._may_repeat = False
            attempt(self._server.report_exception, self._fail, MIGRATE_READING)

    def _read(self) -> None:
        assert self._connection is not None
        try:
            chunk = self._connection.sock.recv(CHUNK_BYTES)
        except BlockingIOError:
            return
        except OSError:
            chunk = b""
        if not chunk:
            self._fail(MIGRATE_READING)
            return
        lines = (self._received + chunk).split(b"\r\n")
        self._received = lines.pop()
        if lines:
            self._take(lines)

    def _take(self, answers: list[bytes]) -> None:
        self._is_unresponsive = self._may_repeat = False
        self._listener.answered(answers)

    def _start_timeout(self) -> None:
        """Fail after the timeout without an answer. A thread watches its own steps."""
        self._is_unresponsive = True
        self._timer = self._server.timers.call_at(clock.monotonic_ms() + self._timeout_ms, self._check_timeout)

    def _check_timeout(self) -> None:
        if self._is_unresponsive and not self._has_thread:
            self._may_repeat = False
            self._fail(MIGRATE_READING)
        else:
            self._start_timeout()

    def _fail(self, reason: bytes) -> None:
        """Close the connection. Begin again with a new one if the target surely processed nothing."""
        self.close(selected_database=None)
        if self._may_repeat:
            self._may_repeat = False
            self._connect()
        else:
            self._listener.failed(reason)

    def close(self, selected_database: int | None) -> None:
        """End the exchange. The connection is kept for the next one if its selected database is known."""
        connection, self._connection = self._connection, None
        if connection is None:
            return
        self._queue.clear()
        self._received = b""
        self._has_thread = False
        if self._timer is not None:
            self._timer.cancel()
        if not connection.is_encrypted:
            self._server.reactor.unwatch(connection.sock.fileno())
        if selected_database is None:
            connection.close()
        else:
            connection.selected_database = selected_database
            self._server.migrate_connections.put_back(*self._target, connection)


def _send_rest(sock: socket.socket, data: memoryview, timeout_ms: int) -> _Outcome:
    """Send data to a socket that does not block, and wait until it takes all. Each part may take the timeout."""
    try:
        while data:
            if not MACHINE.network.wait_for_room(sock, timeout_ms):
                return [], MIGRATE_WRITING
            data = data[sock.send(data[:CHUNK_BYTES]) :]
    except (OSError, ValueError):  # ValueError: the exchange has closed the socket.
        return [], MIGRATE_WRITING
    return [], None


def _exchange(connection: MigrateConnection, data: bytes, answers: int, timeout_ms: int) -> _Outcome:
    """Send requests and wait for their answers."""
    lines: list[bytes] = []
    try:
        connection.send(data, timeout_ms)
    except OSError:
        return lines, MIGRATE_WRITING
    try:
        for _ in range(answers):
            lines.append(connection.read_line(timeout_ms))
    except OSError:
        return lines, MIGRATE_READING
    return lines, None


def _open(server: Server, host: bytes, port: bytes, timeout_ms: int) -> socket.socket:
    """Connect to a target, and perform the TLS handshake if ``tls-cluster`` is on. Raises OSError."""
    sock = _connect(host, port, timeout_ms)
    tls = server.tls
    if tls is None or not server.settings.tls_cluster:
        return sock
    try:
        sock.settimeout(timeout_ms / 1000)
        name = server_name_of(server, host.decode("latin-1"), sock.getpeername()[1])
        return tls.client.wrap_socket(sock, server_hostname=name.encode() or None)
    except ssl.SSLError as failure:
        raise OSError(errno.EPROTO, os.strerror(errno.EPROTO)) from failure
    finally:
        sock.close()  # Does nothing if the new socket has taken over the descriptor.


def _connect(host: bytes, port: bytes, timeout_ms: int) -> socket.socket:
    """Connect to ``host:port``. Raises OSError if there is no such address, or no answer in time.

    If an address refuses the connection, the next address of the name is tried. A refusal by the last address is not
    detected here: as in Redis, the first write then fails, and the client gets the text of that error.
    """
    # An invalid port becomes 0, and connecting to port 0 fails.
    number = int(port) if port.isdigit() and len(port) <= 5 else 0
    infos = MACHINE.network.getaddrinfo(host.partition(b"\0")[0], number)
    code = errno.EADDRNOTAVAIL
    for others, (family, _kind, _protocol, _name, address) in zip(range(len(infos))[::-1], infos, strict=True):
        try:
            sock, _is_connected = begin_connection(family, address)
        except OSError as failure:
            code = failure.errno or code
            continue
        if not MACHINE.network.wait_for_room(sock, timeout_ms):
            code = errno.ETIMEDOUT
        elif not others or not (code := sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)):
            return sock
        sock.close()
    raise OSError(code, os.strerror(code))
