"""The forked child that writes the snapshot of an atomic slot migration, and its connection to the parent.

The child's output consists of frames that end where a command ends. The link can therefore send a message between two
frames. The last frame tells the outcome.

The child waits while the parent does not read, and ends when the parent is gone.
"""

from __future__ import annotations

import contextlib
import enum
import socket
import struct
from typing import Final

from cluster.base.machine import MACHINE
from cluster.store.keyspace.keyspace import Keyspace
from cluster.store.persistence.child import ChildKind, ChildReporter, fork_child
from cluster.store.persistence.slot_snapshot import SlotSnapshotRequest, UnfitValue, write_slots
from cluster.store.persistence.snapshot import delay_save

FRAME_BYTES: Final = 192 * 1024
"""The size from which the child ends a frame. With its last chunk, a frame still fits into one read."""
READ_BYTES: Final = 256 * 1024
BUFFER_BYTES: Final = 1024 * 1024
"""How far the child may write ahead while its parent serves clients. The system may allow less."""
_HEADER: Final = struct.Struct("<BQQ")
"""The kind of a frame, its size, and the number of keys that are complete with it."""


class _Frame(enum.IntEnum):
    COMMANDS = 0
    END = 1
    REFUSAL = 2


class _FrameWriter:
    """The child's end of the connection to its parent."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._chunks: list[bytes] = []
        self._size = 0
        self.keys = 0

    def write(self, commands: bytes) -> None:
        self._chunks.append(commands)
        self._size += len(commands)
        if self._size >= FRAME_BYTES:
            self.flush()

    def flush(self) -> None:
        if self._size:
            self.send(_Frame.COMMANDS, b"".join(self._chunks))
        self._chunks, self._size = [], 0

    def send(self, kind: _Frame, body: bytes = b"") -> None:
        self._socket.sendall(_HEADER.pack(kind, len(body), self.keys) + body)


def _work(keyspace: Keyspace, request: SlotSnapshotRequest, sock: socket.socket, reporter: ChildReporter) -> bool:
    frames = _FrameWriter(sock)
    try:
        try:
            for count in write_slots(keyspace, request, frames.write):
                frames.keys += count
                if request.key_save_delay_us:
                    frames.flush()
                    delay_save(request.key_save_delay_us, frames.keys)
            frames.flush()
            frames.send(_Frame.END)
        except UnfitValue as refusal:
            frames.send(_Frame.REFUSAL, str(refusal).encode())
    except ConnectionError:
        return False  # The parent is gone, or needs no snapshot.
    return True


class SlotSnapshot:
    """A child that writes a snapshot of slots, as its parent sees it."""

    def __init__(self, keyspace: Keyspace, request: SlotSnapshotRequest) -> None:
        """Fork the child. Raises OSError."""
        self.socket, other_end = MACHINE.network.socketpair()
        """Readable when :meth:`read` has a result."""
        with other_end:
            with contextlib.suppress(OSError):
                other_end.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, BUFFER_BYTES)
            try:
                self.socket.setblocking(False)
                self.child = fork_child(
                    ChildKind.SLOTS,
                    lambda reporter: _work(keyspace, request, other_end, reporter),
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
