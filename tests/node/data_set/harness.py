"""A server in the test's process, with a directory of its own, for direct tests of the parts of ``server.data``.

It starts no task and no child by itself, and reaches no other server: the test runs the first two, and plays the last.
"""

from __future__ import annotations

import contextlib
import errno
import functools
import io
import os
from collections.abc import Awaitable, Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any

import trio
import trio.testing

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.data_set import start
from cluster.node.peer_commands import PeerConnection
from cluster.node.server import Server
from cluster.store.acl.catalog import Catalog
from cluster.store.persistence.child import ChildExit
from cluster.store.persistence.rdb_entries import EntryParser
from cluster.store.replication.history import ReplicationHistory, Span
from cluster.store.replication.replica import Announcement, Replica, ReplicaState
from tests.support.command_tables import copied_table
from tests.support.engines import EngineHarness
from tests.support.fake_clock import FakeClock
from tests.support.sessions import HarnessClient, ServerHarness
from tests.support.situations import Facts, calls_of, given

A, B, C = (letter * 40 for letter in "abc")
"""Replication ids."""
REPLICA: Facts = {"replication.state.master_host": "10.0.0.7", "replication.state.master_port": 7}
DURABLE: Facts = {"replication.state.required_replid": ""}
MONITORED: Facts = {"replication.is_monitored()": True}
LIKE_REDIS: Facts = {"settings.fails_over_like_redis": True}
LOADING: Facts = {"loader.is_loading": True}
NO_KEYS: Facts = {"replication.has_keys()": False}
CACHE: Facts = {"settings.save": ()}

_shared_table, _shared_catalog = functools.cache(copied_table), functools.cache(Catalog)
"""These tests change no command, and building both would take most of their time."""


def history(*spans: tuple[str, int]) -> ReplicationHistory:
    """Return the history with these spans, the latest first."""
    ancestors = tuple(Span.exactly(*each) for each in spans)
    return ReplicationHistory(ancestors[0], ancestors)


def snapshot(keys: str = "", aux: Mapping[bytes, object] | None = None, *, database: int = 0) -> bytes:
    """Return an RDB file in which each of these keys has the value ``v``."""

    def string(data: bytes) -> bytes:
        return (0x4000 + len(data)).to_bytes(2) + data

    head = b"".join(b"\xfa" + string(name) + string(str(value).encode()) for name, value in (aux or {}).items())
    entries = [b"\0" + string(key.encode()) + b"\1v" for key in keys.split()]
    body = bytes([0xFE, database, 0xFB, len(entries), 0]) + b"".join(entries) if entries else b""
    return b"REDIS0010" + head + body + b"\xff" + bytes(8)


def keys_in(path: str | Path) -> set[str]:
    content = Path(path).read_bytes()
    return {entry.key.decode() for part in EntryParser(len(content)).portions(io.BytesIO(content)) for entry in part}


class Child:
    """In place of a forked child. It does its work at once, and seems to end after ``polls`` more questions."""

    def __init__(self, work: Callable[[Any], bool], polls: int) -> None:
        self.polls, self.exit, self._lines = polls, None, []
        self._end = ChildExit(int(not work(self)))

    def log(self, level: str, text: str) -> None:
        self._lines.append((level, text))

    def log_lines(self) -> list[tuple[str, str]]:
        return self._lines

    def poll(self) -> ChildExit | None:
        self.polls -= 1
        return self.wait() if self.polls < 0 else None

    def wait(self) -> ChildExit:
        self.polls, self.exit = 0, self._end
        return self.exit

    def kill(self) -> None:
        self._end = ChildExit(0, 9)


class Link(PeerConnection):
    """In place of a connection. ``answer`` returns the reply to a command; with None, none ever comes."""

    def __init__(self, answer: Callable[[Sequence[bytes]], object]) -> None:
        self._answer, self._replies, self.is_closed = answer, [], False

    async def ask(self, *commands: Sequence[bytes], ahead: int = 0) -> list[object]:
        await trio.lowlevel.checkpoint()
        self._replies += map(self._answer, commands)
        count = len(commands) - ahead
        replies, self._replies = self._replies[:count], self._replies[count:]
        if None in replies:
            await trio.sleep_forever()
        return replies

    def __enter__(self) -> Link:
        return self

    def __exit__(self, *_exception: object) -> None:
        self.is_closed = True


