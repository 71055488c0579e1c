"""A non-blocking socket that encrypts. The replication link and the cluster bus use it like a normal one.

TlsSocket moves bytes between the kernel and a :class:`~cluster.node.tls.stream.TlsStream`. Its owner waits for the
descriptor as if there were no TLS.

No data stays behind in a buffer: ``recv`` returns all data that has arrived completely, and the handshake takes nothing
from the kernel that follows it. So while the descriptor is not readable, there is no data. No method sends or returns
data that is not encrypted.
"""

from __future__ import annotations

import contextlib
import errno
import os
import re
import socket
import ssl
from typing import TYPE_CHECKING, Any, Final, NoReturn

from cluster.base.errors import reason_of
from cluster.node.tls.resumption import ServerContext
from cluster.node.tls.stream import RECORD_BYTES, TlsStream

if TYPE_CHECKING:
    from _typeshed import ReadableBuffer

HANDSHAKE_SECONDS: Final = 10
"""The time that another node has for its handshake. For clients ``timeout`` applies."""
SEND_BYTES: Final = 8 * RECORD_BYTES
"""The maximum amount of data that is encrypted for one system call."""
_HEADER_BYTES: Final = 5
_HANDSHAKE_READS_MAX: Final = 100
"""The maximum number of reads in one call of ``shake_hands``.

A handshake needs about ten; other sockets must get their turn.
"""
_PLACE: Final = re.compile(r"^\[[^]]*\] | \(_ssl\.c:\d+\)$")
"""The parts of an error's text that Python adds to OpenSSL's."""

_receive = socket.socket.recv
_send = socket.socket.send


class TlsError(OSError):
    """A failure of TLS: the peer's bytes or its certificate are not acceptable, or the peer refused this side's."""


def text_of(failure: BaseException) -> str:
    """Return the reason of a failure. For TLS this is OpenSSL's text."""
    return _PLACE.sub("", reason_of(failure))


def _error_of(failure: ssl.SSLError) -> TlsError:
    # The exception's own errno is a number of OpenSSL. os.strerror would take it for one of the system.
    return TlsError(errno.EPROTO, text_of(failure))


def _would_block() -> BlockingIOError:
    return BlockingIOError(errno.EAGAIN, os.strerror(errno.EAGAIN))


