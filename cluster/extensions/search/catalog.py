"""The indexes and aliases of a node (``server.search``).

The catalog observes database 0, and passes each changed key to the indexes whose prefixes match (follower.py). Bulk
changes bypass observers, so call :meth:`Catalog.replace` after a flush, and :meth:`Catalog.rebuild` after a load or a
swap. Indexes are built and freed in time slices. However many commands a request has, it spends no more on building
than BORROWED_US or SMALL_BUILD_COST allow.

:meth:`Catalog.find` returns only complete indexes, which include hidden and expired keys. A query that reads a newly
added field must first pass :meth:`Catalog.wait_until_built`, and every query runs in :meth:`Catalog.after_expiry`.

A query waits for a running build, because applications query right after FT.CREATE and expect no error. Only the
rebuild after a load answers LOADING, which applications already handle at that point. Times are monotonic.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import error
from cluster.base.unexpected_exceptions import attempt
from cluster.extensions.search.cursors import Cursors
from cluster.extensions.search.follower import Follower
from cluster.extensions.search.index import Index
from cluster.extensions.search.long_queries import LongQueries
from cluster.extensions.search.numpy_import import numpy_failure
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.pieces import Result
from cluster.extensions.search.progress import Progress, refusal_for
from cluster.extensions.search.schema import Definition, parse_definition
from cluster.store.keyspace.database import Database
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

MAX_NAMES: Final = 10_000
"""The most indexes and aliases together."""
SLICE_US: Final = 3000
FIRST_SLICE_US: Final = 10_000
"""The time for which the command that defines an index builds it. A small index is then complete with the reply."""
BORROWED_US: Final = 40_000
"""The time for which all commands between two slices together may build."""
WAIT_MS: Final = 4000
"""The longest wait of a query for the build after a load. Many clients give up after 5 s, and learn no reason."""
SMALL_BUILD_COST: Final = 1536 * 1024
"""The work that a transaction does for a build, however slow the machine is. Each byte of the index costs 1."""
_FEW_KEYS: Final = 64
_FIRST_COST: Final = 128 * 1024
"""The same for the command that defines an index, if the database has at most _FEW_KEYS."""
_STEP_COST: Final = 256
"""The further cost of each document, and of each step of the scan."""
PURGE_US: Final = 20_000
"""The time of one step of FT.DROPINDEX DD."""
UNKNOWN_INDEX: Final = b"Unknown index name"
_PURGED_AT_LEAST: Final = 8
_PURGE_GAP_MS: Final = 1000
"""The pause after which a step of FT.DROPINDEX DD belongs to a new request."""
_FREED_AT_ONCE_BYTES: Final = 256 * 1024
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
        self.queries = LongQueries(server)
        self._by_prefix: dict[bytes, dict[bytes, Follower]] = {}
        self._prefix_lengths: dict[int, int] = {}
        """The number of prefixes of each length."""
        self._building: dict[bytes, Follower] = {}
        self._dropped: list[Index] = []
        """The indexes to free."""
        self._has_timer = False
        self._borrowed_us = self._borrowed_cost = 0
        """The time and the work that commands have spent on builds since the last slice."""
        self.progress = Progress(server, self._building)

    # Finding ------------------------------------------------------------------------------------------------

    def follower(self, name: bytes, database: Database, refusal: bytes = UNKNOWN_INDEX) -> Follower:
        """Return the index with this name or alias, complete or not. Raises CommandError(refusal)."""
        follower = self.named(name)
        if follower is None or database is not self._database:
            raise CommandError(refusal)
        return follower

    def queried(self, name: bytes, database: Database) -> Follower:
        """Like :meth:`follower`, but with the error that a query gets."""
        return self.follower(name, database, b"%b: no such index" % name[:128])

    def named(self, name: bytes) -> Follower | None:
        return self.followers.get(self.aliases.get(name, name))

    def index_of(self, name: bytes) -> Index | None:
        """Return the index with this name. It is another object after a drop, a load or a swap."""
        follower = self.followers.get(name)
        return None if follower is None else follower.index

    def find(self, name: bytes, database: Database) -> tuple[Definition, Index]:
        """Return an index for a query. Raises CommandError, also if the index still lacks keys."""
        follower = self.queried(name, database)
        if follower.lacks_keys:
            raise CommandError(refusal_for(follower))
        follower.uses += 1
        return follower.definition, follower.index

    def after_expiry(self, name: bytes, work: Work[Result], budget: Budget) -> Work[Result]:
        """Take the expired fields of hashes out of an index, and then do the work of a query."""
        follower = self.followers[name]
        if keys := follower.keys_with_expired_fields():
            for key in keys:
                # A query that has paused has an old time. With that, it would bring back what a later query has hidden.
                follower.hide_expired_fields(
                    key, clock.unix_ms() if budget.has_paused else self._server.keyspace.now_ms
                )
                self._count(follower)
                if budget.spend():
                    yield
            budget.renew_time()
        return (yield from work)

    def wait_until_built(self, client: Session, follower: Follower, wait_ms: int | None = WAIT_MS) -> bool:
        """Postpone the client's request until a running build ends, and return True if it was postponed.

        If the build follows a load, the client gets a refusal after ``wait_ms``. Raises the refusal as a CommandError
        if the client cannot wait.
        """
        if not may_block(client):
            self._build_up_to(follower, SMALL_BUILD_COST)
            if not self.build_now(follower, BORROWED_US):
                raise CommandError(refusal_for(follower))
            return False

        def forget() -> None:
            follower.waiters.pop(client, None)

        def resume() -> None:
            if client.blocked is blocked:
                self._server.sessions.unblock(client, None)

        def refuse() -> bytes:
            client.queued.popleft()
            text = refusal_for(follower)
            self._server.statistics.count_error(text)
            return error(text)

        wait_ms = wait_ms if self.progress.follows_load(follower) else None
        blocked = postpone(client, None if wait_ms is None else clock.monotonic_ms() + wait_ms, forget)
        blocked.on_timeout = refuse
        follower.waiters[client] = resume
        return True

    # Definitions --------------------------------------------------------------------------------------------

    def define(self, definition: Definition, *, scans: bool = True) -> Follower:
        """Add an index, or extend or replace the one with this name. Raises CommandError."""
        if any(field.vector is not None for field in definition.fields) and (reason := numpy_failure()):
            raise CommandError(b"ERR Vector fields need numpy, but %b" % reason.encode())
        follower = self.followers.get(definition.name)
        if follower is None:
            self._check_room()
        if follower is None or not follower.extend(definition):
            follower = self._begin(definition, scans)
        self._count(follower)
        self.version += 1
        if follower.is_building:
            self._building[definition.name] = follower
            self.progress.began(follower)
            self._start_timer()
        else:
            self._end_building(follower)
        return follower

    def _begin(self, definition: Definition, scans: bool) -> Follower:
        name, follower = definition.name, Follower(definition, self._database, scans=scans)
        if name in self.followers:
            self._retire(self.followers[name])
        self.followers[name] = follower
        for prefix in _shortest(definition.prefixes):
            self._by_prefix.setdefault(prefix, {})[name] = follower
            self._prefix_lengths[len(prefix)] = self._prefix_lengths.get(len(prefix), 0) + 1
        self._server.keyspace.observe(self._key_changed)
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
        if follower.index.memory_bytes > _FREED_AT_ONCE_BYTES:
            self._dropped.append(follower.index)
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
        """Replace all indexes and aliases by those that these commands define.

        Unchanged and extended indexes are kept. Skipped definitions are logged.
        """
        commands = [command for command in commands if len(command) > 2]
        wanted = {command[1]: tuple(command[1:]) for command in commands if command[0] == b"FT.CREATE"}
        aliases = {command[1]: command[2] for command in commands if command[0] == b"FT.ALIASADD"}
        for name, follower in list(self.followers.items()):
            words = follower.definition.words
            if wanted.get(name, ())[: len(words)] != words:
                self.drop(name)
        for alias in [alias for alias, name in self.aliases.items() if aliases.get(alias) != name]:
            self.remove_alias(alias)
        for name, words in wanted.items():
            if name not in self.followers or self.followers[name].definition.words != words:
                with self._skipping_on_error(name):
                    self.build_first(self.define(parse_definition(list(words))))
        for alias, name in aliases.items():
            if name in self.followers and alias not in self.aliases and alias not in self.followers:
                with self._skipping_on_error(alias):
                    self.set_alias(alias, name)

    @contextmanager
    def _skipping_on_error(self, name: bytes) -> Iterator[None]:
        try:
            yield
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
        if database is self._database and not database.keyspace.keeps_value:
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

    def build_first(self, follower: Follower) -> None:
        """Build within the command that has defined an index."""
        if len(self._database) <= _FEW_KEYS:
            self._build_up_to(follower, _FIRST_COST)
        self.build_now(follower, FIRST_SLICE_US)

    def build_now(self, follower: Follower, budget_us: int) -> bool:
        """Build within a command, as far as earlier commands have left time. Return whether the index is complete."""
        if follower.is_building and self._borrowed_us < BORROWED_US:
            began_us = clock.monotonic_us()
            self._build(follower, began_us + min(budget_us, BORROWED_US - self._borrowed_us))
            self._borrowed_us += clock.monotonic_us() - began_us
        return not follower.is_building

    def _build_up_to(self, follower: Follower, most_cost: int) -> None:
        """Build without a time limit, up to a fixed cost. A large build pays that only once."""
        began_us = clock.monotonic_us()
        while follower.is_building and max(follower.borrowed_cost, self._borrowed_cost) < most_cost:
            before_bytes = follower.counted_bytes
            self._build(follower, 0)
            cost = _STEP_COST + max(follower.counted_bytes - before_bytes, 0)
            follower.borrowed_cost += cost
            self._borrowed_cost += cost
        self._borrowed_us += clock.monotonic_us() - began_us

    def _build(self, follower: Follower, deadline_us: int) -> None:
        is_complete = follower.build(deadline_us)
        self._count(follower)
        if is_complete:
            self._end_building(follower)

    def _end_building(self, follower: Follower) -> None:
        self._building.pop(follower.definition.name, None)
        self.progress.ended(follower)
        waiters, follower.waiters = follower.waiters, {}
        for waiter in waiters.values():
            attempt(self._server.report_exception, waiter)

    def _start_timer(self) -> None:
        if not self._has_timer:
            self._has_timer = True
            self._server.timers.call_at(clock.monotonic_ms() + 1, self._run_slice)

    def _run_slice(self) -> None:
        """Free a dropped index, or else build indexes round-robin, so that a small one never waits for a large one."""
        self._has_timer, self._borrowed_us, self._borrowed_cost = False, 0, 0
        try:
            if self._dropped:
                self._free(clock.monotonic_us() + SLICE_US // 2)
            if self._building and not self._server.loader.is_loading:
                name = next(iter(self._building))
                follower = self._building[name] = self._building.pop(name)
                self._build(follower, clock.monotonic_us() + SLICE_US)
                self.progress.log()
        finally:
            if self._dropped or self._building:
                self._start_timer()

    def _free(self, deadline_us: int) -> None:
        while self._dropped and clock.monotonic_us() < deadline_us:
            index = self._dropped.pop()
            while len(index):
                index.remove(next(reversed(index.by_number)).key)
                if clock.monotonic_us() >= deadline_us:
                    break
            if len(index):
                self._dropped.append(index)

    # Deleting documents -------------------------------------------------------------------------------------

    def delete_some(self, follower: Follower, most: int, admits: Callable[[bytes], bool] | None) -> bool:
        """Delete documents that pass a test of ``admits_of``, for one step. Return whether none is left.

        A step also deletes as many documents as clients have added since the last one. So the steps come to an end.
        """
        now_us, (left, last_ms) = clock.monotonic_us(), follower.purged
        added = max(len(follower.index) - left, 0) if now_us // 1000 - last_ms < _PURGE_GAP_MS else 0
        found = follower.index.keys()
        keys = list(islice(found if admits is None else filter(admits, found), added + most))
        count = 0
        for count, key in enumerate(keys, 1):
            self._delete(key)
            if count >= added + _PURGED_AT_LEAST and clock.monotonic_us() >= now_us + PURGE_US:
                break
        follower.purged = len(follower.index), clock.monotonic_ms()
        return count == len(keys) < added + most

    def drop_with_documents(self, follower: Follower, admits: Callable[[bytes], bool] | None) -> None:
        """Drop an index and delete its documents without yielding. The index goes first, to avoid updating it."""
        keys = dict.fromkeys(key for key in follower.covered_keys() if admits is None or admits(key))
        self.drop(follower.definition.name)
        for key in keys:
            self._delete(key)

    def _delete(self, key: bytes) -> None:
        try:
            self._database.delete(key, lazily=True)
            self._server.keyspace.propagate(0, [b"UNLINK", key])
            self._database.notify("g", b"del", key)
        except Exception:
            self._server.fail_stop()


def _shortest(prefixes: Iterable[bytes]) -> list[bytes]:
    """Return the prefixes without those that begin with another one, so that a key has at most one of them."""
    kept: list[bytes] = []
    for prefix in sorted(prefixes):
        if not (kept and prefix.startswith(kept[-1])):
            kept.append(prefix)
    return kept
