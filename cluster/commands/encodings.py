"""The encodings that OBJECT ENCODING reports in each dialect.

Values keep the encoding of Redis 7.0. The newer servers have listpacks for small sets and lists too, which
these values note in ``is_listpack``.
"""

from __future__ import annotations

from typing import Any, Final

from cluster.keyspace import values
from cluster.keyspace.lists import ListValue
from cluster.keyspace.packed import unpack
from cluster.keyspace.sets import SetValue
from cluster.native.table import PackedValue
from cluster.sessions.session import Session

_EMBEDDED_MAX_BYTES: Final = 128


def reported_encoding(client: Session, key: bytes, stored: Any) -> bytes:
    """Return the encoding that the dialect's server would choose for a value."""
    settings = client.server.settings
    value = unpack(stored) if type(stored) is PackedValue else stored
    encoding = values.encoding(value)
    if encoding in (b"embstr", b"raw") and isinstance(value, bytes) and settings.dialect.embeds_with_key:
        headers_bytes = (15 if len(key) < 32 else 17) + (0 if client.db.expire_at(key) is None else 8)
        return b"embstr" if headers_bytes + len(key) + len(value) <= _EMBEDDED_MAX_BYTES else b"raw"
    is_listpack = isinstance(value, (ListValue, SetValue)) and value.is_listpack and encoding != b"intset"
    return b"listpack" if is_listpack and settings.dialect.has_more_listpacks else encoding
