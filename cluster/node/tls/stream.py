"""One side of a TLS connection without its socket: encrypted bytes go in and come out.

It wraps OpenSSL's engine and its two buffers in memory. The owner of the socket moves the bytes: the reactor for its
clients, TlsSocket for the other connections. This module is compiled, because every request of a client that uses TLS
passes through it.

``decrypt`` returns all data that is complete, so that none waits in a buffer while the socket is idle. OpenSSL's own
answers (a change of keys) are part of what the next ``encrypt`` returns.

OpenSSL never shrinks its buffers. So they are filled with at most one record, or one part of a long input, at a time.
``used_memory`` leaves them out, as in Redis.
"""

from __future__ import annotations

import ssl
from typing import Final, final

RECORD_BYTES: Final = 16 * 1024
"""The maximum amount of data in one TLS record."""
ANSWERS_BYTES_MAX: Final = 16 * 1024
"""The maximum number of unsent answers of OpenSSL to the peer.

Only an attacker asks for so many changes without any request.
"""
_INPUT_BYTES: Final = 2 * RECORD_BYTES
"""The maximum amount of input that OpenSSL gets at once."""


@final
class TlsStream:
    """The TLS state of one connection."""

    def __init__(self, context: ssl.SSLContext, is_server: bool, server_name: str = "") -> None:
        self.incoming = ssl.MemoryBIO()
        self.outgoing = ssl.MemoryBIO()
        self.tls: ssl.SSLObject = context.wrap_bio(
            self.incoming, self.outgoing, server_side=is_server, server_hostname=server_name.encode() or None
        )
        self.has_ended = False
        """True after the peer has ended its stream, although ``decrypt`` has returned data before that end."""
        self.unsent: memoryview | None = None
        """Encrypted bytes that the kernel did not take; None if it took all."""
        self.unreported = 0
        """The size of the data in ``unsent``. It counts as sent once the kernel has taken all."""

    def decrypt(self, received: bytes) -> bytes | None:
        """Return all data that is complete with ``received``; empty at the end of the stream, None if there is none.

        Raises ssl.SSLError for bytes that are no valid TLS.
        """
        if self.outgoing.pending > ANSWERS_BYTES_MAX:
            raise ssl.SSLError(ssl.SSL_ERROR_SSL, "too many unsent answers")
        limit = len(received)  # The data in these bytes is shorter, unless parts of a record had arrived before.
        if limit > _INPUT_BYTES:
            return self._decrypt_long(received)
        self.incoming.write(received)
        try:
            data = self.tls.read(limit)
        except ssl.SSLWantReadError:
            return None
        if len(data) == limit or self.incoming.pending:
            return self._decrypt_rest(data)
        return data

    def _decrypt_long(self, received: bytes) -> bytes | None:
        chunks: list[bytes] = []
        for start in range(0, len(received), _INPUT_BYTES):
            try:
                data = self.decrypt(received[start : start + _INPUT_BYTES])
            except ssl.SSLError:
                if not any(chunks):
                    raise
                self.has_ended = True  # The data before the invalid record is valid.
                break
            if data is not None:
                chunks.append(data)
                self.has_ended = self.has_ended or not data
            if self.has_ended:
                break
        return b"".join(chunks) if chunks else None

    def _decrypt_rest(self, data: bytes) -> bytes:
        """Decrypt the other records that have arrived; return all data."""
        chunks = [data]
        try:
            while data:
                data = self.tls.read(RECORD_BYTES)
                chunks.append(data)
        except ssl.SSLWantReadError:
            return b"".join(chunks)
        except ssl.SSLError:
            pass  # The data before the invalid record is valid.
        self.has_ended = True
        return b"".join(chunks)

    def encrypt(self, data: bytes | memoryview) -> bytes:
        """Return the encrypted bytes to send for ``data``. Raises ssl.SSLError."""
        size = len(data)
        if size > RECORD_BYTES:
            view = memoryview(data)
            return b"".join([self.encrypt(view[at : at + RECORD_BYTES]) for at in range(0, size, RECORD_BYTES)])
        done = self.tls.write(data) if size else 0
        while done < size:  # The peer may have asked for shorter records.
            done += self.tls.write(memoryview(data)[done:])
        return self.outgoing.read()

    def keep_unsent(self, encrypted: bytes, sent: int, size: int) -> None:
        """Keep the bytes that the kernel did not take. ``size`` is that of the data in ``encrypted``."""
        self.unsent = memoryview(encrypted)[sent:]
        self.unreported = size

    def note_sent(self) -> None:
        """Free the encrypted bytes, because the kernel has taken all."""
        self.unsent = None
