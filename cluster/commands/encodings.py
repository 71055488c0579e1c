"""The encodings that OBJECT ENCODING reports in each compatibility mode.

Values keep the encoding of Redis 7.0. The newer servers have listpacks for small sets and lists too, which
these values note in ``is_listpack``.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.store.keyspace import values
from cluster.store.keyspace.packed import is_listpack
from cluster.store.sessions.session import Session

_EMBEDDED_MAX_BYTES: Final = 128


def reported_encoding(client: Session, key: bytes, value: Any) -> bytes:
    """Return the encoding that the compatibility mode's server would choose for a value."""
    settings = client.server.settings
    encoding = values.encoding(value)
    if encoding in (b"embstr", b"raw") and isinstance(value, bytes) and settings.compat_mode.embeds_with_key:
        headers_bytes = (15 if len(key) < 32 else 17) + (0 if client.db.expire_at(key) is None else 8)
        return b"embstr" if headers_bytes + len(key) + len(value) <= _EMBEDDED_MAX_BYTES else b"raw"
    return b"listpack" if settings.compat_mode.has_more_listpacks and is_listpack(value) else encoding
