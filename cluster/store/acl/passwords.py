"""The stored forms of a password: its SHA-256 as in Redis, or a salted form that hides that hash.

Both are 64 hexadecimal digits, so rules and descriptions treat them alike. The salted form has a fixed mark, the salt,
and PBKDF2 of the SHA-256. Nodes use it when they share users over a link without TLS, token or key.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import lru_cache
from hashlib import pbkdf2_hmac, sha256
from hmac import compare_digest
from typing import Final

SALT_BYTES: Final = 8
_MARK: Final = b"5a17ed0001"
_SALT_END: Final = len(_MARK) + 2 * SALT_BYTES
_KEY_BYTES: Final = 19
_ITERATIONS: Final = 4096
"""The iteration count that SCRAM uses. Hashing blocks the event loop, so all clients wait for it."""


def hash_password(password: bytes) -> bytes:
    """Hash a password to the form in which Redis stores and shows it."""
    return sha256(password).hexdigest().encode()


def is_salted(stored: bytes) -> bool:
    """Return whether a stored password has the salted form."""
    return stored.startswith(_MARK)


def salted(stored: bytes, new_salt: Callable[[], bytes]) -> bytes:
    """Return the salted form of a password that is stored in either form."""
    return stored if is_salted(stored) else _derive(_MARK + new_salt().hex().encode(), stored)


def concealed(user_name: bytes, stored: bytes) -> bytes:
    """Return a salted form that is the same on all nodes, so that tools can compare them."""
    return salted(stored, lambda: sha256(user_name).digest()[:SALT_BYTES])


def matches(stored: bytes, hashed: bytes) -> bool:
    """Return whether a stored password is ``hashed`` or its salted form, using a constant-time comparison."""
    if compare_digest(stored, hashed):
        return True
    return is_salted(stored) and not is_salted(hashed) and compare_digest(stored, _derive(stored[:_SALT_END], hashed))


@lru_cache(maxsize=4096)
def _derive(head: bytes, hashed: bytes) -> bytes:
    return head + pbkdf2_hmac("sha256", hashed, head, _ITERATIONS, _KEY_BYTES).hex().encode()
