"""The calls for sockets of a simulated process. It has IPv4 without TLS."""

from __future__ import annotations

import errno
import socket
from socket import socket as Socket
from typing import TYPE_CHECKING, Any, Final, cast

from cluster.base import system
from cluster.base.machine import MACHINE
from cluster.base.machine.network import Network
from cluster.simulation.system.descriptors import READ, WRITE, Epoll, os_error
from cluster.simulation.system.network import LOCAL_PORTS, LOOPBACK, Endpoint
from cluster.simulation.system.threads import NEVER_MS

if TYPE_CHECKING:
    from cluster.simulation.system.process import SimulatedProcess

STUCK_MS: Final = 600
"""The time after which TCP has repeated a packet twice."""


class SimulatedSocket:
    """A socket with those methods of ``socket.socket`` that node and CLI use."""

    family = socket.AF_INET

    def __init__(self, process: SimulatedProcess, end: Endpoint) -> None:
        self._owner = process
        self._end = end
        self._fd = process.add(end)
        self._timeout_ms = NEVER_MS

    @property
    def _process(self) -> SimulatedProcess:
        """The caller, which may be a child of the owner. Raises OSError if the socket is closed."""
        self._owner.get(self._fd)
        return cast("SimulatedProcess", MACHINE.process)

    @property
    def end(self) -> Endpoint:
        self._owner.get(self._fd)
        return self._end

    def fileno(self) -> int:
        return self._fd

    def setblocking(self, is_blocking: bool) -> None:
        self.settimeout(None if is_blocking else 0)

    def settimeout(self, seconds: float | None) -> None:
        self.end.is_blocking, self._timeout_ms = seconds != 0, NEVER_MS if seconds is None else round(seconds * 1000)

    def gettimeout(self) -> float | None:
        return None if self._timeout_ms == NEVER_MS else self._timeout_ms / 1000

    def setsockopt(self, level: int, option: int, value: Any) -> None:
        if (level, option) == (socket.SOL_SOCKET, socket.SO_LINGER):
            self.end.resets_at_close = any(value)
        if (level, option) == (socket.IPPROTO_TCP, getattr(socket, system.KEEPALIVE_IDLE, None)):
            self.end.keepalive_ms = 2000 * value  # A node's probes take about as long as the idle time before them.

    def getsockopt(self, level: int, option: int) -> int:
        assert (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR)
        return self.end.take_error()

    def getsockname(self) -> tuple[str, int]:
        return self.end.address

    def getpeername(self) -> tuple[str, int]:
        if self.end.peer is None or self.end.is_broken:
            raise os_error(errno.ENOTCONN)
        return self.end.peer_address

    def bind(self, address: tuple[str, int]) -> None:
        if address[1] in self._owner.host.listeners:
            raise os_error(errno.EADDRINUSE)
        self.end.address = address

    def listen(self, _backlog: int) -> None:
        if self.end.backlog is None:
            self.bind(self.end.address)
            self.end.backlog, self._owner.host.listeners[self.end.address[1]] = [], self.end

    def accept(self) -> tuple[SimulatedSocket, tuple[str, int]]:
        if not self.end.backlog:
            raise os_error(errno.EINVAL if self.end.backlog is None else errno.EAGAIN)
        end = self.end.backlog.pop(0)
        assert end.peer is not None
        return SimulatedSocket(self._owner, end), end.peer_address

    def connect_ex(self, address: tuple[str, int]) -> int:
        self._owner.host.network.connect(self.end, *address)
        return errno.EINPROGRESS

    def connect(self, address: tuple[str, int]) -> None:
        self.connect_ex(address)
        if code := self._process.when_ready(self.end, WRITE, self.end.take_error, self._timeout_ms):
            raise os_error(code)

    def recv(self, size: int) -> bytes:
        return self._process.read(self._end, size, self._timeout_ms)

    def send(self, data: bytes | memoryview) -> int:
        return self._process.write(self._end, bytes(data), self._timeout_ms)

    def sendall(self, data: bytes | memoryview) -> None:
        while data:
            data = data[self.send(data) :]

    def shutdown(self, how: int) -> None:
        end = self.end
        end.stop_listening()
        end.has_input_ended |= how != socket.SHUT_WR
        if how != socket.SHUT_RD:
            end.end_output()
        end.notify()

    def close(self) -> None:
        if self._fd >= 0 and self._owner.is_alive:
            self._owner.close(self._fd)
        self._fd = -1

    def __enter__(self) -> SimulatedSocket:
        return self

    def __exit__(self, *_failure: object) -> None:
        self.close()


