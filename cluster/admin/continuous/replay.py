"""Turns a base and the stream after it into a snapshot, by playing the master of a temporary replica.

Only a replica applies a stream exactly. A master would expire a key whose TTL a later command removes, and would not
know the database that the stream had selected at the base. The replica listens on no TCP port, works in a private
directory, and proves itself with a random password, because any local user can connect to the port of its master.
"""

from __future__ import annotations

import contextlib
import hmac
import os
import re
import socket
import subprocess
import tempfile
from collections.abc import Callable, Iterable
from typing import Final, NamedTuple

from cluster.admin.loading.aof_replay import node_command
from cluster.base.machine import MACHINE
from cluster.base.native.kernel import bulk_array
from cluster.base.resp.replies import INCOMPLETE, InvalidReply, ReplyReader

SNAPSHOT_NAME: Final = "dump.rdb"
_DIRECTIVES: Final = {
    "port": "0",
    "unixsocket": "socket",
    "save": '""',
    "save-lost-writes": "no",
    "databases": "1024",
    "proto-max-bulk-len": "4gb",
    "rdbcompression": "no",
    "repl-diskless-load": "on-empty-db",
    "repl-timeout": "86400",
}
_POLL_S: Final = 1.0
_HANDSHAKE_S: Final = 10.0
_START_POLLS: Final = 120
_IDLE_ACKS_MAX: Final = 60
"""A replica acknowledges each second. If its offset stands still, it waits for the rest of a command."""
_FAILED_COMMAND: Final = re.compile(r"error to its master: '(.*)' after processing the command '(.*)'")
_LOG_LINES: Final = 3
_LOG_BYTES_MAX: Final = 16 << 20
_EMPTY_SNAPSHOT: Final = b"REDIS0009\xff" + bytes(8)


class ReplayFailed(Exception):
    """The replica has not applied all of its input. The text is the cause, as far as the connection shows it."""


class Input(NamedTuple):
    base_size: int
    base: Iterable[bytes]
    stream: Iterable[bytes]


class _Server(NamedTuple):
    compat_mode: str
    work: str
    listener: socket.socket
    process: subprocess.Popen[bytes]


def play_master(listener: socket.socket, password: bytes, data: Input, is_running: Callable[[], bool]) -> None:
    """Feed the replica that connects, and let it SAVE. Raises ReplayFailed, and what ``data`` raises."""
    try:
        with _accept_replica(listener, password, is_running) as sock:
            acks, total = _Acks(sock), 0
            sock.settimeout(None)
            sock.sendall(b"+FULLRESYNC %b 0\r\n$%d\r\n" % (b"1" * 40, data.base_size))
            for chunk in data.base:
                sock.sendall(chunk)
            for chunk in data.stream:
                sock.sendall(chunk)
                total += len(chunk)
                acks.drain()
            request = bulk_array([b"REPLCONF", b"GETACK", b"*"])
            ending = bulk_array([b"SAVE"])
            sock.sendall(ending + request)
            acks.wait_for(total + len(ending))
    except (OSError, InvalidReply):
        raise ReplayFailed("the temporary server has closed the connection") from None


def _accept_replica(listener: socket.socket, password: bytes, is_running: Callable[[], bool]) -> socket.socket:
    listener.settimeout(_POLL_S)
    for _ in range(_START_POLLS):
        if not is_running():
            break
        with contextlib.suppress(OSError, InvalidReply), contextlib.ExitStack() as stack:
            sock = stack.enter_context(listener.accept()[0])
            sock.settimeout(_HANDSHAKE_S)
            if _greets(sock, password):
                stack.pop_all()
                return sock
    raise ReplayFailed("the temporary server has not started")


def _greets(sock: socket.socket, password: bytes) -> bool:
    """Answer a replica's requests up to PSYNC. Return whether it knows the password."""
    reader, is_known = ReplyReader(), False
    for _ in range(100):
        match reader.gets():
            case [b"PSYNC", *_]:
                return is_known
            case [b"AUTH", bytes(given)]:
                is_known = hmac.compare_digest(given, password)
                sock.sendall(b"+OK\r\n")
            case [bytes(name), *_]:
                sock.sendall(b"+PONG\r\n" if name.upper() == b"PING" else b"+OK\r\n")
            case request if request is INCOMPLETE and (received := sock.recv(4096)):
                reader.feed(received)
            case _:
                break
    return False


