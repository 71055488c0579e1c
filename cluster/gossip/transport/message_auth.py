"""Message authentication for bus links that have proved a token. Traffic is signed, but not encrypted.

The byte stream is framed as records: a 4-byte length, the content, and a keyed BLAKE2s over an 8-byte sequence number
and the content's SHA-256. Each direction has its own key and counts from 0; the sequence number is not transmitted. No
byte of a record is returned before its code is verified. A large message spans many records.

Because the code covers only a digest of the content, a broadcast is hashed once for all links, such as the 700 kB of
FAIL messages when 300 of 1,000 nodes fail.
"""

from __future__ import annotations

import hmac
from hashlib import blake2s, sha256
from struct import Struct
from typing import Final, TypeAlias

from cluster.base.errors import BusError

RECORD_BYTES_MAX: Final = 64 * 1024
"""The maximum payload of one record."""
MAC_BYTES: Final = 32
LENGTH: Final = Struct(">I")
_NUMBER: Final = Struct(">Q")
_FORGED: Final = "Closing a link of the cluster bus, because a message failed authentication."


Digests: TypeAlias = dict[tuple[int, int], tuple[memoryview, bytes]]
"""The digests of records, by the id of their buffer and the bytes left in it. The view keeps that id in use."""


class _Direction:
    """The key and the number of the next record."""

    __slots__ = ("_key", "_number")

    def __init__(self, key: bytes) -> None:
        self._key = key
        self._number = 0

    def sign_next(self, content: bytes | memoryview, digest: bytes = b"") -> bytes:
        """``digest`` is the SHA-256 of the content, if it is known."""
        number = self._number
        self._number += 1
        return blake2s(_NUMBER.pack(number) + (digest or sha256(content).digest()), key=self._key).digest()


class MessageAuthenticator:
    """One end of a link: it signs what it sends, and checks what it receives."""

    __slots__ = ("_incoming", "_outgoing", "_unfinished")

    def __init__(self, sending_key: bytes, receiving_key: bytes) -> None:
        self._outgoing = _Direction(sending_key)
        self._incoming = _Direction(receiving_key)
        self._unfinished = b""

    def wrap(self, content: bytes | memoryview, digest: bytes = b"") -> bytes:
        """Return the next record. ``content`` has at most RECORD_BYTES_MAX bytes."""
        return b"".join((LENGTH.pack(len(content)), content, self._outgoing.sign_next(content, digest)))

    def wrap_head(self, rest: memoryview, digests: Digests) -> bytes:
        """Return the record with the first bytes of ``rest``, the end of a buffer that other links may send too."""
        content = rest[:RECORD_BYTES_MAX]
        place = id(rest.obj), len(rest)
        known = digests.get(place)
        if known is None:
            known = digests[place] = rest, sha256(content).digest()
        return self.wrap(content, known[1])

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
