"""The compact hashes of Redis 8.10 (RDB version 15), which share field names in templates. They load as plain hashes.

A template is a count, and as many names. In a file, each template has a record of its own, which begins with its id.

In a file, a hash names its template. HASH_TEMPLATE_ARRAY_REF: the id, then a string for each value.
HASH_TEMPLATE_LISTPACK_REF: one listpack of the id and the values.

In a DUMP payload, a hash brings its template: 0 and a listpack of the names, or 1 and a template. The values follow as
strings (HASH_TEMPLATE_ARRAY), or as a listpack that begins with an unused id (HASH_TEMPLATE_LISTPACK).

See the library librdb, which reads this version.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Final

from cluster.base.errors import RdbError
from cluster.store.persistence import listpack
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import RdbType

Templates = Mapping[bytes, list[bytes]]
"""The field names of each template of a file. The key is the id in decimal digits, as a listpack returns it."""

TEMPLATE_TYPES: Final = frozenset(range(RdbType.HASH_TEMPLATE_LISTPACK, RdbType.HASH_TEMPLATE_ARRAY_REF + 1))
_NAMES_AS_LISTPACK: Final = 0
_NAMES_AS_STRINGS: Final = 1


def read_template(cursor: Cursor, known: Templates) -> tuple[bytes, list[bytes]]:
    """Read the record of a template, and return its id and its names."""
    template_id = b"%d" % cursor.length()
    if template_id in known:
        raise cursor.error(f"Duplicate hash template id {template_id.decode()}")
    return template_id, _checked(_strings(cursor, cursor.length()), cursor)


def read_fields(code: int, cursor: Cursor, known: Templates) -> dict[bytes, bytes]:
    """Read a hash of one of the ``TEMPLATE_TYPES``."""
    if code == RdbType.HASH_TEMPLATE_LISTPACK_REF:
        entries = _listpack(cursor)
        names, texts = _names_of(entries[0] if entries else b"", cursor, known), entries[1:]
    elif code == RdbType.HASH_TEMPLATE_ARRAY_REF:
        names = _names_of(b"%d" % cursor.length(), cursor, known)
        texts = _strings(cursor, len(names))
    else:
        names = _own_names(cursor)
        texts = _listpack(cursor)[1:] if code == RdbType.HASH_TEMPLATE_LISTPACK else _strings(cursor, len(names))
    if len(texts) != len(names):
        raise cursor.error(f"A hash has {len(texts)} values for the {len(names)} fields of its template")
    return dict(zip(names, texts, strict=True))


def _names_of(template_id: bytes, cursor: Cursor, known: Templates) -> list[bytes]:
    if template_id not in known:
        raise cursor.error("A hash refers to an unknown template")
    return known[template_id]


def _own_names(cursor: Cursor) -> list[bytes]:
    form = cursor.length()
    if form not in (_NAMES_AS_LISTPACK, _NAMES_AS_STRINGS):
        raise cursor.error(f"Unknown format {form} of a hash template")
    return _checked(_listpack(cursor) if form == _NAMES_AS_LISTPACK else _strings(cursor, cursor.length()), cursor)


def _checked(names: list[bytes], cursor: Cursor) -> list[bytes]:
    if not names or len(set(names)) != len(names):
        raise cursor.error("A hash template has no field, or a field twice")
    return names


def _strings(cursor: Cursor, count: int) -> list[bytes]:
    return [cursor.string() for _ in range(count)]


def _listpack(cursor: Cursor) -> list[bytes]:
    blob = cursor.string()
    try:
        return listpack.decode(blob)
    except RdbError as damage:
        raise cursor.error("Hash template listpack integrity check failed.") from damage
