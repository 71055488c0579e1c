"""Sockets, name resolution and pollers. Calls that fail raise OSError."""

from __future__ import annotations

import os
import select
import socket
from socket import socket as Socket
from typing import Any

from cluster.base import system
from cluster.base.native import kernel


class Network:
    """The network of this process."""

    tells_confirmations = system.IS_LINUX
    """True if :meth:`has_unconfirmed_bytes` and :meth:`is_in_close_wait` work."""

    # The reactor calls these for every request, so no Python stands between it and the kernel.
    receive = staticmethod(kernel.receive)
    send_reply = staticmethod(kernel.send_reply)
    send = staticmethod(os.write)
    ready_sockets = staticmethod(kernel.ready_sockets)

    def socket(self, family: int) -> Socket:
        """Create a stream socket."""
        return socket.socket(family, socket.SOCK_STREAM)

    def connect(self, host: str, port: int, timeout_s: float) -> Socket:
        """Return a blocking socket that is connected, and has this timeout."""
        return socket.create_connection((host, port), timeout_s)

    def shut_down(self, sock: Socket) -> None:
        """End a connection in both directions, below its TLS."""
        socket.socket.shutdown(sock, socket.SHUT_RDWR)

    def socketpair(self) -> tuple[Socket, Socket]:
        return socket.socketpair()

    def dup(self, sock: Socket) -> Socket:
        """Return a second socket for the same connection, below its TLS."""
        return socket.socket(fileno=os.dup(sock.fileno()))

    def getaddrinfo(self, host: bytes | str, port: int | None, family: int = 0, flags: int = 0) -> list[Any]:
        """Look up the addresses for a stream socket. This blocks, unless ``host`` is a numeric address."""
        return list(socket.getaddrinfo(host, port, family, socket.SOCK_STREAM, flags=flags))

    def host_name(self) -> str:
        return socket.gethostname()

    def local_port_count(self) -> int:
        return system.local_port_count()

    def new_epoll(self) -> system.Epoll | None:
        return system.new_epoll()

    def wait_for_room(self, sock: Socket, timeout_ms: int) -> bool:
        """Block until a socket is writable or broken. Return False after the timeout."""
        poll = select.poll()
        poll.register(sock, select.POLLOUT)
        return bool(poll.poll(timeout_ms))

    def peek(self, sock: Socket, size: int = 1) -> bytes:
        """Return the next bytes that have arrived, below TLS, and leave them there."""
        return socket.socket.recv(sock, size, socket.MSG_PEEK)

    def is_in_close_wait(self, sock: Socket) -> bool:
        return system.is_in_close_wait(sock)

    def has_hung_up(self, sock: Socket) -> bool:
        return system.has_hung_up(sock)

    def has_unsent_bytes(self, sock: Socket) -> bool:
        return system.has_unsent_bytes(sock)

    def has_unconfirmed_bytes(self, sock: Socket) -> bool:
        return system.has_unconfirmed_bytes(sock)

    def is_retransmitting(self, sock: Socket) -> bool:
        return system.is_retransmitting(sock)
