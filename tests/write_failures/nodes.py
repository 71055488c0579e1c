"""A master and a replica in the test's process, each with an append-only file, and the state of their data."""

from __future__ import annotations

import contextlib
import os
import shlex
from pathlib import Path
from typing import Any, Final, NoReturn
from unittest.mock import Mock

from cluster.keyspace.reclaim import RECLAIMER, Reclaimer
from cluster.native.members import ABANDONED
from cluster.node.cron import Cron
from cluster.node.persistence.aof_loading import load_slices
from cluster.node.replication.master_stream import MasterStream
from cluster.persistence.aof_manifest import Manifest
from tests.support.fake_clock import FakeClock
from tests.support.sessions import NodeExited, ServerHarness
from tests.support.wire import decode

_AOF_NAME: Final = "appendonly.aof.1.incr.aof"


def _reset_reclaimer() -> None:
    """Give RECLAIMER the state that it has in a new process.

    All servers of the test's process share it. An interrupted FLUSHALL leaves containers or wrong counts there, with
    which the next server would take other steps.
    """
    ABANDONED.clear()
    RECLAIMER.queue.clear()
    vars(RECLAIMER).update(vars(Reclaimer()), queue=RECLAIMER.queue)


class Node(ServerHarness):
    """A server that appends its writes to a file in ``directory``."""

    def __init__(self, directory: Path, **settings: Any) -> None:
        _reset_reclaimer()
        super().__init__(appendonly=True, appendfsync="no", enable_debug_command="yes", **settings)
        for row in self.server.commands.all_rows():  # Nodes may share the table, and each must take the same steps.
            row.reset_statistics()
        self.server.nursery = Mock()
        self.log: list[str] = []
        self.server.log.on_line = lambda _level, text: self.log.append(text)
        self._aof_path = directory / f"{type(self).__name__}.aof"
        self.server.aof.descriptor = os.open(self._aof_path, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        self.server.conditions.refresh()
        self.aof = b""
        """The content of the file at the last :meth:`note_output`."""

    def note_output(self) -> None:
        """Note what has left the process. Nothing leaves after the exit, although the test's process unwinds."""
        if not self.has_exited:
            self.aof = self._aof_path.read_bytes()

    def _exit(self) -> NoReturn:
        self.note_output()
        self.has_exited = True
        raise NodeExited

    def close(self) -> None:
        os.close(self.server.aof.descriptor)
        with contextlib.suppress(Exception, NodeExited):  # A node that has exited may be in any state.
            super().close()
        _reset_reclaimer()


class Master(Node):
    """A master whose replica only collects the replication stream."""

    def __init__(self, directory: Path, time: FakeClock, **settings: Any) -> None:
        super().__init__(directory, **settings)
        self._time = time
        self.server.replication.feed.create_backlog()
        self.server.conditions.refresh()
        self._replica = self.connect()
        assert self._replica.ask("PSYNC", self.server.replication.state.replid, 1).startswith(b"+CONTINUE")
        self.stream = b""
        self.client = self.connect()

    def note_output(self) -> None:
        if not self.has_exited:
            self.stream += self._replica.read()
        super().note_output()

    def perform(self, script: str) -> bytes:
        """Send the requests between semicolons, each line as a pipeline, and return the replies. See cases.py."""
        replies = b""
        for line in filter(None, map(str.strip, script.split("\n"))):
            first, _, rest = line.partition(" ")
            if first == "wait":
                self._time.pass_ms(int(rest))
            elif first == "expire":
                self.server.timers.call_at(0, Cron(self.server)._expire_slice)
                self.server.timers.run_due(1)
                self.run()
            elif first == "another":
                replies += self.connect().pipeline(*requests_of(rest))
            else:
                replies += self.client.pipeline(*requests_of(line))
        return replies


def requests_of(line: str) -> list[tuple[bytes, ...]]:
    """Split a line into requests. Words are quoted as in a shell, and may have Python's escapes."""
    return [
        tuple(word.encode().decode("unicode_escape").encode("latin-1") for word in shlex.split(request))
        for request in line.split(";")
    ]


class Replica(Node):
    """A replica that gets its stream from the test."""

    def __init__(self, directory: Path, **settings: Any) -> None:
        super().__init__(directory, **settings)
        assert self.connect().ask("REPLICAOF", "master.invalid", 6379) == b"+OK\r\n"  # No task runs, so none connects.
        session = self.connect().session
        session.is_master_link = session.write_scheduled = True
        session.user = self.server.acl.superuser
        self.server.replication.state.adopt_full_sync("a" * 40, 0, 0, 0)
        self.server.replication.feed.create_backlog()
        self.server.conditions.refresh()
        self._stream = MasterStream(self.server, session)

    def apply(self, data: bytes) -> None:
        self._stream.receive(data)
        while self._stream.apply_slice():
            pass


def state_of(bench: ServerHarness) -> list[Any]:
    """Return the digest of the data, and what the digest leaves out: expiry times, groups, functions and indexes."""
    client, keyspace = bench.connect(), bench.server.keyspace
    state: list[Any] = [keyspace.digest().hex()]
    for database in keyspace.databases:
        for key, value in sorted(database.items()):
            state.append((key, database.expire_at(key)))
            if hasattr(value, "times"):
                state += sorted((field, at_ms) for field in value.fields if (at_ms := value.expire_at(field)))
            elif hasattr(value, "groups"):
                state.append(_without_activity(decode(client.ask("XINFO", "STREAM", key, "FULL"))))
    # These come last, because a request makes a master that is over maxmemory evict its keys.
    state.append(client.ask("FUNCTION", "LIST", "WITHCODE"))
    if bench.server.search is not None and bench.server.search.followers:
        state.append(client.ask("FT._DEFINITIONS"))
    return state


def _without_activity(reply: Any) -> Any:
    """Drop the fields of XINFO STREAM that Redis does not replicate exactly either."""
    if not isinstance(reply, list):
        return reply
    local = (b"seen-time", b"active-time", b"entries-read", b"lag")
    return [_without_activity(part) for at, part in enumerate(reply) if not (at and reply[at - 1] in local)]


def state_after_stream(directory: Path, stream: bytes, **settings: Any) -> list[Any]:
    """Return the state of a replica that has applied this stream."""
    with Replica(directory, **settings) as replica:
        replica.apply(stream)
        assert replica.server.statistics.internal_errors == 0, replica.log
        return state_of(replica)


def state_after_restart(directory: Path, aof: bytes, **settings: Any) -> list[Any]:
    """Return the state of a server that has loaded this append-only file."""
    (directory / "appendonlydir").mkdir(exist_ok=True)
    (directory / "appendonlydir" / _AOF_NAME).write_bytes(aof)
    with ServerHarness(dir=str(directory), aof_load_truncated=False, **settings) as bench:
        bench.server.aof.directory.manifest = Manifest().with_incr("appendonly.aof")
        for _ in load_slices(bench.server):
            pass
        bench.server.loader.end_loading()
        return state_of(bench)