class TlsSocket(socket.socket):
    """A connected socket with TLS. :meth:`shake_hands` comes first, then ``recv`` and ``send`` as with a normal one.

    After ``send`` raised BlockingIOError, its next call must begin with the same data (the rule of SSL_write).
    """

    __slots__ = ("_header", "_is_ready", "_record_left", "stream")

    def __init__(self, sock: socket.socket, context: ssl.SSLContext, *, is_server: bool, server_name: str = "") -> None:
        """Take over the descriptor of ``sock``, which cannot be used afterwards."""
        super().__init__(sock.family, sock.type, sock.proto, fileno=sock.detach())
        self.setblocking(False)
        self.stream = TlsStream(context, is_server, server_name)
        """The encryption. The reactor uses it directly for its clients."""
        self._is_ready = False
        """True from the end of the handshake until the socket is closed."""
        self._header = b""
        """During the handshake: the beginning of a record's header."""
        self._record_left = 0
        """During the handshake: the number of bytes that the current record still lacks."""

    @property
    def wants_write(self) -> bool:
        """True while encrypted bytes wait until the socket is writable."""
        return self.stream.unsent is not None

    # The handshake ----------------------------------------------------------------------------------------------------

    def shake_hands(self) -> bool:
        """Continue the handshake; return whether it is finished. Raises OSError if it fails.

        Call this again when the socket is readable or, if ``wants_write``, writable.
        """
        reads = 0
        while True:
            if not self._flush():
                return False
            if self._is_ready:
                return True
            try:
                self.stream.tls.do_handshake()
            except ssl.SSLWantReadError:
                self._flush()
                if reads == _HANDSHAKE_READS_MAX:
                    return False  # OpenSSL has everything that was read, so the socket is readable if there is more.
                reads += 1
                try:
                    self._receive_part()
                except BlockingIOError:
                    return False
            except ssl.SSLError as failure:
                self.send_alert()
                raise _error_of(failure) from None
            else:
                tls = self.stream.tls
                if isinstance(tls.context, ServerContext) and tls.context.refuses_as_expired(tls):
                    raise TlsError(errno.EPROTO, "certificate verify failed: certificate has expired")
                self._is_ready = True

    def _receive_part(self) -> None:
        """Pass a part of one record to OpenSSL. Raises OSError.

        What follows the handshake is left in the kernel, so that the descriptor remains readable.
        """
        part = _receive(self, self._record_left or _HEADER_BYTES - len(self._header))
        if not part:
            raise TlsError(errno.ECONNRESET, "Connection closed during the TLS handshake")
        self.stream.incoming.write(part)
        if self._record_left:
            self._record_left -= len(part)
            return
        self._header += part
        if len(self._header) == _HEADER_BYTES:
            self._record_left = int.from_bytes(self._header[3:])
            self._header = b""

    def send_alert(self) -> None:
        """Send the alert that OpenSSL has prepared, if the kernel takes it now."""
        with contextlib.suppress(OSError):
            self._flush()

    # Data -------------------------------------------------------------------------------------------------------------

    def recv(self, size: int, flags: int = 0) -> bytes:
        """Read up to ``size`` encrypted bytes; return all data that is now complete. It can be a little longer.

        The result is empty at the end of the stream. Raises BlockingIOError if no data is complete, and OSError.
        """
        if flags:
            self._refuse()
        received = _receive(self, size)
        if not received:
            return b""
        try:
            data = self.stream.decrypt(received)
        except ssl.SSLError as failure:
            self.send_alert()
            raise _error_of(failure) from None
        if data is None:
            raise _would_block()
        if self.stream.has_ended:
            self.end_reading()
        return data

    def end_reading(self) -> None:
        """Let the owner notice the end of the stream: the descriptor becomes readable, and ``recv`` returns b""."""
        with contextlib.suppress(OSError):
            self.shutdown(socket.SHUT_RD)

    def send(self, data: ReadableBuffer, flags: int = 0) -> int:
        """Encrypt and send the beginning of ``data``; return its size.

        Raises BlockingIOError if the kernel does not take all encrypted bytes, and OSError.
        """
        if flags:
            self._refuse()
        stream = self.stream
        if not self._flush():
            raise _would_block()
        if stream.unreported:
            size, stream.unreported = stream.unreported, 0
            return size
        view = memoryview(data)[:SEND_BYTES]
        size = len(view)
        if not size:
            return 0
        try:
            encrypted = stream.encrypt(view)
        except ssl.SSLError as failure:
            raise _error_of(failure) from None
        try:
            sent = _send(self, encrypted)
        except BlockingIOError:
            sent = 0
        if sent < len(encrypted):
            stream.keep_unsent(encrypted, sent, size)
            raise _would_block()
        return size

    def _flush(self) -> bool:
        """Send encrypted bytes; return whether none is left. Raises OSError if the connection is broken."""
        stream = self.stream
        while stream.unsent is not None or stream.outgoing.pending:
            chunk = stream.unsent if stream.unsent is not None else memoryview(stream.outgoing.read())
            try:
                chunk = chunk[_send(self, chunk) :]
            except BlockingIOError:
                pass
            if chunk:
                stream.unsent = chunk
                return False
            stream.note_sent()
        return True

    def leave_to_child(self) -> None:
        """Let ``close`` tell the peer nothing, because a forked process continues the connection."""
        self._is_ready = False

    def close(self) -> None:
        """Tell the peer that the stream ends, if the kernel takes that now, and close the socket."""
        if self._is_ready:
            self._is_ready = False
            with contextlib.suppress(OSError, ValueError):  # There is no need to wait for the end of the peer's stream.
                self.stream.tls.unwrap()
            self.send_alert()
        super().close()

    # Methods of a normal socket that would bypass the encryption ------------------------------------------------------

    def _refuse(self, *_arguments: Any, **_options: Any) -> NoReturn:
        raise NotImplementedError("a TlsSocket can only recv and send, without flags")

    makefile = _refuse
    recv_into = _refuse
    recvfrom = _refuse
    recvfrom_into = _refuse
    recvmsg = _refuse
    recvmsg_into = _refuse
    sendall = _refuse
    sendfile = _refuse
    sendmsg = _refuse
    sendto = _refuse