class Home:
    """The directory, and the latest server in it."""

    def __init__(self, path: Path, monkeypatch: Any, time: FakeClock) -> None:
        self.path, self.clock, self.patch = path, time, monkeypatch
        self._bench: ServerHarness | None = None
        self.synced: list[str] = []
        """The name of the file of each fsync; ``.`` is the directory. The real call is left out, because it is slow."""
        self.children: list[Child] = []
        self.child_polls = 0
        self.peers: dict[int, Callable[[Sequence[bytes]], object]] = {}
        """The answers of other servers, by port. Any other port refuses connections."""
        self.links: list[tuple[int, object, Link]] = []
        """The port and the logins of each connection."""
        for name in ("fsync", "sync_data"):
            monkeypatch.setattr(MACHINE.files, name, self._sync)
        monkeypatch.setattr("cluster.node.data_set.safety.writing.fork_child", self._fork)
        monkeypatch.setattr(PeerConnection, "open", self._open)
        monkeypatch.setattr("cluster.node.server.load_command_table", _shared_table)
        monkeypatch.setattr("cluster.store.acl.access.Catalog", _shared_catalog)

    def _sync(self, descriptor: int) -> None:
        self.synced += _names_of(os.fstat(descriptor).st_ino, self.path) or ["."]

    def _fork(self, _kind: object, work: Callable[[Any], bool], **_names: str) -> Child:
        self.children.append(Child(work, self.child_polls))
        return self.children[-1]

    async def _open(self, _server: Server, _host: str, port: int, *, uses_tls: bool, logins: object = None) -> Link:
        await trio.lowlevel.checkpoint()
        if port not in self.peers:
            raise ConnectionRefusedError(errno.ECONNREFUSED, "refused")
        self.links.append((port, logins, link := Link(self.peers[port])))
        return link

    def create(self, *facts: Facts, keys: str = "", **settings: Any) -> Server:
        """Replace the server, as after a crash, by one that has not read its files."""
        self.close()
        self._bench = ServerHarness(dir=str(self.path), **settings)
        self.server = server = self._bench.server
        self.log: list[str] = []
        self.tasks: list[tuple[Any, ...]] = []
        server.nursery = self
        given(server.log, dict.fromkeys(("notice", "warning"), self.log.append))
        self.forks = calls_of(server, "saving.set_up_child", "saving.saver.count_fork")
        given(server, {"aof_adapter.sync_in_background": self._sync_at_once, "aof_adapter.in_background": _call})
        self.write(keys)
        given(server, *facts)
        return server

    def _sync_at_once(self, descriptor: int, done: Callable[[int], None]) -> None:
        os.close(descriptor)
        done(0)

    def start(self, *facts: Facts, **settings: Any) -> Server:
        """Replace the server by one that has completed its start."""
        server = self.create(*facts, **settings)
        self.loaded = self.run(start.load, server, lambda: None)
        start.complete(server, self.loaded, None)
        return server

    def close(self) -> None:
        if self._bench is not None:
            server = self.server
            server.cluster = server.engine = None
            server.replication.feed.replicas.clear()
            for session in server.sessions.by_id.values():
                session.replica = None
            if server.aof.descriptor >= 0:
                os.close(server.aof.descriptor)
            server.data_locks.release()
            self._bench.close()

    def connect(self, address: str | None = None) -> HarnessClient:
        return self._bench.connect(address)

    def write(self, keys: str) -> None:
        """Give these keys the value ``v``."""
        if keys:
            assert self.connect().ask("MSET", *(word for key in keys.split() for word in (key, "v"))) == b"+OK\r\n"

    def attach(self, port: int, state: ReplicaState = ReplicaState.ONLINE, **announced: Any) -> Replica:
        """Add a replica at ``10.0.0.<port>:<port>``, which gets no stream."""
        session, now_ms = self.connect(f"10.0.0.{port}:50000").session, clock.monotonic_ms()
        announcement = Announcement(port, **{"names_port": True, "greets_like_a_server": True} | announced)
        session.replica = Replica(session, announcement, state, now_ms, now_ms)
        self.server.replication.feed.replicas.append(session.replica)
        return session.replica

    def join(self, **settings: Any) -> EngineHarness:
        """Give the server the state of a cluster, whose engine runs only if the test calls it."""
        cluster = EngineHarness(**settings)
        self.server.cluster, self.server.engine = cluster.state, cluster.engine
        return cluster

    def start_soon(self, *task: Any) -> None:
        self.tasks.append(task)

    def run(self, function: Callable[..., Awaitable[Any]], *arguments: object) -> Any:
        """Return the result of an async function, which runs in virtual time. ``took_s`` is that time."""

        async def main() -> Any:
            time = trio.current_time
            with self.patch.context() as patch, trio.fail_after(600):
                began_ns = clock.SOURCE.monotonic_ns()
                patch.setattr(clock.SOURCE, "monotonic_ns", lambda: began_ns + round(time() * 1e9))
                try:
                    return await function(*arguments)
                finally:
                    self.took_s = round(time(), 3)

        return trio.run(main, clock=trio.testing.MockClock(autojump_threshold=0))

    def run_tasks(self) -> None:
        while self.tasks:
            self.run(*self.tasks.pop(0))

    def logged(self, text: str) -> int:
        return sum(text in line for line in self.log)

    @contextlib.contextmanager
    def failing(self, *calls: str, error: int = errno.EIO) -> Iterator[None]:
        """Make these functions of ``MACHINE.files`` fail."""

        def fail(*_arguments: object, **_more: object) -> None:
            raise OSError(error, os.strerror(error))

        with self.patch.context() as patch:
            for call in calls:
                patch.setattr(MACHINE.files, call, fail)
            yield


def _names_of(inode: int, directory: Path | os.DirEntry[str]) -> list[str]:
    names = []
    for entry in list(os.scandir(directory)):
        if entry.stat().st_ino == inode:
            names.append(entry.name)
        elif entry.is_dir():
            names += [f"{entry.name}/{name}" for name in _names_of(inode, entry)]
    return names


def _call(work: Callable[[], None]) -> None:
    work()
