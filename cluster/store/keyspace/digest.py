"""DEBUG DIGEST: a fingerprint of the data set. Servers with equal data get the same one, whatever the order of writes.

Source: xorDigest, mixDigest, xorObjectDigest in debug.c of Redis 7.0. Redis gives the same digest for the same data.
"""

from __future__ import annotations

from hashlib import sha1

EMPTY_DIGEST = bytes(20)


def xor(digest: bytes, data: bytes) -> bytes:
    """Add ``data`` so that the order of additions does not matter."""
    return (int.from_bytes(digest) ^ int.from_bytes(sha1(data).digest())).to_bytes(len(EMPTY_DIGEST))


def mix(digest: bytes, data: bytes) -> bytes:
    """Add ``data`` so that the order of additions matters."""
    return sha1(xor(digest, data)).digest()
