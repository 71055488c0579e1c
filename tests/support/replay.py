"""The replay invariant: a replica accepts every effect of a master, and ends with the master's complete state.

`DEBUG DIGEST` cannot show that, because like Redis's it omits expiry times, consumer groups and functions.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator
from typing import Any, Final
from unittest.mock import Mock

import pytest

from cluster.base import clock
from cluster.base.native.table import PackedValue
from cluster.node.replication.master_stream import MasterStream
from cluster.node.server import Server
from cluster.store.keyspace.digest import EMPTY_DIGEST
from cluster.store.keyspace.effects import FileOnly
from cluster.store.keyspace.expiring_hashes import ExpiringHash
from cluster.store.keyspace.packed import class_of, unpack
from cluster.store.keyspace.sorted_sets import SortedSetValue
from cluster.store.keyspace.streams import StreamValue
from cluster.store.keyspace.values import mix_value, type_name
from cluster.store.replication.unit_encoding import NO_DATABASE, encode_requests, encode_unit
from tests.support.sessions import ServerHarness

Unit = list[tuple[int, list[bytes]]]
State = dict[tuple[Any, ...], Any]

_LAG_NS: Final = 3_600_123_000_000
"""How much later a replica applies the stream. Effects that depend on the time then give another result."""


def complete_state(server: Server) -> State:
    """Return all that a replica must share with its master.

    That excludes encodings and the times of last use, of keys and of consumers, which each server keeps for itself.
    """
    state: State = {}
    for database in server.keyspace.used.values():
        for key, value in database.items():
            at = database.index, key
            state[*at, "value"] = type_name(value), _content(value)
            state[*at, "expiry"] = database.expire_at(key)
            if isinstance(value, ExpiringHash):
                state.update({(*at, "expiry", field): at_ms for field, at_ms in value.times.items()})
            elif isinstance(value, StreamValue):
                state.update({(*at, *part): content for part, content in _stream_parts(value)})
    for name, library in server.scripting.functions.current.libraries.items():
        state["library", name] = library.code
    for words in [] if server.search is None else server.search.commands():
        state[words[0], words[1]] = words[2:]
    return state


def _content(value: Any) -> object:
    if class_of(value) is SortedSetValue:  # The digest tells -0 from 0, but only one encoding keeps that sign.
        return dict((unpack(value) if type(value) is PackedValue else value).scores.items())
    return mix_value(EMPTY_DIGEST, value, expires=False).hex()


def _stream_parts(stream: StreamValue) -> Iterator[tuple[tuple[Any, ...], Any]]:
    for counter in ("length", "first_id", "last_id", "max_deleted_id", "entries_added"):
        yield (counter,), getattr(stream, counter)
    for name, group in stream.groups.items():
        yield ("group", name), (group.last_id, group.entries_read)
        for each in group.pending.ascending():
            yield ("pending", name, each.entry_id), (each.owner, each.delivered_ms, each.delivery_count)
        for consumer in group.consumers.values():
            yield ("consumer", name, consumer.name), [each.entry_id for each in consumer.pending.ascending()]


def differences(expected: State, found: State) -> list[str]:
    """Describe the first parts in which two states differ."""
    if expected == found:
        return []
    pairs = {part: (expected.get(part, "missing"), found.get(part, "missing")) for part in expected | found}
    return [f"{part}: {one} != {other}"[:300] for part, (one, other) in pairs.items() if one != other][:10]


def follow_master(bench: ServerHarness) -> MasterStream:
    """Make a server a replica after a full sync, and return the stream through which the test is its master."""
    server = bench.server
    server.nursery = Mock()  # No task runs, so none connects.
    server.replication.perform(server.replication.engine.follow_at_start("master.invalid", 6379))
    session = bench.connect().session
    session.is_master_link = session.write_scheduled = True
    session.user = server.acl.superuser
    server.sessions.set_authenticated(session, authenticated=True)
    server.replication.state.adopt_full_sync("a" * 40, 0, 0, 0)
    server.replication.feed.create_backlog()
    server.conditions.refresh()
    return MasterStream(server, session)


class LaggingReplica(ServerHarness):
    """A replica that gets its stream from the test, an hour after the master has sent it."""

    watch = None

    def __init__(self, **settings: Any) -> None:
        super().__init__(**settings)
        self.stream = follow_master(self)
        self.log: list[str] = []
        self.server.log.on_line = lambda _level, text: self.log.append(text)

    def apply(self, data: bytes) -> None:
        with later():
            self.stream.receive(data)
            while self.stream.apply_slice():
                pass

    def problems(self, master: Server) -> list[str]:
        """Describe the commands that have failed here, or else the differences from the master."""
        if self.server.statistics.internal_errors or self.server.statistics.error_replies:
            return self.log or [str(self.server.statistics.errors_by_code)]
        return differences(complete_state(master), complete_state(self.server))


@contextlib.contextmanager
def later() -> Iterator[None]:
    """Put the Unix time ahead by the lag of a replica."""
    unix_ns = clock.SOURCE.unix_ns
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(clock.SOURCE, "unix_ns", lambda: unix_ns() + _LAG_NS)
        yield


def observe_effects(server: Server, observe: Callable[[Unit, bytes | None, bool], object]) -> None:
    """Call ``observe(commands, encoded, is_atomic)`` for all that a server propagates, even if it has no replica."""
    loop = server.event_loop
    replicate, replicate_requests = loop.replicate, loop.replicate_requests

    def on_unit(unit: Unit) -> None:
        observe(unit, None, True)
        replicate(unit)

    def on_requests(requests: Unit, encoded: bytes | None = None) -> None:
        observe(requests, encoded, False)
        replicate_requests(requests, encoded)

    vars(loop).update(replicate=on_unit, replicate_requests=on_requests)
    loop.export_writes = loop.export_writes or (lambda _effects: None)  # It makes the server collect effects.
    server.conditions.refresh()


def units_of(bench: ServerHarness) -> list[Unit]:
    """Return a list that receives each unit of effects from now on."""
    units: list[Unit] = []
    observe_effects(
        bench.server,
        lambda commands, _encoded, is_atomic: units.extend([commands] if is_atomic else [[one] for one in commands]),
    )
    return units


class Recording:
    """The replication stream of a server, from its start."""

    def __init__(self, bench: ServerHarness) -> None:
        self._server = bench.server
        self._pieces: list[bytes] = []
        self._database = NO_DATABASE
        observe_effects(bench.server, self._add)

    def _add(self, commands: Unit, encoded: bytes | None, is_atomic: bool) -> None:
        if commands := [each for each in commands if type(each[1]) is not FileOnly]:
            selected, self._database = self._database, commands[-1][0]
            data = encode_unit(commands, selected) if is_atomic else encode_requests(commands, selected, encoded)
            self._pieces.append(data)

    def check(self) -> None:
        """Assert the invariant. A server that has become a replica propagates nothing of its own."""
        master = self._server
        if master.keyspace.effects:  # The test has done the work of the cron, such as active expiry.
            master.dispatcher.end_unit()
        if master.replication.state.is_replica or not (self._pieces or complete_state(master)):
            return
        with LaggingReplica(databases=len(master.keyspace.databases)) as replica:
            replica.apply(b"".join(self._pieces))
            problems = replica.problems(master)
        assert not problems, "\n".join(["A replica of this server would differ (tests/support/replay.py):", *problems])


@pytest.fixture(autouse=True)
def replayed(request: pytest.FixtureRequest, monkeypatch: pytest.MonkeyPatch) -> None:
    """Check the invariant for each server of the test. A conftest.py or a module imports this fixture."""
    if "without_replay" not in request.fixturenames:
        monkeypatch.setattr(ServerHarness, "watch", staticmethod(lambda bench: Recording(bench).check))


@pytest.fixture
def without_replay() -> None:
    """Exempt a test that changes data without commands, or that measures a server without replicas."""
