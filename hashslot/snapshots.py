"""The empty snapshot with which the servers of a shard start. It gives them the same replication history."""

from __future__ import annotations

from typing import Final

_HEADER: Final = b"REDIS0010"
_AUX_FIELD: Final = b"\xfa"
_END: Final = b"\xff"
_NO_CHECKSUM: Final = bytes(8)


def empty_snapshot(replication_id: str) -> bytes:
    """Return an RDB file without keys, for offset 1 of a replication history.

    At offset 0, a replica would count as not yet synchronised, and CLUSTER SLOTS would leave it out.
    """
    aux = {b"repl-stream-db": b"0", b"repl-id": replication_id.encode(), b"repl-offset": b"1"}
    # A string of up to 63 bytes is stored as one byte with its length, followed by its bytes.
    fields = [_AUX_FIELD + bytes([len(name)]) + name + bytes([len(text)]) + text for name, text in aux.items()]
    return _HEADER + b"".join(fields) + _END + _NO_CHECKSUM
