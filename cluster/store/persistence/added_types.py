"""The registry of data types that Redis provides through modules: JSON documents and vector sets.

Persistence, DUMP, replication, slot migration and the CLI all look these *added types* up here.

A value of such a type has the methods of ``CollectionValue``, which copy it and give its size and its digest. Its
``type_name`` leads to the description. In a file it is the value of a module: an id, fields, and an end mark. This is
not a public interface.
"""

from __future__ import annotations

import functools
import importlib
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from typing import Any, Final

import attrs

from cluster.base.native.rdb_strings import encode_length
from cluster.store.persistence import vector_set_layout
from cluster.store.persistence.module_fields import DAMAGED, read_text
from cluster.store.persistence.rdb_cursor import Cursor
from cluster.store.persistence.rdb_format import ModuleOpcode, RdbType, module_id, module_type_name
from cluster.store.persistence.rdb_writer import string_pieces


@attrs.frozen(eq=False, kw_only=True)
class AddedType:
    """The description of a type."""

    name: bytes
    """The answer of TYPE."""
    noun: str
    module_id: int
    """The id under which a node saves a value."""
    save: Callable[[Any, int], Iterable[bytes]]
    """``save(value, compress_up_to)`` returns the encoded fields."""
    loaders: Mapping[int, Callable[[Cursor], Any]]
    """The readers of the fields, by the id. They raise RdbError."""
    command: Callable[[bytes, Any], Sequence[bytes]] | None = None
    """``command(key, value)`` returns a command that creates the key. None: only RESTORE can."""
    writes: tuple[bytes, ...] = ()
    """The commands that change a value. Only a type that is not portable needs them."""
    is_portable: bool
    """True if the real servers that have the type read a node's values."""
    modules: tuple[str, ...]
    """The modules that give a server the type."""
    in_redis_from: tuple[int, int] | None = None
    """The version from which every Redis has the type."""
    capability: bytes
    """The value of REPLCONF capa by which a replica of Hashslot says that it has the type."""


_import_once: Final = functools.cache(importlib.import_module)


def _save_document(document: Any, compress_up_to: int) -> Iterable[bytes]:
    return (bytes((ModuleOpcode.STRING,)), *string_pieces(document.text, compress_up_to))


def _load_document(cursor: Cursor, reader: str) -> Any:
    data = read_text(cursor)
    try:
        return getattr(_import_once("cluster.extensions.documents.stored"), reader)(data)
    except (ValueError, ImportError) as error:
        raise cursor.error(f"A JSON document cannot be loaded: {error}") from None


VECTOR_SET: Final = AddedType(
    name=b"vectorset",
    noun="a vector set",
    module_id=module_id("hashslotV", 0),
    save=lambda vectors, compress_up_to: vector_set_layout.fields_of(vectors),
    loaders={
        module_id("hashslotV", 0): lambda cursor: vector_set_layout.read_vector_set(cursor, has_matrix=False),
        module_id("vectorset", 0): lambda cursor: vector_set_layout.read_vector_set(cursor, has_matrix=True),
    },
    writes=(b"vadd", b"vrem", b"vsetattr"),
    is_portable=False,
    modules=("vectorset",),
    in_redis_from=(8, 0),
    capability=b"any-family",
)
DOCUMENT: Final = AddedType(
    name=b"ReJSON-RL",
    noun="a JSON document",
    module_id=module_id("ReJSON-RL", 3),
    save=_save_document,
    loaders={
        module_id("ReJSON-RL", 3): lambda cursor: _load_document(cursor, "from_text"),
        module_id("ReJSON-RL", 4): lambda cursor: _load_document(cursor, "from_cbor"),
    },
    command=lambda key, document: (b"JSON.SET", key, b"$", document.text),
    is_portable=True,
    modules=("ReJSON", "json"),
    capability=b"json",
)
ADDED_TYPES: Final = (VECTOR_SET, DOCUMENT)
TEXT_TYPES: Final = {"_json_text": DOCUMENT.module_id}
"""The types that are saved as a single string, by the attribute that holds it; see ``Table.encode_part``."""

_BY_NAME: Final = {kind.name: kind for kind in ADDED_TYPES}
_BY_ID: Final = {known: kind for kind in ADDED_TYPES for known in kind.loaders}
_BEFORE_ID: Final = b"%c\x81" % RdbType.MODULE_2
"""The type code, and the mark of a length with 64 bits."""

met_types: Final[set[AddedType]] = set()
"""The types that this process has loaded or written. No node needs to search its keys for the others."""


def added_type_of(value: object) -> AddedType | None:
    """Return the description of a value's type, or None for a type of Redis 7.0."""
    return _BY_NAME.get(getattr(value, "type_name", b""))


def types_in_info(info: bytes) -> set[AddedType]:
    """Return the types of a server, from its reply to INFO modules."""
    return {kind for kind in ADDED_TYPES for name in kind.modules if f"module:name={name},".encode() in info}


def module_id_in(payload: bytes) -> int | None:
    """Return the id in a payload with the value of a module, or None for another payload."""
    return int.from_bytes(payload[2:10], "big") if payload.startswith(_BEFORE_ID) else None


def added_type_in(payload: bytes) -> AddedType | None:
    """Return the description of a payload's type, or None if it has none."""
    return _BY_ID.get(module_id_in(payload) or 0)


def is_only_for_hashslot(payload: bytes) -> bool:
    """Return whether a payload has a layout that no real server reads."""
    kind = added_type_in(payload)
    return kind is not None and not kind.is_portable and module_id_in(payload) == kind.module_id


def added_layout(value: object, compress_up_to: int) -> tuple[int, Iterable[bytes]]:
    """Return the type code and the pieces of a value."""
    kind = added_type_of(value)
    assert kind is not None, type(value)
    return int(RdbType.MODULE_2), _pieces(kind, value, compress_up_to)


def _pieces(kind: AddedType, value: object, compress_up_to: int) -> Iterator[bytes]:
    yield encode_length(kind.module_id)
    yield from kind.save(value, compress_up_to)
    yield bytes((ModuleOpcode.EOF,))


def read_added(cursor: Cursor) -> Any:
    """Read the value of a module. Raises RdbError, which names an unknown type."""
    found = cursor.length()
    kind = _BY_ID.get(found)
    if kind is None:
        raise cursor.error(f"The RDB file contains module data I can't load: no matching module type {shown_id(found)}")
    value = kind.loaders[found](cursor)
    if cursor.length() != ModuleOpcode.EOF:
        raise cursor.error(DAMAGED)
    met_types.add(kind)
    return value


def shown_id(unknown: int) -> str:
    """Return the quoted name of a module's type, and its encoding if only that is unknown."""
    is_name_known = any(known >> 10 == unknown >> 10 for known in _BY_ID)
    return f"'{module_type_name(unknown)}'" + f" in encoding {unknown & 1023}" * is_name_known
