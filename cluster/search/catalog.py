"""The indexes and aliases of a node: ``server.search``.

Role        Observes database 0, and hands each changed key to the indexes with one of its prefixes (follower.py).
            Builds new indexes and frees dropped ones in slices, between which the node serves its clients.
Invariants  :meth:`Catalog.find` returns only complete indexes. They include hidden slots and expired keys.
            Keys that come or go without observers need a call: :meth:`Catalog.replace` after a flush, and
            :meth:`Catalog.rebuild` after a load or a swap.
Units       Monotonic ms and µs.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Sequence
from functools import partial
from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster import clock
from cluster.errors import CommandError
from cluster.housekeeping import attempt
from cluster.keyspace.database import Database
from cluster.search.cursors import Cursors
from cluster.search.follower import Follower
from cluster.search.index import Index
from cluster.search.schema import Definition, parse_definition
from cluster.sessions.blocking import may_block
from cluster.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

MAX_NAMES: Final = 10_000
"""The most indexes and aliases together."""
SLICE_US: Final = 3000
FIRST_SLICE_US: Final = 10_000
"""The time for which the command that defines an index builds it. A small index is then complete with the reply."""
UNKNOWN_INDEX: Final = b"Unknown index name"
_FREED_AT_ONCE: Final = 32
_ALIAS_BYTES: Final = 128


def catalog_of(server: Server) -> Catalog:
    """Return the catalog of a server, which the first call creates."""
    if server.search is None:
        server.search = Catalog(server)
    return server.search


def postpone(client: Session, until_ms: int | None, on_cancel: Callable[[], None] = lambda: None) -> BlockedState:
    """Block a client with its request at the front of its queue, so that the request passes all checks again."""
    assert client.request is not None
    client.queued.appendleft(client.request)
    blocked = BlockedState("postponed", until_ms, lambda: None, on_cancel)
    client.server.sessions.block(client, blocked)
    return blocked


class Catalog:
    """The indexes and aliases of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._database = server.keyspace.databases[0]
        self.followers: dict[bytes, Follower] = {}
        self.aliases: dict[bytes, bytes] = {}
        """The name of the index for each alias."""
        self.version = 0
        """Grows with each change of a definition or an alias."""
        self.memory_bytes = 0
        """The memory of all indexes and aliases, without dropped ones."""
        self.cursors = Cursors()
        self._by_prefix: dict[bytes, dict[bytes, Follower]] = {}
        self._prefix_lengths: dict[int, int] = {}
        """The number of prefixes of each length."""
        self._building: dict[bytes, Follower] = {}
        self._dropped: list[tuple[Index, list[bytes]]] = []
        """The indexes to free, each with the keys that it still has."""
        self._has_timer = False

    # Finding ------------------------------------------------------------------------------------------------

    def follower(self, name: bytes, database: Database, refusal: bytes = UNKNOWN_INDEX) -> Follower:
        """Return the index with this name or alias, complete or not. Raises CommandError(refusal)."""
        follower = self._named(name)
        if follower is None or database is not self._database:
            raise CommandError(refusal)
        return follower

    def _named(self, name: bytes) -> Follower | None:
        return self.followers.get(self.aliases.get(name, name))

    def find(self, name: bytes, database: Database) -> tuple[Definition, Index]:
        """Return an index for a query. Completes it first, however long that takes. Raises CommandError."""
        follower = self.follower(name, database, b"%b: no such index" % name[:128])
        self.build(follower, None)
        follower.uses += 1
        try:
            follower.hide_expired_fields()
        finally:
            self._count(follower)
        return follower.definition, follower.index

    def is_building(self, name: bytes) -> bool:
        """Return whether there is such an index, and it is not complete."""
        follower = self._named(name)
        return follower is not None and follower.is_building

    def wait_until_built(self, client: Session, name: bytes) -> bool:
        """Postpone the client's request while the index is being built, and return True if it was postponed."""
        follower = self._named(name)
        if follower is None or not follower.is_building or not may_block(client):
            return False

        def forget() -> None:
            follower.waiters.pop(client, None)

        def resume() -> None:
            if client.blocked is blocked:
                self._server.sessions.unblock(client, None)

        blocked = postpone(client, None, forget)
        follower.waiters[client] = resume
        return True

    # Definitions --------------------------------------------------------------------------------------------

    def define(self, definition: Definition, *, scans: bool = True) -> Follower:
        """Add an index, or replace the one with this name. Raises CommandError."""
        name = definition.name
        if name not in self.followers:
            self._check_room()
        follower = Follower(definition, self._database, scans=scans)
        if name in self.followers:
            self._retire(self.followers[name])
        self.followers[name] = follower
        for prefix in _shortest(definition.prefixes):
            self._by_prefix.setdefault(prefix, {})[name] = follower
            self._prefix_lengths[len(prefix)] = self._prefix_lengths.get(len(prefix), 0) + 1
        self._server.keyspace.observe(self._key_changed)
        self._count(follower)
        self.version += 1
        if follower.is_building:
            self._building[name] = follower
            self._start_timer()
        return follower

    def drop(self, name: bytes) -> None:
        """Remove an index and its aliases."""
        self._retire(self.followers.pop(name))
        self.cursors.close_all(name)
        for alias in [alias for alias, target in self.aliases.items() if target == name]:
            self.remove_alias(alias)
        if not self.followers:
            self._server.keyspace.unobserve(self._key_changed)
        self.version += 1

    def _retire(self, follower: Follower) -> None:
        name = follower.definition.name
        for prefix in _shortest(follower.definition.prefixes):
            del self._by_prefix[prefix][name]
            if not self._by_prefix[prefix]:
                del self._by_prefix[prefix]
            self._prefix_lengths[len(prefix)] -= 1
            if not self._prefix_lengths[len(prefix)]:
                del self._prefix_lengths[len(prefix)]
        self.memory_bytes -= follower.counted_bytes
        self._end_building(follower)
        if len(follower.index) > _FREED_AT_ONCE:
            self._dropped.append((follower.index, list(follower.index.keys())))
            self._start_timer()

    def set_alias(self, alias: bytes, name: bytes) -> None:
        """Let an alias stand for the index with this name. Raises CommandError."""
        if alias not in self.aliases:
            self._check_room()
            self.memory_bytes += _ALIAS_BYTES + len(alias)
        self.aliases[alias] = name
        self.version += 1

    def remove_alias(self, alias: bytes) -> None:
        del self.aliases[alias]
        self.memory_bytes -= _ALIAS_BYTES + len(alias)
        self.version += 1

    def _check_room(self) -> None:
        if len(self.followers) + len(self.aliases) >= MAX_NAMES:
            raise CommandError(b"Maximum number of indexes and aliases (%d) reached" % MAX_NAMES)

    def commands(self) -> list[list[bytes]]:
        """Return the commands that create all indexes and aliases."""
        indexes = [[b"FT.CREATE", *follower.definition.words] for follower in self.followers.values()]
        return indexes + [[b"FT.ALIASADD", alias, name] for alias, name in self.aliases.items()]

    def replace(self, commands: Iterable[Sequence[bytes]]) -> None:
        """Have exactly the indexes and aliases of such commands. Equal indexes stay. Logs what it must skip."""
        commands = [command for command in commands if len(command) > 2]
        wanted = {command[1]: tuple(command[1:]) for command in commands if command[0] == b"FT.CREATE"}
        aliases = {command[1]: command[2] for command in commands if command[0] == b"FT.ALIASADD"}
        for name in [
            name for name, follower in self.followers.items() if wanted.get(name) != follower.definition.words
        ]:
            self.drop(name)
        for alias in [alias for alias, name in self.aliases.items() if aliases.get(alias) != name]:
            self.remove_alias(alias)
        for name, words in wanted.items():
            if name not in self.followers:
                self._try(name, partial(self._define_by, words))
        for alias, name in aliases.items():
            if name in self.followers and alias not in self.aliases and alias not in self.followers:
                self._try(alias, partial(self.set_alias, alias, name))

    def _define_by(self, words: Sequence[bytes]) -> None:
        self.define(parse_definition(list(words)))

    def _try(self, name: bytes, action: Callable[[], None]) -> None:
        try:
            action()
        except CommandError as refusal:
            self._server.log.warning(f"Skipping the search index {name[:128]!r}: {refusal.message!r}")
        except Exception:
            self._server.report_exception()

    def rebuild(self) -> None:
        """Build all indexes anew, because database 0 has other keys."""
        version = self.version
        for follower in list(self.followers.values()):
            self.define(follower.definition)
        self.version = version

    # Following ----------------------------------------------------------------------------------------------

    def _key_changed(self, database: Database, key: bytes) -> None:
        if database is self._database:
            for length in self._prefix_lengths:
                if length <= len(key) and (followers := self._by_prefix.get(key[:length])):
                    for follower in followers.values():
                        follower.update(key)
                        self._count(follower)

    def _count(self, follower: Follower) -> None:
        size = follower.memory_bytes
        if size > follower.counted_bytes:
            self._server.memory_limit.end_credit()  # An index can grow by far more than the size of a request.
        self.memory_bytes += size - follower.counted_bytes
        follower.counted_bytes = size

    # Work in slices -----------------------------------------------------------------------------------------

    def build(self, follower: Follower, budget_us: int | None) -> None:
        """Go on building an index for this time. None: until it is complete."""
        if follower.is_building:
            is_complete = follower.build(None if budget_us is None else clock.monotonic_us() + budget_us)
            self._count(follower)
            if is_complete:
                self._end_building(follower)

    def _end_building(self, follower: Follower) -> None:
        self._building.pop(follower.definition.name, None)
        waiters, follower.waiters = follower.waiters, {}
        for waiter in waiters.values():
            attempt(self._server.report_exception, waiter)

    def _start_timer(self) -> None:
        if not self._has_timer:
            self._has_timer = True
            self._server.timers.call_at(clock.monotonic_ms() + 1, self._run_slice)

    def _run_slice(self) -> None:
        """Free a dropped index, or else build the next one in turn. So a small index never waits for a large one."""
        self._has_timer = False
        try:
            if self._dropped:
                self._free(clock.monotonic_us() + SLICE_US // 2)
            if self._building and not self._server.loader.is_loading:
                name = next(iter(self._building))
                follower = self._building[name] = self._building.pop(name)
                self.build(follower, SLICE_US)
        finally:
            if self._dropped or self._building:
                self._start_timer()

    def _free(self, deadline_us: int) -> None:
        while self._dropped and clock.monotonic_us() < deadline_us:
            index, keys = self._dropped.pop()
            for _ in range(min(len(keys), _FREED_AT_ONCE)):
                index.remove(keys.pop())
            if keys:
                self._dropped.append((index, keys))

    # Deleting documents -------------------------------------------------------------------------------------

    def delete_documents(self, follower: Follower, count: int, admits: Callable[[bytes], bool] | None) -> int:
        """Delete up to ``count`` documents that pass a test of ``admits_of``, as UNLINK would; return how many."""
        database, keyspace = self._database, self._server.keyspace
        keys = follower.index.keys()
        keys = list(islice(keys if admits is None else filter(admits, keys), count))
        for key in keys:
            database.delete(key, lazily=True)
            keyspace.propagate(0, [b"UNLINK", key])
            database.notify("g", b"del", key)
        return len(keys)


def _shortest(prefixes: Iterable[bytes]) -> list[bytes]:
    """Return the prefixes without those that begin with another one, so that a key has at most one of them."""
    kept: list[bytes] = []
    for prefix in sorted(prefixes):
        if not (kept and prefix.startswith(kept[-1])):
            kept.append(prefix)
    return kept
