"""The choice of cipher suites for TLS 1.3, which Python's ``ssl`` offers only since version 3.15.

Older versions have no function for it. Here OpenSSL is called with the pointer to its context, the first field of
Python's object. Only the copy of OpenSSL that the interpreter uses can read that context.
"""

from __future__ import annotations

import _ssl
import ctypes
import ssl
from typing import Any


def choose_ciphersuites(context: Any, names: str) -> bool:
    """Set the cipher suites of an ``ssl.SSLContext``, with colons between. Return False if that is not possible."""
    if hasattr(context, "set_ciphersuites"):
        try:
            context.set_ciphersuites(names)
        except (ssl.SSLError, ValueError):
            return False
        return True
    try:
        library = ctypes.CDLL(
            getattr(_ssl, "__file__", None)
        )  # It finds the functions of the libraries that _ssl uses.
        library.OpenSSL_version.restype = ctypes.c_char_p
        if library.OpenSSL_version(0) != ssl.OPENSSL_VERSION.encode():
            return False
        set_ciphersuites = library.SSL_CTX_set_ciphersuites
    except (OSError, AttributeError):
        return False  # The interpreter contains OpenSSL and does not export it.
    pointer = ctypes.c_void_p.from_address(id(context) + object.__basicsize__)
    set_ciphersuites.argtypes = [ctypes.c_void_p, ctypes.c_char_p]
    return bool(set_ciphersuites(pointer, names.encode("utf-8", "surrogateescape")))