class _Acks:
    """The acknowledgements of the replica. After a failed command, they have the option APPLIED."""

    def __init__(self, sock: socket.socket) -> None:
        self._socket = sock
        self._text = b""
        self._offset = -1
        self._idle_count = 0

    def drain(self) -> None:
        self._socket.settimeout(0)
        with contextlib.suppress(BlockingIOError):
            while True:
                self._read()
        self._socket.settimeout(None)

    def wait_for(self, offset: int) -> None:
        self._idle_count = 0
        while self._offset < offset:
            self._read()
            if self._idle_count > _IDLE_ACKS_MAX:
                raise ReplayFailed("the stream ends within a command")

    def _read(self) -> None:
        if not (received := self._socket.recv(1 << 16)):
            raise ConnectionResetError
        self._text += received
        if b"APPLIED" in self._text:
            raise ReplayFailed("a command has failed")
        for found in re.finditer(rb"\nACK\r\n\$\d+\r\n(\d+)\r\n", self._text):
            self._idle_count = (self._idle_count + 1) * (int(found[1]) == self._offset)
            self._offset, self._text = int(found[1]), found.string[found.end() :]


class Replayer:
    """Replays one shard after the other. They share a server, because its start takes longer than a short replay."""

    def __init__(self, directory: str) -> None:
        self._directory = directory
        self._password = MACHINE.process.random_bytes(20).hex()
        self._stack = contextlib.ExitStack()
        self._running: _Server | None = None

    def replay(self, data: Input, compat_mode: str, path: str) -> None:
        """Write the snapshot to ``path``. Raises ReplayFailed with the server's reason, and what ``data`` raises."""
        if self._running is None or self._running.compat_mode != compat_mode:
            self.close()
            self._running = self._start(compat_mode)
        server, self._running = self._running, None  # After a failure, the next replay gets a new one.
        try:
            play_master(server.listener, self._password.encode(), data, lambda: server.process.poll() is None)
        except ReplayFailed as failure:
            raise ReplayFailed(_cause_in_log(server.work, str(failure))) from None
        os.rename(os.path.join(server.work, SNAPSHOT_NAME), path)
        self._running = server

    def _start(self, compat_mode: str) -> _Server:
        enter = self._stack.enter_context
        work = enter(tempfile.TemporaryDirectory(dir=self._directory))
        listener = enter(socket.create_server(("127.0.0.1", 0)))
        master = {"replicaof": f"127.0.0.1 {listener.getsockname()[1]}", "masterauth": self._password}
        with open(os.path.join(work, "node.conf"), "w") as file:
            file.writelines(f"{name} {value}\n" for name, value in (_DIRECTIVES | master).items())
        command = [*node_command(), "node.conf", "--compatible-with", compat_mode]
        with open(os.path.join(work, "log"), "wb") as log:
            process = enter(subprocess.Popen(command, cwd=work, stdin=subprocess.DEVNULL, stdout=log, stderr=log))
        self._stack.callback(process.kill)
        return _Server(compat_mode, work, listener, process)

    def close(self) -> None:
        self._running = None
        self._stack.close()


def _cause_in_log(work: str, symptom: str) -> str:
    with open(os.path.join(work, "log"), errors="replace") as file:
        text = file.read(_LOG_BYTES_MAX)
    if (failed := _FAILED_COMMAND.search(text)) and failed[2] != "SAVE":
        return f"Hashslot cannot replay its command {failed[2].upper()}: {failed[1].partition(', with args')[0]}"
    warnings = [line.partition(" # ")[2] for line in text.splitlines() if " # " in line and "WARNING" not in line]
    return "\n".join([f"{symptom}. Its log has:", *(warnings or text.splitlines())[-_LOG_LINES:]])


def can_replay(name: str, compat_mode: str) -> bool:
    """Return whether a replica knows a command, by sending it one without arguments. Raises OSError."""
    data = Input(len(_EMPTY_SNAPSHOT), [_EMPTY_SNAPSHOT], [bulk_array([name.encode()])])
    with (
        tempfile.TemporaryDirectory(dir=MACHINE.files.temporary_directory()) as directory,
        contextlib.closing(Replayer(directory)) as replayer,
    ):
        try:
            replayer.replay(data, compat_mode, os.path.join(directory, SNAPSHOT_NAME))
        except ReplayFailed as failure:
            return "unknown command" not in str(failure)
    return True
