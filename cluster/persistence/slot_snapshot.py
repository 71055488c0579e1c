"""The snapshot of some slots for a whole move: a forked child writes their keys as commands.

Role        :func:`write_slots` runs in the child. :class:`SlotSnapshot` forks the child, and reads its output.
Frames      The child's output consists of frames that end where a command ends. The link can therefore send a message
            between two frames. The last frame tells the outcome.
Invariants  The commands begin and end in database 0, and name no other one without keys. Redis and Valkey both know
            them, except for the RESTORE of a vector set. Expired keys are included: their deletions follow as writes.
            The child waits while the parent does not read, and ends when the parent is gone.
"""

from __future__ import annotations

import enum
import heapq
import socket
import struct
from collections.abc import Callable, Iterable, Iterator, Sequence
from itertools import chain, islice
from typing import Any, Final

import attrs
import hiredis

from cluster.errors import HashslotError
from cluster.keyspace.database import Database, Keyspace
from cluster.keyspace.streams import StreamValue
from cluster.keyspace.vector_sets import VectorSetValue
from cluster.native.kernel import id_text
from cluster.persistence.aof_base_writer import commands_of, write_table
from cluster.persistence.child import ChildKind, ChildReporter, fork_child
from cluster.persistence.snapshot import delay_save
from cluster.slots.ranges import bits_to_slots

FRAME_BYTES: Final = 128 * 1024
"""The size from which the child ends a frame."""
READ_BYTES: Final = 256 * 1024
_KEYS_AT_ONCE: Final = 1024
_HEADER: Final = struct.Struct("<BQQ")
"""The kind of a frame, its size, and the number of keys that are complete with it."""

_encode: Callable[[tuple[bytes, ...]], bytes] = hiredis.pack_command  # type: ignore[assignment]


class _Frame(enum.IntEnum):
    COMMANDS = 0
    END = 1
    REFUSAL = 2


class UnfitValue(HashslotError):
    """An error: the target cannot hold a value. The text names the key."""


def vector_set_refusal(key: bytes) -> str:
    """Return the cause for which a move to Valkey fails at this key."""
    return f"Key '{key[:100].decode('utf-8', 'replace')}' is a vector set, which Valkey cannot hold"


@attrs.frozen
class SlotOrder:
    """The content of a snapshot."""

    slots: int
    """One bit for each slot."""
    functions: Sequence[bytes] = ()
    """The sources of the libraries."""
    takes_vector_sets: bool = True
    key_save_delay_us: int = 0


# The child ----------------------------------------------------------------------------------------------------


def write_slots(keyspace: Keyspace, order: SlotOrder, write: Callable[[bytes], object]) -> Iterator[int]:
    """Give whole commands to ``write``. Yield the number of new keys now and then. Raises UnfitValue."""
    for source in order.functions:
        write(_encode((b"FUNCTION", b"LOAD", b"REPLACE", source)))
    slots, selected = bits_to_slots(order.slots), 0
    # The last database comes first, so that a target without it refuses before much is sent.
    for index, database in sorted(keyspace.used.items(), reverse=True):
        for values, expiries in _parts(database, slots):
            if index != selected:
                selected = index
                write(_encode((b"SELECT", b"%d" % index)))
            if not {StreamValue, VectorSetValue}.isdisjoint(map(type, values.values())):
                yield from _write_rare_types(values, expiries, order, write)
            yield from write_table(values, expiries, write, one_by_one=bool(order.key_save_delay_us))
    if selected:
        write(_encode((b"SELECT", b"0")))


def _parts(database: Database, slots: list[int]) -> Iterator[tuple[dict[bytes, Any], dict[bytes, int]]]:
    """Yield the values and the expiry times of the keys in these slots, some keys at a time."""
    table = database.table
    remaining = chain.from_iterable(reversed(table.slot_keys(slot, -1)) for slot in slots)
    while keys := list(islice(remaining, _KEYS_AT_ONCE)):
        times = zip(keys, map(table.expire_at, keys), strict=True) if table.expiring else ()
        expiries = {key: at_ms for key, at_ms in times if at_ms is not None}
        yield dict(zip(keys, map(table.peek, keys), strict=True)), expiries


def _write_rare_types(
    values: dict[bytes, Any], expiries: dict[bytes, int], order: SlotOrder, write: Callable[[bytes], object]
) -> Iterator[int]:
    """Write and remove the values for which the commands of an append-only file do not suffice."""
    for key, value in list(values.items()):
        if type(value) is VectorSetValue and not order.takes_vector_sets:
            raise UnfitValue(vector_set_refusal(key))
        if type(value) is StreamValue and (deleted := _deleted_but_pending(value)):
            for words in _stream_commands(key, values.pop(key), expiries.get(key), deleted):
                write(_encode(tuple(words)))
            yield 1


