"""Client eviction (``maxmemory-clients``): disconnects the largest clients while all clients together use too much.

:class:`ClientUsage` is the memory of one client, ``tot-mem`` in CLIENT LIST. While there is a limit, the checks update
the client's usage before each request. It is also updated when input stays unfinished or output unsent, and once a
second. Clients are evicted before keys.

``_total`` is the sum of ``usage_bytes`` over all normal and Pub/Sub clients. Clients with CLIENT NO-EVICT count, but
are not evicted. The connections to the master and to replicas neither count nor are evicted. As in Redis, clients are
kept in buckets by the power of two of their size, so that an eviction does not have to compare them all.

Without a limit, there is no overhead. While less than half of the limit is used, a pipeline's usage is computed only
for its first request, and in transactions. Replies, watched keys and subscriptions are always added up, because they
can take much more memory than the requests.

Source: networking.c (getClientMemoryUsage, evictClients), server.c (updateClientMemUsageAndBucket).
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from cluster.base.errors import CommandError
from cluster.base.resp.encode import framed_bytes, request_bytes
from cluster.node.memory.meter import CLIENT_BYTES, names_bytes

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

_LIMIT_MIN_BYTES: Final = 128 * 1024
"""The lowest effective limit. It lets a client connect and correct the setting (getClientEvictionLimit)."""
_SMALL_REQUEST_BYTES: Final = 512
"""The room for a request and its reply that always counts. So a small request does not change the sum."""
_BIG_ARGUMENT_BYTES: Final = 32 * 1024
"""From this size on, Redis turns the query buffer itself into the argument. It is empty then (PROTO_MBULK_BIG_ARG)."""
_FRAMING_BYTES_MAX: Final = 8
"""The most that RESP adds to the header or to one argument of a small request."""
_CANDIDATES: Final = 64
"""The number of clients in the highest bucket of which the largest is evicted."""


class ClientUsage:
    """The memory of one client by purpose."""

    def __init__(self, client: Client, ready_bytes: int = -1) -> None:
        """``ready_bytes`` is the size of ``client.out``, if the caller knows it."""
        parser, request, blocked = client.parser, client.request, client.blocked
        self.input: int = parser.buffered_bytes
        self.arguments: int = parser.argument_bytes
        # Redis's query buffer has the running request. It does not have a blocked one, but the requests behind that.
        if blocked is not None:
            first = 1 if blocked.kind == "postponed" else 0
            if client.queued:
                self.input += sum(map(_buffered_bytes, list(client.queued)[first:]))
        elif request is not None:
            self.input += _buffered_bytes(request)
        if request is not None:
            self.arguments += _total_length(request)
        transaction = client.transaction or client.executing
        self.transaction: int = 0 if transaction is None else transaction.queued_bytes()
        self.ready: int = ready_bytes if ready_bytes >= 0 else _total_length(client.out)
        """Replies of the current event-loop iteration."""
        self.unsent: int = client.unsent_bytes
        self.stream = 0 if client.replica is None else client.server.replication.feed.stream_bytes_for(client.replica)
        """Bytes of the replication stream that a replica has not received. All replicas share one buffer for them."""
        # A partly received big value counts in full, because Redis allocates the memory for it at once.
        self.other: int = parser.missing_bulk_bytes + names_bytes(client)

    @property
    def total(self) -> int:
        """The sum, ``tot-mem`` in CLIENT LIST."""
        small = max(self.input + self.arguments + self.ready, _SMALL_REQUEST_BYTES)
        return CLIENT_BYTES + small + self.transaction + self.unsent + self.stream + self.other


def usage_bytes(client: Client, ready_bytes: int) -> int:
    """Return ``ClientUsage.total`` of a client that is not a replica, with a fast path for ordinary requests."""
    in_transaction = client.transaction is not None or client.executing is not None
    if in_transaction or client.blocked is not None or client.parser.pending:
        return ClientUsage(client, ready_bytes).total
    size, request = ready_bytes, client.request
    if request is not None:
        arguments = _total_length(request)
        if size + 2 * arguments + _FRAMING_BYTES_MAX * (len(request) + 1) > _SMALL_REQUEST_BYTES:
            size += arguments + (
                request_bytes(request) if arguments < _BIG_ARGUMENT_BYTES else _buffered_bytes(request)
            )
    return CLIENT_BYTES + max(size, _SMALL_REQUEST_BYTES) + client.unsent_bytes + names_bytes(client)


def _total_length(chunks: list[bytes]) -> int:
    size = 0
    for chunk in chunks:
        size += len(chunk)
    return size


def _buffered_bytes(request: list[bytes]) -> int:
    """Return the size of a request as an array of bulk strings, without big arguments."""
    size = request_bytes(request)
    for word in request:
        if len(word) >= _BIG_ARGUMENT_BYTES:
            size -= framed_bytes(len(word))
    return size


@final
class ClientLimit:
    """The limit ``maxmemory-clients`` of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._buckets: list[dict[Client, None]] = [{} for _ in range(65)]
        """The counted clients, by the bit length of their usage."""
        self._total = 0
        self._served_last: Client | None = None
        self._summed_replies = 0
        self._summed_bytes = 0
        """The size of that client's first ``_summed_replies`` replies, so that a pipeline adds up each only once."""
        self._summed_input = 0
        """That client's ``received_bytes`` at the last check. Another value means that a new pipeline has begun."""
        self._was_over = False
        """The limit was exceeded at the last check with no client left to evict. This is logged once."""
        self.limit_bytes = 0
        """The limit; 0 means none."""
        self.settings_changed()

    def settings_changed(self) -> None:
        """Apply changes of ``maxmemory-clients``, and of ``maxmemory``, of which it may be a percentage."""
        settings = self._server.settings
        wanted = settings.maxmemory_clients
        self.limit_bytes = wanted if wanted >= 0 else settings.maxmemory * -wanted // 100
        if self.limit_bytes:
            self.limit_bytes = max(self.limit_bytes, _LIMIT_MIN_BYTES)
        for bucket in self._buckets:
            for client in list(bucket):
                self.forget(client)
        if self.limit_bytes:
            for client in self._server.sessions.by_id.values():
                self.note(client)

    def note(self, client: Client) -> None:
        """Update a client's usage. If the sum exceeds the limit, have clients evicted before the loop sleeps."""
        if self.limit_bytes:
            self._note(client, _total_length(client.out))

    def _note(self, client: Client, ready_bytes: int) -> None:
        if client.replica is None and not client.is_master_link and not client.closed:
            size = usage_bytes(client, ready_bytes)
            if size != client.usage_bytes:
                self._resize(client, size)
            if self._total > self.limit_bytes:
                self._server.reactor.request_flush()

    def _resize(self, client: Client, size: int) -> None:
        before, client.usage_bytes = client.usage_bytes, size
        self._total += size - before
        if size ^ before > size & before:  # Their highest bits differ.
            self._buckets[before.bit_length()].pop(client, None)
            if size:
                self._buckets[size.bit_length()][client] = None

    def forget(self, client: Client) -> None:
        """Stop counting a client, because it has disconnected or become a replica."""
        self._resize(client, 0)
        if self._served_last is client:
            self._served_last = None

    def check(self, client: Client) -> None:
        """Enforce the limit before a request runs. Raises CommandError if this evicts the client itself.

        The previous client's usage now includes its reply, for which no key must be evicted. If the reply exceeds that
        client's output buffer limit, disconnect the client here, not only before the loop sleeps. Otherwise clients
        served in the same event-loop iteration would see it in CLIENT LIST, or would be evicted because of it.
        """
        last = self._served_last
        if last is not None and last is not client:
            size, server = last.output_bytes(), self._server
            if size >= server.conditions.unlimited_output_bytes and server.sessions.exceeds_hard_limit(last, size):
                server.reactor.output.drop_for_its_output(last)
            else:
                self.note(last)
        if last is not client or len(client.out) < self._summed_replies:
            self._served_last = client
            self._summed_replies = self._summed_bytes = 0
        is_first = self._summed_input != client.received_bytes or last is not client
        self._summed_input = client.received_bytes
        while self._summed_replies < len(client.out):
            self._summed_bytes += len(client.out[self._summed_replies])
            self._summed_replies += 1
        estimate = self._total + self._summed_bytes + names_bytes(client)
        if is_first or client.transaction is not None or estimate > self.limit_bytes // 2:
            self._note(client, self._summed_bytes)
        if self._total > self.limit_bytes:
            self.enforce()
        if client.closed:
            raise CommandError(b"ERR client evicted")

    def _victim(self) -> Client | None:
        for bucket in reversed(self._buckets):
            candidates: list[Client] = []
            for client in reversed(bucket):
                if not client.no_evict:
                    candidates.append(client)
                    if len(candidates) == _CANDIDATES:
                        break
            if candidates:
                return max(candidates, key=lambda candidate: candidate.usage_bytes)
        return None

    def enforce(self) -> None:
        """Disconnect clients, the largest first, until the rest are within the limit. Runs before replies are sent."""
        self._summed_replies = self._summed_bytes = 0
        if not self.limit_bytes or self._total <= self.limit_bytes:
            return
        server = self._server
        while self._total > self.limit_bytes and (client := self._victim()) is not None:
            server.log.notice(f"Evicting client: {server.sessions.describe(client)}")
            server.statistics.evicted_clients += 1
            self.forget(client)
            server.reactor.disconnect(client)
        is_over = self._total > self.limit_bytes
        if is_over and not self._was_over:
            server.log.warning("Over client maxmemory after evicting all evictable clients")
        self._was_over = is_over
