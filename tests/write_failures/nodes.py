"""A master and a replica in the test's process, each with an append-only file, and the state of their data."""

from __future__ import annotations

import contextlib
import os
import shlex
from pathlib import Path
from typing import Any, Final, NoReturn
from unittest.mock import Mock

from cluster.node.cron import Cron
from cluster.node.persistence.aof_loading import load_slices
from cluster.store.persistence.added_types import ADDED_TYPES
from cluster.store.persistence.aof_manifest import Manifest
from tests.support.fake_clock import FakeClock
from tests.support.global_state import reset_reclaimer
from tests.support.replay import State, complete_state, follow_master
from tests.support.sessions import NodeExited, ServerHarness

_AOF_NAME: Final = "appendonly.aof.1.incr.aof"


class Node(ServerHarness):
    """A server that appends its writes to a file in ``directory``."""

    def __init__(self, directory: Path, **settings: Any) -> None:
        reset_reclaimer()  # After an interrupted FLUSHALL, the next server would take other steps.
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
        reset_reclaimer()


class Master(Node):
    """A master whose replica only collects the replication stream."""

    def __init__(self, directory: Path, time: FakeClock, **settings: Any) -> None:
        super().__init__(directory, **settings)
        self._time = time
        self.server.replication.feed.create_backlog()
        self.server.conditions.refresh()
        self._replica = self.connect()
        capabilities = [b"eof", b"psync2", b"any-family", *(kind.capability for kind in ADDED_TYPES)]
        self._replica.ask("REPLCONF", "listening-port", 0, *(word for each in capabilities for word in ("capa", each)))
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
        self._stream = follow_master(self)

    def apply(self, data: bytes) -> None:
        self._stream.receive(data)
        while self._stream.apply_slice():
            pass


def state_of(bench: ServerHarness) -> State:
    return complete_state(bench.server)


def state_after_stream(directory: Path, stream: bytes, **settings: Any) -> State:
    """Return the state of a replica that has applied this stream."""
    with Replica(directory, **settings) as replica:
        replica.apply(stream)
        assert replica.server.statistics.internal_errors == 0, replica.log
        return state_of(replica)


class _Restarted(ServerHarness):
    watch = None  # Its data comes from a file, not from commands that a replica would get.


def state_after_restart(directory: Path, aof: bytes, **settings: Any) -> State:
    """Return the state of a server that has loaded this append-only file."""
    (directory / "appendonlydir").mkdir(exist_ok=True)
    (directory / "appendonlydir" / _AOF_NAME).write_bytes(aof)
    with _Restarted(dir=str(directory), aof_load_truncated=False, **settings) as bench:
        log: list[str] = []
        bench.server.log.on_line = lambda _level, text: log.append(text)
        bench.server.aof.directory.manifest = Manifest().with_incr("appendonly.aof")
        with contextlib.suppress(NodeExited):
            for _ in load_slices(bench.server):
                pass
        assert not (bench.server.loader.is_loading or bench.server.statistics.internal_errors), " | ".join(log)
        return state_of(bench)