class SimulatedNetwork(Network):
    tells_confirmations = True

    def __init__(self, process: SimulatedProcess) -> None:
        self._process = process
        self.receive, self.send = process.files.read, process.files.write  # type: ignore[assignment]

    def send_reply(self, fd: int, replies: list[bytes]) -> int:
        return self._process.files.write(fd, replies.pop())

    def ready_sockets(self, epoll: system.Epoll, timeout_s: float, limit: int) -> list[tuple[int, int]]:
        return epoll.poll(timeout_s, limit)

    def _socket_for(self, end: Endpoint) -> Socket:
        self._process.check_alive()
        return cast(Socket, SimulatedSocket(self._process, end))

    def socket(self, family: int) -> Socket:
        if family != socket.AF_INET:
            raise os_error(errno.EAFNOSUPPORT)
        return self._socket_for(Endpoint(self._process.host))

    def connect(self, host: str, port: int, timeout_s: float) -> Socket:
        sock = self.socket(socket.AF_INET)
        sock.settimeout(timeout_s)
        try:
            sock.connect(self.getaddrinfo(host, port)[0][4])
        except OSError:
            sock.close()
            raise
        return sock

    def shut_down(self, sock: Socket) -> None:
        sock.shutdown(socket.SHUT_RDWR)

    def socketpair(self) -> tuple[Socket, Socket]:
        one, other = Endpoint(self._process.host), Endpoint(self._process.host)
        one.peer, other.peer = other, one
        return self._socket_for(one), self._socket_for(other)

    def dup(self, sock: Socket) -> Socket:
        return self._socket_for(_end_of(sock))

    def getaddrinfo(self, host: bytes | str, port: int | None, family: int = 0, flags: int = 0) -> list[Any]:
        ip = host if isinstance(host, str) else host.decode()
        network = self._process.host.network
        if ip[:1].isalpha():
            self._process.sleep(network.lookup_ms / 1000)
            ip = self._process.host.names.get(ip) or network.names.get(ip, "")
        if ip != LOOPBACK and ip not in network.hosts:
            raise socket.gaierror(socket.EAI_NONAME, "Name or service not known")
        return [(socket.AF_INET, socket.SOCK_STREAM, socket.IPPROTO_TCP, "", (ip, port or 0))]

    def host_name(self) -> str:
        return self._process.host.name

    def local_port_count(self) -> int:
        return len(LOCAL_PORTS)

    def new_epoll(self) -> Epoll:
        return Epoll(self._process)

    def wait_for_room(self, sock: Socket, timeout_ms: int) -> bool:
        return self._process.wait_for(_end_of(sock), WRITE, timeout_ms)

    def peek(self, sock: Socket, size: int = 1) -> bytes:
        if not _end_of(sock).events() & READ:
            raise os_error(errno.EAGAIN)
        return bytes(_end_of(sock).received[:size])

    def is_in_close_wait(self, sock: Socket) -> bool:
        end = _end_of(sock)
        return end.has_fin and not (end.is_broken or end.has_output_ended)

    def has_hung_up(self, sock: Socket) -> bool:
        return _end_of(sock).has_input_ended or _end_of(sock).is_broken

    def has_unsent_bytes(self, sock: Socket) -> bool:
        return _end_of(sock).queued_bytes > 0

    def has_unconfirmed_bytes(self, sock: Socket) -> bool:
        end = _end_of(sock)
        assert end.peer is not None
        is_answered = end.peer.host.is_powered and end.host.network.passes(end.peer.host, end.host)
        return end.queued_bytes > 0 or not is_answered

    def is_retransmitting(self, sock: Socket) -> bool:
        since_ms = _end_of(sock).stuck_since_ms
        return since_ms is not None and self._process.host.scheduler.now_ms - since_ms >= STUCK_MS


def _end_of(sock: Socket) -> Endpoint:
    return cast(SimulatedSocket, sock).end
