"""Computes ``used_memory``, which ``maxmemory`` limits, without querying an allocator.

It counts keys and values (base/native/table.py), clients and their buffers, the buffers of replication, the AOF and the
cluster bus, script sources, tracked keys, the ACL log, search indexes, and values awaiting lazy freeing
(store/keyspace/reclaim.py).

As in Redis, it excludes the program itself, Lua and OpenSSL. It also excludes replies that are sent at the end of the
current event-loop iteration, because notifications about evicted keys would otherwise cause more evictions.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base.machine import MACHINE
from cluster.store.keyspace.reclaim import RECLAIMER

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

SERVER_BYTES: Final = 128 << 10
"""A fixed amount for the parts of a server that stay small: settings, users, statistics and logs."""
CLIENT_BYTES: Final = 2800
"""The memory of an idle client: session, parser, socket object and table entries (from the RSS of 3,000 clients)."""
_NAME_BYTES: Final = 160
"""The memory of a watched key or a subscription besides its text: the entries in the tables of client and server."""
_BLOCKED_KEY_BYTES: Final = 400
"""The memory of a key that a client waits for, besides its text. Each such key has a queue of clients."""
_QUEUED_BYTES: Final = 200
"""The memory of the objects of a command in a transaction."""


class MemoryMeter:
    """The used memory of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.startup_bytes = 0
        """The used memory when the server began to serve."""
        self.program_bytes = 0
        """The other memory that the process had allocated by then: interpreter, modules and command table."""
        self.peak_bytes = 0

    def note_start(self) -> None:
        """Take note that the server is complete, and has no data yet."""
        self.startup_bytes = self.used_bytes()
        self.program_bytes = max(MACHINE.process.resident_bytes()[1] - self.startup_bytes, 0)

    def used_bytes(self) -> int:
        """Return the used memory, and update the peak."""
        server = self._server
        used = SERVER_BYTES + server.keyspace.table_bytes() + self.clients_bytes() + self.links_bytes()
        used += server.replication.feed.buffer_bytes + server.aof.buffer_bytes + server.tracking.memory_bytes
        used += server.scripting.cached_bytes + server.scripting.library_bytes()
        used += server.acl.log.text_bytes + RECLAIMER.counted_bytes()
        used += server.slow_log.text_bytes + server.large_requests.text_bytes + server.large_replies.text_bytes
        used += self.indexes_bytes() + (0 if server.migrations is None else server.migrations.buffer_bytes)
        self.peak_bytes = max(self.peak_bytes, used)
        return used

    def needed_bytes(self) -> int:
        """Estimate the ``maxmemory`` that a successor needs, at most this node's own. Brief buffers do not count."""
        server, settings = self._server, self._server.settings
        size = SERVER_BYTES + server.keyspace.table_bytes() + self.indexes_bytes() + server.scripting.library_bytes()
        size += CLIENT_BYTES * len(server.sessions.by_id)
        size += min(server.replication.feed.buffer_bytes, settings.repl_backlog_size)
        return min(size, settings.maxmemory or size)

    def indexes_bytes(self) -> int:
        search = self._server.search
        return 0 if search is None else search.memory_bytes + search.cursors.memory_bytes

    def clients_bytes(self) -> int:
        """Return the memory that clients other than replicas keep from one event-loop iteration to the next."""
        totals = self._server.sessions.totals
        totals.update()
        return totals.memory_bytes

    def links_bytes(self) -> int:
        """Return the memory of the buffers of the cluster bus."""
        size = 0
        if self._server.cluster is not None:
            for node in self._server.cluster.nodes.values():
                for link in (node.link, node.inbound_link):
                    if link is not None:
                        size += link.send_buffer_allocated_bytes
        return size


def retained_bytes(client: Client) -> int:
    """Return the memory that a client keeps from one event-loop iteration to the next."""
    size = CLIENT_BYTES + client.unsent_bytes + names_bytes(client)
    if client.parser.pending:
        size += client.parser.buffered_bytes + client.parser.argument_bytes
    if client.transaction is not None:
        size += client.transaction.queued_bytes() + _QUEUED_BYTES * len(client.transaction.queue)
    if client.partial_value is not None:
        size += client.partial_value.memory_bytes()
    if client.blocked is not None:
        for request in [client.request or [], *client.queued]:
            for word in request:
                size += len(word)
    return size


def names_bytes(client: Client) -> int:
    """Return the memory of a client's own names, watched keys, subscriptions, tracked prefixes and awaited keys."""
    size = len(client.name) + len(client.lib_name) + len(client.lib_version)
    size += _NAME_BYTES * len(client.watching) + client.watched_bytes
    if client.subscriptions is not None:
        size += client.subscriptions.text_bytes
        for names in client.subscriptions.names.values():
            size += _NAME_BYTES * len(names)
    if client.tracking is not None:
        size += _NAME_BYTES * len(client.tracking.prefixes) + client.tracking.prefix_bytes
    if client.blocked is not None:
        size += _BLOCKED_KEY_BYTES * len(client.blocked.keys)  # Their texts count with the request.
    return size
