"""The payload of FUNCTION DUMP and FUNCTION RESTORE: function libraries as in an RDB file.

The layout is: for each library the opcode and its source; then, as for values, the version and the CRC64.

See functions.c (functionDumpCommand, functionRestoreCommand), rdb.c (rdbFunctionLoad).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from cluster.base.errors import RdbError
from cluster.base.native.rdb_strings import COMPRESS_MIN_BYTES, encode_string
from cluster.store.persistence.dump_payload import FOOTER_BYTES, with_checksum
from cluster.store.persistence.rdb_cursor import Cursor, ShortRead
from cluster.store.persistence.rdb_format import RDB_VERSION, Opcode


def dump_libraries(sources: Iterable[bytes]) -> bytes:
    """Return the payload for libraries with these sources."""
    mark = bytes((Opcode.FUNCTION2,))
    parts = [mark + encode_string(source, compress=len(source) >= COMPRESS_MIN_BYTES) for source in sources]
    return with_checksum(b"".join([*parts, RDB_VERSION.to_bytes(2, "little")]))


def restore_libraries(payload: bytes) -> Iterator[bytes]:
    """Yield the sources in a verified payload. Raises RdbError with the text that FUNCTION RESTORE answers."""
    cursor = Cursor(payload[:-FOOTER_BYTES])
    size = len(payload) - FOOTER_BYTES
    while cursor.position < size:
        try:
            opcode = cursor.byte()
            if opcode == Opcode.FUNCTION2:
                yield cursor.string()
            elif opcode == Opcode.FUNCTION:  # Release candidates of 7.0: name, engine, perhaps a description.
                name, engine = cursor.string(), cursor.string()
                if cursor.length():
                    cursor.string()
                yield b"#!%b name=%b\n%b" % (engine, name, cursor.string())
            else:
                raise RdbError("given type is not a function")
        except ShortRead:
            raise RdbError("Failed loading library payload") from None
