"""The sockets of an application: TCP over IPv4 on the simulated network."""

from __future__ import annotations

import errno
import socket
import struct
from collections.abc import Callable, Iterable
from typing import Any, Final

from cluster.simulation.application.logins import as_default_user, server_of
from cluster.simulation.application.lookup import resolve, target_of
from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.process import ApplicationProcess
from cluster.simulation.application.scheduling import ApplicationThread, caller
from cluster.simulation.application.services import RealDescriptor, Relay
from cluster.simulation.system.descriptors import BROKEN, READ, WRITE, Descriptor, os_error
from cluster.simulation.system.keepalive import Keepalive
from cluster.simulation.system.network import Control, Endpoint

FIRST_FD: Final = 1 << 24
"""No real descriptor has such a number, so a call that gets one cannot reach a real file."""
_NEW: Final = socket.socket.__new__


def descriptor_of(thread: ApplicationThread, fd: int) -> Descriptor | None:
    """Return the object behind a number, or None if that is closed. Refuses a real descriptor, except a service's."""
    if fd < FIRST_FD:
        if thread.run.services.has_socket(fd):
            return RealDescriptor(fd, thread.run.scheduler)
        thread.refuse(f"waits for the real descriptor {fd}")
    return thread.process.descriptors.get(fd - FIRST_FD)


