"""Message authentication for bus links that use a cluster token. Traffic is signed, but not encrypted.

The byte stream is framed as records: a 4-byte length, the content, and an HMAC-SHA-256 over an 8-byte sequence number,
the length and the content. Each direction has its own key and counts from 0; the sequence number is not transmitted. No
byte of a record is returned before its HMAC is verified. A large message spans many records.
"""

from __future__ import annotations

import hmac
from struct import Struct
from typing import Final

from cluster.errors import BusError

RECORD_BYTES_MAX: Final = 64 * 1024
"""The maximum payload of one record."""
MAC_BYTES: Final = 32
LENGTH: Final = Struct(">I")
_SIGNED_HEAD: Final = Struct(">QI")
_FORGED: Final = "Closing a link of the cluster bus, because a message failed authentication."


class _Direction:
    """The key and the number of the next record."""

    __slots__ = ("_keyed", "_number")

    def __init__(self, key: bytes) -> None:
        self._keyed = hmac.new(key, digestmod="sha256")
        self._number = 0

    def sign_next(self, content: bytes | memoryview) -> bytes:
        mac = self._keyed.copy()
        mac.update(_SIGNED_HEAD.pack(self._number, len(content)))
        mac.update(content)
        self._number += 1
        return mac.digest()


class MessageAuthenticator:
    """One end of a link: it signs what it sends, and checks what it receives."""

    __slots__ = ("_incoming", "_outgoing", "_unfinished")

    def __init__(self, sending_key: bytes, receiving_key: bytes) -> None:
        self._outgoing = _Direction(sending_key)
        self._incoming = _Direction(receiving_key)
        self._unfinished = b""

    def wrap(self, content: bytes | memoryview) -> bytes:
        """Return the next record. ``content`` has at most RECORD_BYTES_MAX bytes."""
        return b"".join((LENGTH.pack(len(content)), content, self._outgoing.sign_next(content)))

    def unwrap(self, chunk: bytes) -> bytes:
        """Return the content of the records that ``chunk`` completes. Raises BusError; the link must be closed then."""
        data, start, contents = memoryview(self._unfinished + chunk), 0, []
        while len(data) - start >= LENGTH.size:
            (length,) = LENGTH.unpack_from(data, start)
            if length > RECORD_BYTES_MAX:
                raise BusError(_FORGED)
            end = start + LENGTH.size + length
            if len(data) < end + MAC_BYTES:
                break
            contents.append(data[end - length : end])
            start = end + MAC_BYTES
            if not hmac.compare_digest(self._incoming.sign_next(contents[-1]), data[end:start]):
                raise BusError(_FORGED)
        self._unfinished = bytes(data[start:])
        return b"".join(contents)
