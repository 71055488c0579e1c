"""The query coordinator, which blocks the client and gathers partial results until every hash slot is covered.

Each round assigns every missing slot to one master, so no document is returned twice. A master answers only for the
slots that it serves, and the rest are retried. If a slot is migrating key by key from A to B, A answers first and lists
its keys, and the next round asks B for the others. Keys move only from A to B, so each is in exactly one result.

A master that is still building the index says so at once and is polled again, which renews the timeout. Waiting there
would occupy a connection that queries on other indexes need. If the index is dropped meanwhile, the request restarts,
and gets the same error as a new one.

Long queries can occupy all ordinary connections to a master. A further query then tries the express lane, where the
master gives it one time slice, and queues for an ordinary connection only if that is not enough.

Times are monotonic milliseconds, and sets of slots are integer bitmaps.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import TYPE_CHECKING, Final

import msgspec

from cluster.base import clock
from cluster.base.errors import CommandError
from cluster.base.resp.encode import error
from cluster.extensions.search.catalog import WAIT_MS, catalog_of
from cluster.extensions.search.cluster.messages import ShardRequest, ShardResponse, to_bitmap, to_bits
from cluster.extensions.search.cluster.shard import PURGE, answer, command_for, is_about
from cluster.extensions.search.long_queries import INTERNAL_ERROR, LongQuery
from cluster.slots.ranges import ALL_SLOT_BITS, bits_to_ranges
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node

COLLECT_MS: Final = 10_000
"""The time for which a query waits for a master that answers no request of this node."""
COLLECT_MS_MAX: Final = 60_000
"""The time for which it waits behind other long queries."""
RETRY_MS: Final = 20
BUILD_RETRY_MS: Final = 100
"""The longest pause between two rounds that wait for a build. The first ones are shorter."""
RETRIES_MAX: Final = 50
"""The most rounds after a master has left out a slot."""
_RANGES_SHOWN: Final = 8
_IN_TRANSACTION: Final = b"ERR A transaction or script cannot use an index that spans several shards"
_NO_LOGIN: Final = (
    b"refuses this node's login. Set masterauth and masteruser on all nodes, for a user with +@search ~*,"
    b" or set cluster-share-users yes"
)
_PERMANENT_ERRORS: Final = {
    "NOAUTH": _NO_LOGIN,
    "NOPERM": _NO_LOGIN,
    "ERR unknown command": b"cannot search with this node: it runs Redis or Valkey",
}
"""The beginnings of the replies after which a further round is of no use, with their explanations."""

Finish = Callable[[list[bytes]], bytes | None]
"""Makes the reply from the parts, or blocks the client again. May raise CommandError."""


def collect(client: Session, request: ShardRequest, finish: Finish) -> None:
    """Block a client until the partial results cover all slots. Raises CommandError."""
    if not may_block(client):
        raise CommandError(_IN_TRANSACTION)
    _Collection(client, request, finish).begin()


class _Collection:
    """The partial results of one request."""

    def __init__(self, client: Session, request: ShardRequest, finish: Finish) -> None:
        assert client.server.cluster is not None
        self._client, self._server, self._state = client, client.server, client.server.cluster
        needs_commit = client.server.shard.is_durable_client(client)
        self._request = msgspec.structs.replace(request, needs_commit=needs_commit)
        self._is_purge = request.argv[0] == PURGE
        self._finish = finish
        self._missing = ALL_SLOT_BITS
        self._targets: dict[int, str] = {}
        """The masters that the next round asks in place of the owners of these slots."""
        self._skipped: set[bytes] = set()
        self._parts: list[tuple[int, bytes]] = []
        self._awaited: dict[Node, Callable[[], None]] = {}
        """The masters of this round that have not answered. Each function cancels the request."""
        self._retry_reason = b""
        """The first reason why this round has left out a slot."""
        self._meets_build = False
        """True if a master has reported a build in this round."""
        self._refusal = b""
        """The error of such a master, if its build follows a load."""
        self._began_ms = clock.monotonic_ms()
        self._retries = 0
        self._catalog = catalog_of(self._server)
        self._blocked = BlockedState("shards", None, lambda: None, self._cancel)
        self._latest_ms = self._began_ms + COLLECT_MS_MAX
        self._timer = self._server.timers.call_at(self._began_ms + COLLECT_MS, self._check_time)

    def begin(self) -> None:
        self._server.sessions.block(self._client, self._blocked)
        self._ask_all()

    def _ask_all(self) -> None:
        if self._client.blocked is not self._blocked:
            return
        importing: dict[str, int] = {}
        for slot, node_id in self._targets.items():
            importing[node_id] = importing.get(node_id, 0) | 1 << slot
        owned = self._missing & ~sum(importing.values())
        self._targets, self._retry_reason, self._meets_build, self._refusal = {}, b"", False, b""
        for node in self._state.nodes.values():
            extra = importing.get(node.node_id, 0)
            if slots := (owned & to_bits(node.slots) if node.slot_count else 0) | extra:
                self._ask(node, slots, extra)
        if not self._awaited:
            self._retry_reason = self._retry_reason or b"no master serves them"
            self._end_round()

    def _ask(self, node: Node, slots: int, importing: int) -> None:
        server = self._server
        request = msgspec.structs.replace(
            self._request, slots=to_bitmap(slots), importing=to_bitmap(importing), skipped_keys=frozenset(self._skipped)
        )
        if node.is_myself:  # The requests to the other shards are sent first.
            timer = server.timers.call_at(clock.monotonic_ms(), lambda: self._answer_here(node, request))
            self._awaited[node] = timer.cancel
            server.reactor.let_tasks_run()
        elif node.is_suspected or not node.has_address:
            self._retry_reason = self._retry_reason or _name(node) + b" is not reachable"
        else:
            self._send(node, request, is_express=server.peer_requests.is_saturated(node))

    def _send(self, node: Node, request: ShardRequest, *, is_express: bool) -> None:
        request = msgspec.structs.replace(request, only_if_short=is_express)
        command, take = (command_for(request), msgspec.msgpack.encode(request)), partial(self._take, node, request)
        self._awaited[node] = self._server.peer_requests.send(node, command, take, is_express=is_express)

    def _answer_here(self, myself: Node, request: ShardRequest) -> None:
        server, catalog, take = self._server, self._catalog, partial(self._take, myself, request)

        def end(result: ShardResponse | CommandError | None, _used_ms: int = 0) -> None:
            if result is None:
                result = ShardResponse(obstacle=b"is busy, or serves no data")
            take(ShardResponse(error=result.message) if isinstance(result, CommandError) else result)

        if server.scripting.is_busy or server.loader.is_loading or server.conditions.refuses_data:
            end(None)
            return
        server.keyspace.renew_time()
        try:
            found = catalog.queries.start(
                partial(answer, server, request), lambda: catalog.index_of(request.argv[1]), end
            )
        finally:
            if server.keyspace.effects:
                server.dispatcher.end_unit()
        if isinstance(found, LongQuery):
            self._awaited[myself] = partial(catalog.queries.cancel, found)
        else:
            take(found)

    def _take(self, node: Node, request: ShardRequest, reply: object) -> None:
        """Process a master's answer, or the error in its place."""
        del self._awaited[node]
        found = _decoded(node, reply)
        if isinstance(reply, bytes):
            self._catalog.queries.answered_ms[node.node_id] = clock.monotonic_ms()
        if found.error:
            self._end(error(found.error))
            return
        if found.is_long and request.only_if_short:
            self._send(node, request, is_express=False)
            return
        asked = to_bits(request.slots)
        migrating = {slot: target for slot, target in found.migrating.items() if slot >= 0 and asked >> slot & 1}
        complete = asked & to_bits(found.complete)
        self._missing &= ~complete
        self._targets |= migrating
        self._skipped.update(found.covered_keys)
        if found.part is not None:
            self._parts.append((asked & -asked, found.part))
        self._meets_build |= bool(found.building)
        if found.follows_load and not self._is_purge:
            self._refusal = self._refusal or found.building
        if found.has_more or found.building:
            self._renew_time()
        if (asked & ~complete).bit_count() > len(migrating) and not (found.has_more or found.building):
            self._retry_reason = self._retry_reason or b"%b %b" % (_name(node), found.obstacle)
        if not self._awaited:
            self._end_round()

    def _renew_time(self) -> None:
        """Restart the timeout. A build or a deletion may continue as long as it makes progress."""
        self._timer.cancel()
        self._latest_ms = clock.monotonic_ms() + COLLECT_MS_MAX
        self._timer = self._server.timers.call_at(clock.monotonic_ms() + COLLECT_MS, self._check_time)

    def _end_round(self) -> None:
        waited_ms = clock.monotonic_ms() - self._began_ms
        if not self._missing:
            self._conclude()
        elif self._retry_reason and not self._is_purge and self._has_lost_index():
            self._begin_again()
        elif self._retry_reason and self._retries == RETRIES_MAX:
            self._end(self._coverage_error(self._retry_reason))
        elif self._refusal and waited_ms >= WAIT_MS:
            self._end(error(self._refusal))
        else:
            self._retries += bool(self._retry_reason)
            build_ms = min(1 + waited_ms // 4, BUILD_RETRY_MS) if self._meets_build else 0
            pause_ms = RETRY_MS if self._retry_reason else build_ms
            self._server.timers.call_at(clock.monotonic_ms() + pause_ms, self._ask_all)

    def _has_lost_index(self) -> bool:
        follower = self._catalog.followers.get(self._request.argv[1])
        return follower is None or not is_about(self._request, follower)

    def _begin_again(self) -> None:
        assert self._client.request is not None
        self._cancel()
        self._client.queued.appendleft(self._client.request)
        self._server.sessions.unblock(self._client, None)

    def _conclude(self) -> None:
        self._blocked.cancel()
        try:
            reply = self._finish([part for _lowest_slot, part in sorted(self._parts)])
        except CommandError as failure:
            reply = error(failure.message)
        except Exception:
            self._server.report_exception()
            reply = error(INTERNAL_ERROR)
        if reply is not None:
            self._end(reply)

    def _end(self, reply: bytes) -> None:
        self._cancel()
        if reply.startswith(b"-"):
            self._server.statistics.count_error(reply[1:-2])
        self._client.shows_data = True  # In a durable shard, the reply waits until this node's part is committed.
        self._server.sessions.unblock(self._client, reply)

    def _cancel(self) -> None:
        self._timer.cancel()
        for cancel in self._awaited.values():
            cancel()

    def _check_time(self) -> None:
        """End the query, unless the masters that it awaits are working through other queries."""
        now_ms, answered_ms = clock.monotonic_ms(), self._catalog.queries.answered_ms
        heard_ms = {
            node: now_ms if node.is_myself else answered_ms.get(node.node_id, self._began_ms) for node in self._awaited
        }
        due_ms = min(min(heard_ms.values(), default=now_ms) + COLLECT_MS, self._latest_ms)
        if now_ms < due_ms:
            self._timer = self._server.timers.call_at(due_ms, self._check_time)
        elif heard_ms:
            self._end(
                self._coverage_error(_name(min(heard_ms, key=heard_ms.__getitem__)) + b" has not answered in time")
            )
        else:
            self._end(self._coverage_error(self._retry_reason or b"the query timed out"))

    def _coverage_error(self, reason: bytes) -> bytes:
        ranges = bits_to_ranges(self._missing)
        shown = ",".join(map(str, ranges[:_RANGES_SHOWN])) + ",..." * (len(ranges) > _RANGES_SHOWN)
        return error(b"CLUSTERDOWN The result would lack the slots %b: %b" % (shown.encode(), reason))


def _decoded(node: Node, reply: object) -> ShardResponse:
    if isinstance(reply, ShardResponse):
        return reply
    if isinstance(reply, bytes):
        try:
            return msgspec.msgpack.decode(reply, type=ShardResponse)
        except msgspec.DecodeError as damage:
            reply = damage
    for beginning, explanation in _PERMANENT_ERRORS.items():
        if str(reply).startswith(beginning):
            return ShardResponse(error=b"ERR The result would be partial: %b %b" % (_name(node), explanation))
    return ShardResponse(obstacle=b"fails: " + str(reply)[:200].encode(errors="replace"))


def _name(node: Node) -> bytes:
    return f"master {node.ip}:{node.port}".encode(errors="replace")
