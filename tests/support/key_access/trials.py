"""Runs one request on fresh data in several ways, and reports which keys its handler has used."""

from __future__ import annotations

import enum
import json
import zlib
from collections.abc import Iterator
from typing import Any, Final

import attrs
import pytest

from cluster.gossip.nodes import ClusterHealth
from cluster.gossip.state import new_state
from cluster.slots.hashing import SLOT_COUNT
from cluster.store.acl.users import User
from cluster.store.keyspace.values import mix_value
from tests.support.key_access.recording import Key, Recorder
from tests.support.key_access.requests import LIBRARY, SCRIPT, Request
from tests.support.sessions import HarnessClient, ServerHarness

_CALL: Final = "return redis.call(unpack(ARGV))"
_STATE_DATABASES: Final = 3


class Way(enum.Enum):
    """How a request runs. A queued or blocked request loses its permissions after the first check."""

    DIRECT = enum.auto()
    SCRIPT = enum.auto()
    TRANSACTION = enum.auto()
    BLOCKED = enum.auto()


@attrs.frozen
class Outcome:
    reply: bytes
    used: set[Key]
    changed: dict[Key, bytes]
    has_listed: bool
    effects: list[tuple[int, list[bytes]]]


def secret_of(key: bytes) -> bytes:
    """Return a text that only the value of this key contains. It is a number, so that SORT accepts it."""
    return b"9%010d.5" % zlib.crc32(key)


def all_keys_but(key: bytes) -> list[bytes]:
    """Return ACL rules for all other keys. For ``ab``: ``~``, ``~[^a]*``, ``~a``, ``~a[^b]*`` and ``~ab?*``."""
    escaped = [b"\\%c" % byte for byte in key]
    patterns = [b"".join(escaped) + b"?*"]
    for length, letter in enumerate(escaped):
        start = b"".join(escaped[:length])
        patterns += [start, start + b"[^%b]*" % letter]
    return [b"~" + pattern for pattern in patterns]


def _filling(kind: str, key: str, request: Request) -> Iterator[tuple[Any, ...]]:
    """Yield the commands that create a key for a command of this kind."""
    secret = secret_of(key.encode()).decode()
    members = list(dict.fromkeys([secret, *request.names[:2], *request.keys[:2]]))
    match kind:
        case "hash" | "search":
            yield "HSET", key, "text", secret, "tag", secret, *(word for name in members[1:] for word in (name, 1))
            if kind == "hash" and len(members) > 2:
                yield "HPEXPIRE", key, 500_000, "FIELDS", 1, members[1]
        case "list":
            yield "RPUSH", key, *members
        case "set":
            yield "SADD", key, *members
        case "sortable":
            yield "SADD", key, secret, 1
        case "sorted-set":
            yield "ZADD", key, *(word for name in members for word in (0, name))
        case "geo":
            yield "GEOADD", key, *(word for name in members for word in (1, 1, name))
        case "hyperloglog":
            yield "PFADD", key, secret
        case "stream":
            yield "XADD", key, "1-1", "text", secret
            for group in dict.fromkeys(request.groups):
                yield "XGROUP", "CREATE", key, group, 0
                yield "XREADGROUP", "GROUP", group, members[-1], "STREAMS", key, ">"
        case "json":
            yield "JSON.SET", key, "$", json.dumps({"text": secret, "list": [1, 2], "number": 2, "flag": True})
        case "vector":
            yield from (("VADD", key, "VALUES", 2, 1, 2, name) for name in members)
        case "compared":
            yield "SET", key, next(iter(request.names), secret)
        case "number":
            yield "SET", key, 1
        case _:
            yield "SET", key, secret, "PX", 500_000


class _Target:
    """Stands for the connections of MIGRATE, and accepts every key."""

    selected_database = None

    def __len__(self) -> int:
        return 0

    def get(self, *_address: object) -> _Target:
        return self

    def send(self, data: bytes, timeout_ms: int) -> None:
        pass

    def read_line(self, timeout_ms: int) -> bytes:
        return b"+OK"