def _deleted_but_pending(stream: StreamValue) -> list[int]:
    """Return the ids that a group has pending, and whose entries are deleted."""
    ids = {entry_id for group in stream.groups.values() for entry_id in group.pending.entries}
    if ids:
        ids.difference_update(entry_id for entry_id, _pairs in stream.entries())
    return sorted(ids)


def _stream_commands(
    key: bytes, stream: StreamValue, expire_ms: int | None, deleted: list[int]
) -> Iterator[Sequence[bytes]]:
    """Yield the commands for a stream with deleted entries that are pending.

    XCLAIM ignores such ids. They therefore get entries, which are removed after the claims.
    """
    stand_ins: Iterable[tuple[int, Sequence[bytes]]] = ((entry_id, (b"", b"")) for entry_id in deleted)
    for entry_id, pairs in heapq.merge(stream.entries(), stand_ins):
        yield b"XADD", key, id_text(entry_id), *pairs
    set_id: Sequence[bytes] = ()
    for words in commands_of(key, stream, expire_ms):
        if words[0] == b"XSETID":
            set_id = words
        elif words[0] != b"XADD":
            yield words
    # Unlike XDEL, trimming leaves the greatest deleted id as it is. XSETID cannot set that id back to 0-0.
    first_id = next((entry_id for entry_id, _pairs in stream.entries()), None)
    yield (b"XTRIM", key, b"MAXLEN", b"0") if first_id is None else (b"XTRIM", key, b"MINID", id_text(first_id))
    for entry_id in deleted:
        if first_id is not None and entry_id > first_id:
            yield b"XDEL", key, id_text(entry_id)
    yield set_id


class _FrameWriter:
    """The child's end of the connection to its parent."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._pieces: list[bytes] = []
        self._size = 0
        self.keys = 0

    def write(self, commands: bytes) -> None:
        self._pieces.append(commands)
        self._size += len(commands)
        if self._size >= FRAME_BYTES:
            self.flush()

    def flush(self) -> None:
        if self._size:
            self.send(_Frame.COMMANDS, b"".join(self._pieces))
        self._pieces, self._size = [], 0

    def send(self, kind: _Frame, body: bytes = b"") -> None:
        self._socket.sendall(_HEADER.pack(kind, len(body), self.keys) + body)


def _work(keyspace: Keyspace, order: SlotOrder, sock: socket.socket, reporter: ChildReporter) -> bool:
    frames = _FrameWriter(sock)
    try:
        try:
            for count in write_slots(keyspace, order, frames.write):
                frames.keys += count
                if order.key_save_delay_us:
                    frames.flush()
                    delay_save(order.key_save_delay_us, frames.keys)
            frames.flush()
            frames.send(_Frame.END)
        except UnfitValue as refusal:
            frames.send(_Frame.REFUSAL, str(refusal).encode())
    except ConnectionError:
        return False  # The parent is gone, or needs no snapshot.
    return True


# The parent ---------------------------------------------------------------------------------------------------


class SlotSnapshot:
    """A child that writes a snapshot of slots, as its parent sees it."""

    def __init__(self, keyspace: Keyspace, order: SlotOrder) -> None:
        """Fork the child. Raises OSError."""
        self.socket, other_end = socket.socketpair()
        """Readable when :meth:`read` has a result."""
        with other_end:
            try:
                self.socket.setblocking(False)
                self.child = fork_child(
                    ChildKind.SLOTS,
                    lambda reporter: _work(keyspace, order, other_end, reporter),
                    label="slot migration",
                    title="redis-slot-migration",
                    keep_descriptors=(other_end.fileno(),),
                )
            except OSError:
                self.socket.close()
                raise
        self.keys = 0
        """The number of keys that were read."""
        self.is_complete = False
        self._header = self._refusal = b""
        self._kind: int = _Frame.COMMANDS
        self._left = 0

    @property
    def is_between_commands(self) -> bool:
        """True if the bytes that were read end with a whole command."""
        return not self._left

    def read(self) -> bytes:
        """Return the next bytes of the commands, which may be none.

        Raises BlockingIOError until the child has written more, UnfitValue, and OSError if the child has failed.
        """
        if not self._left:
            self._header += self._receive(_HEADER.size - len(self._header))
            if len(self._header) < _HEADER.size:
                return b""
            (self._kind, self._left, self.keys), self._header = _HEADER.unpack(self._header), b""
            if self._kind == _Frame.END:
                self.is_complete = True
                return b""
        data = self._receive(min(self._left, READ_BYTES))
        self._left -= len(data)
        if self._kind == _Frame.COMMANDS:
            return data
        self._refusal += data
        if self._left:
            return b""
        raise UnfitValue(self._refusal.decode())

    def _receive(self, size: int) -> bytes:
        data = self.socket.recv(size)
        if not data:
            raise ChildProcessError("the process that writes it has ended")
        return data

    def close(self) -> None:
        """Stop reading, and kill the child unless it has finished. ``child.poll`` collects it."""
        if not self.is_complete:
            self.child.kill()
        self.socket.close()