class Socket(socket.socket):
    """A simulated socket. The real socket below it is never opened, so any other method fails with EBADF."""

    def __init__(self, *_args: object, **_options: object) -> None:
        """Do nothing: Python calls this after the replaced ``__new__``."""

    @staticmethod
    def of(process: ApplicationProcess, end: Endpoint, family: int = socket.AF_INET) -> Socket:
        process.check_alive()
        sock = _NEW(Socket)
        sock._open(process, end, family)
        return sock

    def _open(self, process: ApplicationProcess, end: Endpoint, family: int) -> None:
        self._owner, self._end, self._family = process, end, socket.AddressFamily(family)
        self._fd = process.add(end)
        self._timeout = socket.getdefaulttimeout()
        self._options: dict[tuple[int, int], Any] = {}
        self.relay: Relay | None = None
        """The link to a real service, if the socket is connected to one."""
        self._io_refs, self._closed = 0, False  # For makefile() and close().

    def __repr__(self) -> str:
        return f"<simulated socket of {self._owner.host}, {self._end.address}>"

    def __del__(self) -> None:
        self._real_close()

    def _user(self) -> ApplicationThread:
        """Return the calling thread, if it may use this socket."""
        thread = caller()
        if thread is not None:
            thread.handle_signals()
        if self._fd < 0:
            raise os_error(errno.EBADF)
        if thread is None or not self._owner.is_alive:
            raise os_error(errno.ECONNRESET)
        if thread.process is not self._owner:
            thread.refuse(f"uses a connection of {self._owner.host} through an object that both share")
        return thread

    def _await(self, mask: int, flags: int = 0) -> None:
        end, seconds = self._end, 0 if flags & socket.MSG_DONTWAIT else self._timeout
        if self.relay is not None and mask == READ and seconds != 0:
            self.relay.await_data()
        if not self._user().wait(lambda: end.events() & (mask | BROKEN) or self._fd < 0, seconds, (end,)):
            raise os_error(errno.EAGAIN) if seconds == 0 else TimeoutError("timed out")
        if self._fd < 0:
            raise os_error(errno.EBADF)

    # -- properties ---------------------------------------------------------------------------------------

    @property
    def family(self) -> socket.AddressFamily:
        return self._family

    @property
    def type(self) -> socket.SocketKind:
        return socket.SOCK_STREAM

    @property
    def proto(self) -> int:
        return socket.IPPROTO_TCP

    @property
    def timeout(self) -> float | None:
        return self._timeout

    @property
    def leads_to_server(self) -> bool:
        """True if the peer is a simulated server."""
        return server_of(self._end) is not None

    def fileno(self) -> int:
        return -1 if self._fd < 0 else FIRST_FD + self._fd

    def gettimeout(self) -> float | None:
        return self._timeout

    def settimeout(self, seconds: float | None, /) -> None:
        if seconds is not None and seconds < 0:
            raise ValueError("Timeout value out of range")
        self._timeout = None if seconds is None else float(seconds)

    def getblocking(self) -> bool:
        return self._timeout != 0

    def setblocking(self, is_blocking: bool, /) -> None:
        self.settimeout(None if is_blocking else 0)

    def set_inheritable(self, _is_inheritable: bool) -> None:
        pass

    def setsockopt(self, level: int, option: int, value: Any, _size: int = 0, /) -> None:
        is_packed_int = isinstance(value, bytes) and len(value) == struct.calcsize("i")
        self._options[level, option] = struct.unpack("i", value)[0] if is_packed_int else value

    def getsockopt(self, level: int, option: int, _size: int = 0, /) -> Any:
        if (level, option) == (socket.SOL_SOCKET, socket.SO_ERROR):
            return self._end.take_error()
        is_type = (level, option) == (socket.SOL_SOCKET, socket.SO_TYPE)
        return socket.SOCK_STREAM if is_type else self._options.get((level, option), 0)

    def getsockname(self) -> tuple[str, int]:
        return self._end.address

    def getpeername(self) -> tuple[str, int]:
        if self._end.peer is None or self._end.is_broken:
            raise os_error(errno.ENOTCONN)
        return self._end.peer_address

    # -- connections --------------------------------------------------------------------------------------

    def _user_of(self, address: Any) -> ApplicationThread:
        thread = self._user()
        if self._family == socket.AF_UNIX:
            thread.refuse(f"uses the Unix socket {address!r}")
        return thread

    def connect(self, address: Any, /) -> None:
        thread, end = self._user(), self._end
        if end.is_connecting or end.peer is not None:
            raise os_error(errno.EALREADY if end.is_connecting else errno.EISCONN)
        if self._family == socket.AF_UNIX and thread.run.services.has_path(str(address)):
            self.relay = Relay(thread.run.services, end, address)
        elif (target := target_of(self._user_of(address), *address)) is None:
            self.relay = Relay(thread.run.services, end, address[1])
        else:
            thread.host.network.connect(end, *target)
            Keepalive(end, self._options)
        if self._timeout == 0:
            raise os_error(errno.EINPROGRESS)
        self._await(WRITE)
        if code := end.take_error():
            raise os_error(code)

    def connect_ex(self, address: Any, /) -> int:
        try:
            self.connect(address)
        except OSError as error:
            return error.errno or errno.EAGAIN
        return 0

    def bind(self, address: Any, /) -> None:
        thread = self._user_of(address)
        if address[1] in thread.host.listeners:
            raise os_error(errno.EADDRINUSE)
        self._end.address = resolve(thread, *address), address[1] or next(thread.host.ports)

    def listen(self, _backlog: int = 0, /) -> None:
        if self._end.backlog is None:
            self.bind(self._end.address)
            self._end.backlog, self._owner.host.listeners[self._end.address[1]] = [], self._end

    def accept(self) -> tuple[Socket, tuple[str, int]]:
        self._await(READ)
        if not self._end.backlog:
            raise os_error(errno.EINVAL)
        end = self._end.backlog.pop(0)
        sock = Socket.of(self._owner, end)
        sock._options |= self._options
        Keepalive(end, sock._options)
        return sock, end.peer_address

    def dup(self) -> Socket:
        return Socket.of(self._user().process, self._end, self._family)

    def shutdown(self, how: int, /) -> None:
        end = self._end
        if self._fd < 0 or not self._owner.is_alive or end.is_broken or (end.peer is None and end.backlog is None):
            raise os_error(errno.ENOTCONN)
        end.stop_listening()
        end.has_input_ended |= how != socket.SHUT_WR
        if how != socket.SHUT_RD:
            end.end_output()
        end.notify()

    def _real_close(self) -> None:
        fd, self._fd = self._fd, -1
        if fd >= 0 and self._owner.is_alive:
            if self._options.get((socket.SOL_SOCKET, socket.SO_LINGER)) == struct.pack("ii", 1, 0):
                self._end.end_output(Control.RESET)
            self._owner.close(fd)
            self._end.notify()

    # -- data ---------------------------------------------------------------------------------------------

    def recv(self, size: int, flags: int = 0, /) -> bytes:
        self._await(READ, flags)
        end = self._end
        if end.peer is None:
            raise os_error(end.take_error() or errno.ENOTCONN)
        if flags & socket.MSG_PEEK and end.received:
            return bytes(end.received[:size])
        data = end.read(size)
        while flags & socket.MSG_WAITALL and 0 < len(data) < size and (more := self.recv(size - len(data))):
            data += more
        return data

    def recv_into(self, buffer: Any, nbytes: int = 0, flags: int = 0) -> int:
        with memoryview(buffer) as whole, whole.cast("B") as view:
            data = self.recv(nbytes or len(view), flags)
            view[: len(data)] = data
        return len(data)

    def send(self, data: Any, flags: int = 0, /) -> int:
        self._await(WRITE, flags)
        self._owner.before_effect()
        given = bytes(memoryview(data))
        sent = as_default_user(self._end, given)
        return self._end.write(sent) + len(given) - len(sent)

    def sendall(self, data: Any, flags: int = 0, /) -> None:
        rest = bytes(memoryview(data))
        while rest:
            rest = rest[self.send(rest, flags) :]

    def sendfile(self, file: Any, offset: int = 0, count: int | None = None) -> int:
        file.seek(offset)
        self.sendall(data := file.read(count))
        return len(data)

    def sendmsg(self, buffers: Iterable[Any], _control: Any = (), flags: int = 0, _address: Any = None, /) -> int:
        return self.send(b"".join(buffers), flags)


def _new(
    thread: ApplicationThread,
    real: Callable[..., socket.socket],
    kind: type,
    family: int = -1,
    type: int = -1,
    proto: int = -1,
    fileno: int | None = None,
) -> socket.socket:
    if kind is not socket.socket or fileno is not None:
        return real(kind)  # guards.py refuses to open it.
    if type != -1 and type & 0xF != socket.SOCK_STREAM:  # The higher bits are flags.
        thread.refuse("opens a socket for UDP" if type & 0xF == socket.SOCK_DGRAM else "opens a raw socket")
    if family not in (-1, socket.AF_INET, socket.AF_UNIX):
        raise os_error(errno.EAFNOSUPPORT)
    return Socket.of(thread.process, Endpoint(thread.host), socket.AF_INET if family == -1 else family)


def _pair(thread: ApplicationThread, *_args: object, **_options: object) -> tuple[Socket, Socket]:
    one, other = Endpoint(thread.host), Endpoint(thread.host)
    one.peer, other.peer = other, one
    return Socket.of(thread.process, one, socket.AF_UNIX), Socket.of(thread.process, other, socket.AF_UNIX)


PATCHES: Final[Patches] = {"socket:socket.__new__": around(_new), "socket:socketpair": instead(_pair)}