class Trials:
    """A server whose data is rebuilt for each run, unless the last run has left it alone."""

    def __init__(self, bench: ServerHarness, monkeypatch: pytest.MonkeyPatch) -> None:
        self._bench = bench
        self.server = server = bench.server
        self._admin = bench.connect()
        self._master = bench.connect()
        self._master.session.is_master_link = True
        self._recorder = Recorder(server, monkeypatch)
        self._effects: list[tuple[int, list[bytes]]] = []
        server.event_loop.export_writes = self._effects.extend
        server.conditions.refresh()
        monkeypatch.setattr(server, "migrate_connections", _Target(), raising=False)
        monkeypatch.setattr("cluster.commands.management.migrate.may_block", lambda _client: False)
        # Each MEMORY PURGE would traverse all of pytest's objects, which takes seconds.
        monkeypatch.setattr(server.collector, "collect_all", lambda: None)
        self.half_cluster = new_state("a" * 40, 1)
        """The state of a node that serves the even slots."""
        for slot in range(0, SLOT_COUNT, 2):
            self.half_cluster.assign_slot(slot, self.half_cluster.myself)
        self.half_cluster.health = ClusterHealth.OK
        self._data: list[tuple[Any, ...]] = []
        self._wakers: list[tuple[Any, ...]] = []
        self._is_fresh = False
        self.script_sha1 = ""
        self.load_code()

    def load_code(self) -> None:
        self._admin.ask("FUNCTION", "LOAD", "REPLACE", LIBRARY)
        self.script_sha1 = self._admin.ask("SCRIPT", "LOAD", SCRIPT).split()[1].decode()

    def prepare(self, kind: str, request: Request, keys: list[str], way: Way) -> None:
        """Choose the data of the following runs. A blocked request gets its data only once it waits."""
        self._data = [command for key in keys for command in _filling(kind, key, request)]
        self._wakers = [("XADD", key, "2-1", "text", secret_of(key.encode())) for key in keys if kind == "stream"]
        if kind == "search":
            schema = "SCHEMA", "text", "TEXT", "tag", "TAG"
            self._data[:0] = [
                ("FT.CREATE", "index", "PREFIX", 1, request.keys[0], *schema),
                ("FT.ALIASADD", "alias", "index"),
            ]
        if way is not Way.BLOCKED:
            self._data, self._wakers = self._data + self._wakers, []
        elif kind != "stream":
            self._data, self._wakers = [], self._data
        self._is_fresh = False

    def _reset(self) -> None:
        if not self._is_fresh:
            self._admin.pipeline(("FLUSHALL",), *self._data)
        self._effects.clear()
        self._recorder.clear()

    def user(self, *rules: bytes) -> User:
        return self.server.acl.with_rules(b"tried", [b"on", b"+@all", b"&*", *rules])

    def run(self, argv: list[bytes], way: Way, user: User | None = None, *, in_cluster: bool = False) -> Outcome:
        self._reset()
        server, client = self.server, self._bench.connect()
        self._recorder.session = client.session
        server.cluster = self.half_cluster if in_cluster else None
        dirty = server.keyspace.dirty
        try:
            reply = self._send(client, argv, way, user or server.acl.default)
        finally:
            server.cluster = None
            server.sessions.close(client.session)
            client.close()
        recorder = self._recorder
        outcome = Outcome(reply, recorder.used(), recorder.changed(), recorder.has_listed, list(self._effects))
        self._is_fresh = server.keyspace.dirty == dirty and not outcome.changed and not outcome.effects
        return outcome

    def _send(self, client: HarnessClient, argv: list[bytes], way: Way, user: User) -> bytes:
        if way is Way.TRANSACTION:
            client.pipeline(("MULTI",), tuple(argv))
            argv = [b"EXEC"]
        elif way is Way.SCRIPT:
            argv = [b"EVAL", _CALL.encode(), b"0", *argv]
        elif way is Way.BLOCKED:
            client.ask(*argv)
            self._recorder.clear()
            client.session.user = user
            self._admin.pipeline(("MULTI",), *self._wakers, ("EXEC",))
            return client.read()
        client.session.user = user
        return client.ask(*argv)

    def digests(self) -> dict[Key, tuple[bytes, int | None]]:
        return {
            (database.index, key): (mix_value(bytes(20), value, expires=False), database.expire_at(key))
            for database in self.server.keyspace.databases[:_STATE_DATABASES]
            for key, value in database.items()
        }

    def replay(self, effects: list[tuple[int, list[bytes]]]) -> None:
        """Run propagated commands on fresh data, as a replica would."""
        self._reset()
        self._master.pipeline(*(words for index, argv in effects for words in (("SELECT", index), tuple(argv))))
        self._is_fresh = not effects
