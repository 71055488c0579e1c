"""Runs long queries in time slices, so that the node can serve other clients in between.

The first slice runs inside the command, so a short query never gets here. At most PAUSED_MAX paused queries keep their
rows; any further one discards its first slice and queues. The oldest query gets two of every three slices, so that
queries finish one after another, and all slices while the paused queries together exceed the row limit of one query.

Only a query's own slices count towards its timeout, and expiry is evaluated as of its arrival. If something that it
depends on changes, such as its index, the request restarts. Times are monotonic milliseconds.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final, TypeAlias

import attrs

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import error
from cluster.extensions.search import parts
from cluster.extensions.search.pacing import Work, finished
from cluster.extensions.search.parts import Budget
from cluster.extensions.search.pieces import BATCH, Result
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

PAUSED_MAX: Final = 4
INTERNAL_ERROR: Final = b"ERR The query has failed because of an internal error. See the node's log"

Dependencies: TypeAlias = Callable[[], object] | None
"""Returns the values that must not change. None: the request cannot restart, as after taking a cursor's rows."""


@attrs.define(eq=False)
class LongQuery:
    """A query that has used up its first time slice."""

    begin: Callable[[Budget], Work[Any]]
    dependencies: Dependencies
    end: Callable[[Any, int], None]
    """Gets the result, a CommandError, or None if a dependency has changed; and the time of all time slices."""
    budget: Budget
    work: Work[Any]
    preconditions: object = None
    now_ms: int = 0
    """The time of the keyspace at the arrival."""


class LongQueries:
    def __init__(self, server: Server) -> None:
        self._server = server
        self.paused: list[LongQuery] = []
        """The admitted queries, the oldest first."""
        self.waiting: dict[LongQuery, None] = {}
        self.answered_ms: dict[str, int] = {}
        """For each master, the time of its last answer to a request of this node."""
        self._garbage: list[list[Any]] = []
        """The rows of ended queries. To free them at once would take longer than a time slice."""
        self._slice_count = 0
        self._has_timer = False

    def reply(
        self,
        client: Session,
        begin: Callable[[Budget], Work[bytes]],
        dependencies: Dependencies,
        *,
        goes_first: bool = False,
    ) -> bytes | None:
        """Return the reply that the work makes, or block the client until then. Raises CommandError."""
        if not may_block(client):
            return finished(begin(Budget()))
        reply = self.start(
            begin, dependencies, lambda result, ms: self._release(client, result, ms), goes_first=goes_first
        )
        if not isinstance(reply, LongQuery):
            return reply
        kind = "cursor" if dependencies is None else "query"
        self._server.sessions.block(client, BlockedState(kind, None, lambda: None, lambda: self.cancel(reply)))
        return None

    def _release(self, client: Session, result: bytes | CommandError | None, used_ms: int) -> None:
        server = self._server
        assert client.request is not None
        if result is None:
            client.queued.appendleft(client.request)
        elif 0 <= server.settings.slowlog_log_slower_than <= used_ms * 1000:
            server.slow_log.add(client, client.request, used_ms * 1000)
        if isinstance(result, CommandError):
            server.statistics.count_error(result.message)
            result = error(result.message)
        client.shows_data = True  # In a durable shard, the reply waits until the writes of the pauses are committed.
        server.sessions.unblock(client, result)

    def start(
        self,
        begin: Callable[[Budget], Work[Result]],
        dependencies: Dependencies,
        end: Callable[[Result | CommandError | None, int], None],
        *,
        goes_first: bool = False,
    ) -> Result | LongQuery:
        """Run a first time slice. Return the result, or the query for which ``end`` gets it. Raises CommandError."""
        budget = Budget(slice_ms=self._server.time_slices.query_slice_ms)
        work = begin(budget)
        try:
            next(work)
        except StopIteration as finished:
            result: Result = finished.value
            return result
        budget.pause()
        query = LongQuery(begin, dependencies, end, budget, work, now_ms=self._server.keyspace.now_ms)
        query.preconditions = self._preconditions(query)
        if len(self.paused) < PAUSED_MAX and not self.waiting:
            self.paused.append(query)
        else:
            work.close()
            query.budget = Budget(slice_ms=self._server.time_slices.query_slice_ms)
            query.budget.pause()
            query.work = begin(query.budget)
            self.waiting = {query: None} | self.waiting if goes_first else self.waiting
            self.waiting[query] = None
        self._start_timer(clock.monotonic_ms() + 1)
        return query

    def _preconditions(self, query: LongQuery) -> object:
        server = self._server
        if query.dependencies is None:
            return None
        refusals = server.conditions.refuses_data, server.conditions.refuses_reads
        return server.scripting.is_busy, server.loader.is_loading, refusals, query.dependencies()

    def cancel(self, query: LongQuery) -> None:
        """Cancel a query, and admit the next waiting one."""
        query.work.close()
        self.waiting.pop(query, None)
        if query in self.paused:
            self.paused.remove(query)
            self._garbage += query.budget.lists
            if self.waiting:
                self.paused.append(next(iter(self.waiting)))
                del self.waiting[self.paused[-1]]

    def _start_timer(self, due_ms: int) -> None:
        if not self._has_timer:
            self._has_timer = True
            self._server.timers.call_at(due_ms, self._run_slice)

    def _run_slice(self) -> None:
        self._has_timer = False
        began_ms = clock.monotonic_ms()
        try:
            if self._garbage:
                self._free(began_ms + self._server.time_slices.query_slice_ms)
            elif self.paused:
                self._advance(self._next())
        finally:
            if self.paused or self._garbage:
                self._start_timer(began_ms + 1)

    def _free(self, until_ms: int) -> None:
        while self._garbage:
            del self._garbage[-1][-BATCH:]
            if not self._garbage[-1]:
                self._garbage.pop()
            elif clock.monotonic_ms() >= until_ms:
                return

    def _next(self) -> LongQuery:
        self._slice_count += 1
        oldest, *others = self.paused
        is_full = sum(query.budget.used_bytes for query in self.paused) > parts.RESULT_BYTES_MAX
        return (
            oldest if is_full or not others or self._slice_count % 3 else others[self._slice_count // 3 % len(others)]
        )

    def _advance(self, query: LongQuery) -> None:
        keyspace, result = self._server.keyspace, None
        script_ms, keyspace.now_ms = keyspace.now_ms, query.now_ms
        query.budget.resume()
        try:
            if self._preconditions(query) == query.preconditions:
                next(query.work)
                return
        except StopIteration as finished:
            result = finished.value
        except CommandError as failure:
            result = CommandError(failure.message)  # The traceback would keep the rows.
        except Exception:
            self._server.report_exception()
            result = CommandError(INTERNAL_ERROR)
        finally:
            query.budget.pause()
            keyspace.now_ms = script_ms if self._server.scripting.is_busy else clock.unix_ms()
        self.cancel(query)
        query.end(result, query.budget.used_ms)
