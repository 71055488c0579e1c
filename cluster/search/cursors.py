"""The cursors of FT.AGGREGATE. A cursor keeps the finished rows, so later changes of the keys do not show in it."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from cluster import clock
from cluster.errors import CommandError
from cluster.resp.encode import Encoder, array, integer
from cluster.search.parts import row_bytes
from cluster.search.requests import encode_results, encode_row
from cluster.search.values import Row

if TYPE_CHECKING:
    from cluster.acl.users import User
    from cluster.node.clients.timers import Timer
    from cluster.sessions.session import Session

READ_COUNT: Final = 1000
IDLE_MS_MAX: Final = 300_000
CURSORS_OF_INDEX_MAX: Final = 128
CURSOR_BYTES_MAX: Final = 256 << 20
"""The most memory of all cursors of a node."""


@attrs.define
class Cursor:
    """The rows that a client has not read yet."""

    index_name: bytes
    user: User
    total: int
    rows: list[Row]
    """In reverse order."""
    count: int
    idle_ms: int
    timer: Timer | None = None


class Cursors:
    """The open cursors of a node."""

    def __init__(self) -> None:
        self.by_id: dict[int, Cursor] = {}
        self.memory_bytes = 0

    def add(self, client: Session, cursor: Cursor) -> int:
        """Keep a cursor, and return its id. Raises CommandError at a limit."""
        if sum(other.index_name == cursor.index_name for other in self.by_id.values()) >= CURSORS_OF_INDEX_MAX:
            raise CommandError(b"Too many cursors allocated for index")
        size_bytes = sum(map(row_bytes, cursor.rows))
        if self.memory_bytes + size_bytes > CURSOR_BYTES_MAX:
            raise CommandError(b"The cursors of this node would need more than %d bytes" % CURSOR_BYTES_MAX)
        while (number := client.server.rng.randrange(1, 1 << 53)) in self.by_id:  # JavaScript has 53 bits.
            pass
        self.by_id[number] = cursor
        self.memory_bytes += size_bytes
        client.server.memory_limit.end_credit()  # A cursor is far larger than its request.
        return number

    def find(self, client: Session, index_name: bytes, number: int) -> Cursor | None:
        """Return a cursor of this user and index."""
        cursor = self.by_id.get(number)
        return cursor if cursor and cursor.user is client.user and cursor.index_name == index_name else None

    def read(self, client: Session, number: int) -> bytes:
        """Return the reply with the next rows. The last of them close the cursor."""
        cursor = self.by_id[number]
        rows = [cursor.rows.pop() for _ in range(min(cursor.count, len(cursor.rows)))]
        self.memory_bytes -= sum(map(row_bytes, rows))
        if cursor.timer is not None:
            cursor.timer.cancel()
        if cursor.rows:
            due_ms = clock.monotonic_ms() + cursor.idle_ms
            cursor.timer = client.server.timers.call_at(due_ms, lambda: self.close(number))
        else:
            self.close(number)
        return array([encode_rows(cursor.total, rows, client.encoder), integer(number if cursor.rows else 0)])

    def close_all(self, index_name: bytes) -> None:
        """Forget the cursors of an index."""
        for number in [number for number, cursor in self.by_id.items() if cursor.index_name == index_name]:
            self.close(number)

    def close(self, number: int) -> None:
        """Forget a cursor."""
        cursor = self.by_id.pop(number)
        self.memory_bytes -= sum(map(row_bytes, cursor.rows))
        if cursor.timer is not None:
            cursor.timer.cancel()


def encode_rows(total: int, rows: list[Row], encoder: Encoder) -> bytes:
    """Encode the reply of FT.AGGREGATE."""
    return encode_results(total, [{b"extra_attributes": encode_row(row, encoder)} for row in rows], encoder)


def open_cursor(
    client: Session, argv: list[bytes], index_name: bytes, total: int, rows: list[Row], count: int, idle_ms: int
) -> bytes:
    """Return the reply with the first rows, and keep the others."""
    if len(rows) <= count:
        return array([encode_rows(total, rows, client.encoder), integer(0)])
    assert client.server.search is not None
    cursors = client.server.search.cursors
    cursor = Cursor(index_name, client.user, total, rows[::-1], count, idle_ms)
    return cursors.read(client, cursors.add(client, cursor))
