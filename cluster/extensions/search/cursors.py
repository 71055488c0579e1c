"""The cursors of FT.AGGREGATE. A cursor keeps the finished rows, so later changes of the keys do not show in it."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import Encoder, array, integer
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, row_bytes
from cluster.extensions.search.pieces import listed
from cluster.extensions.search.requests import encode_results, encode_row
from cluster.extensions.search.values import Row

if TYPE_CHECKING:
    from cluster.node.timers import Timer
    from cluster.store.acl.users import User
    from cluster.store.sessions.session import Session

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
    count: int
    idle_ms: int
    rows: list[Row] = attrs.Factory(list)
    """In reverse order."""
    sizes: list[int] = attrs.Factory(list)
    """The memory of each row."""
    timer: Timer | None = None


class Cursors:
    def __init__(self) -> None:
        self.by_id: dict[int, Cursor] = {}
        self.memory_bytes = 0

    def add(self, client: Session, cursor: Cursor) -> int:
        """Keep a cursor, and return its id. Raises CommandError at a limit."""
        if sum(other.index_name == cursor.index_name for other in self.by_id.values()) >= CURSORS_OF_INDEX_MAX:
            raise CommandError(b"Too many cursors allocated for index")
        size_bytes = sum(cursor.sizes)
        if self.memory_bytes + size_bytes > CURSOR_BYTES_MAX:
            raise CommandError(b"The cursors of this node would need more than %d bytes" % CURSOR_BYTES_MAX)
        while (number := client.server.rng.randrange(1, 1 << 53)) in self.by_id:  # JavaScript has 53 bits.
            pass
        self.by_id[number] = cursor
        self.memory_bytes += size_bytes
        client.server.memory_limit.end_credit()  # A cursor is far larger than its request.
        self._await_read(client, number)
        return number

    def find(self, client: Session, index_name: bytes, number: int) -> Cursor | None:
        """Return a cursor of this user and index."""
        cursor = self.by_id.get(number)
        return cursor if cursor and cursor.user is client.user and cursor.index_name == index_name else None

    def read(self, client: Session, number: int) -> Callable[[Budget], Work[bytes]]:
        """Take the next rows, and return the work for their reply. Only a short page closes the cursor, as in Redis."""
        cursor = self.by_id[number]
        rest = max(len(cursor.rows) - cursor.count, 0)
        rows = cursor.rows[rest:][::-1]
        self.memory_bytes -= sum(cursor.sizes[rest:])
        del cursor.rows[rest:], cursor.sizes[rest:]
        is_full = len(rows) == cursor.count
        if is_full:
            self._await_read(client, number)
        else:
            self.close(number)

        def encode(budget: Budget) -> Work[bytes]:
            page = yield from encode_rows(cursor.total if rows else 0, rows, client.encoder, budget)
            return array([page, integer(number if is_full else 0)])

        return encode

    def _await_read(self, client: Session, number: int) -> None:
        cursor = self.by_id[number]
        if cursor.timer is not None:
            cursor.timer.cancel()
        cursor.timer = client.server.timers.call_at(clock.monotonic_ms() + cursor.idle_ms, lambda: self.close(number))

    def close_all(self, index_name: bytes) -> None:
        for number in [number for number, cursor in self.by_id.items() if cursor.index_name == index_name]:
            self.close(number)

    def close(self, number: int) -> None:
        cursor = self.by_id.pop(number)
        self.memory_bytes -= sum(cursor.sizes)
        if cursor.timer is not None:
            cursor.timer.cancel()


def encode_rows(total: int, rows: list[Row], encoder: Encoder, budget: Budget) -> Work[bytes]:
    """Encode the reply of FT.AGGREGATE."""
    return encode_results(total, rows, lambda row: {b"extra_attributes": encode_row(row, encoder)}, encoder, budget)


def open_cursor(client: Session, cursor: Cursor, rows: list[Row], budget: Budget) -> Work[bytes]:
    """Return the reply with the first rows, and keep the others. No pause follows the opening of the cursor."""
    page = yield from encode_rows(cursor.total, rows[: cursor.count], client.encoder, budget)
    if len(rows) < cursor.count:
        return array([page, integer(0)])
    cursor.rows = rows[cursor.count :][::-1]
    cursor.sizes = list((yield from listed(map(row_bytes, cursor.rows), budget)))
    assert client.server.search is not None
    return array([page, integer(client.server.search.cursors.add(client, cursor))])
