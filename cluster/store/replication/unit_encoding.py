"""Encodes the effects of a unit of execution for replicas and for the append-only file.

Several effects become one transaction, so that no reader sees or keeps half of a unit. SELECT precedes it if necessary.
Source: server.c (propagatePendingCommands), replication.c (replicationFeedSlaves), aof.c (feedAppendOnlyFile).
"""

from __future__ import annotations

from typing import Final

from cluster.base.native.command_encoding import pack_command

NO_DATABASE = -1
"""No database is selected yet, so that SELECT precedes the next command."""

LARGE_BYTES: Final = 1 << 20
"""Data of this size is copied as seldom as possible. Each copy stalls the node, and so its heartbeats."""

_MULTI: Final = b"*1\r\n$5\r\nMULTI\r\n"
_EXEC: Final = b"*1\r\n$4\r\nEXEC\r\n"

encode_command: Final = pack_command


def encode_select(database: int) -> bytes:
    text = b"%d" % database
    return b"*2\r\n$6\r\nSELECT\r\n$%d\r\n%b\r\n" % (len(text), text)


def has_large_arg(argv: list[bytes]) -> bool:
    """Return True if a word of the command has more than LARGE_BYTES."""
    for word in argv:  # noqa: SIM110 - A generator would take several times as long.
        if len(word) > LARGE_BYTES:
            return True
    return False


def large_chunks(database: int, argv: list[bytes], selected_database: int) -> list[bytes]:
    """Encode a command without a copy of its words."""
    parts = [b"" if database == selected_database else encode_select(database), b"*%d\r\n" % len(argv)]
    for word in argv:
        parts += (b"$%d\r\n" % len(word), word, b"\r\n")
    return parts


def joined_unless_large(pieces: list[bytes], large_bytes: int = LARGE_BYTES) -> list[bytes]:
    """Return the same bytes in few pieces, without a copy of a large piece."""
    result: list[bytes] = []
    first = 0
    for index, piece in enumerate(pieces):
        if len(piece) > large_bytes:
            result += (b"".join(pieces[first:index]), piece)
            first = index + 1
    result.append(b"".join(pieces[first:]))
    return result


def encode_requests(
    requests: list[tuple[int, list[bytes]]], selected_database: int, encoded: bytes | None = None
) -> bytes:
    """Encode several units of one command each, for a reader that has ``selected_database`` selected.

    ``encoded`` is the input of a client if it is the same as the encoding of the requests. Then nothing is encoded.
    """
    if encoded is not None:  # A client changes its database with SELECT, which is no write, so there is only one.
        database = requests[0][0]
        return encoded if database == selected_database else encode_select(database) + encoded
    if len(requests) == 1:
        return encode_unit(requests, selected_database)
    parts = []
    for database, argv in requests:
        if database != selected_database:
            parts.append(encode_select(database))
            selected_database = database
        parts.append(encode_command(argv))
    return b"".join(parts)


def encode_unit(
    commands: list[tuple[int, list[bytes]]], selected_database: int, selects_after_multi: bool = False
) -> bytes:
    """Encode a unit of (database, command) pairs. The reader has ``selected_database`` selected."""
    database, argv = commands[0]
    if len(commands) == 1:
        if has_large_arg(argv):
            return b"".join(large_chunks(database, argv, selected_database))
        data = encode_command(argv)
        return data if database == selected_database else encode_select(database) + data
    parts = [_MULTI]
    if database != selected_database and not selects_after_multi:
        parts.insert(0, encode_select(database))
        selected_database = database
    for database, argv in commands:
        if database != selected_database:
            parts.append(encode_select(database))
            selected_database = database
        parts.append(encode_command(argv))
    parts.append(_EXEC)
    return b"".join(parts)
