"""The search queries for which a graceful shutdown waits.

Other commands end before a shutdown can begin, but a long query runs in time slices. Later queries do not prolong the
wait, because steady traffic would then delay every shutdown until its timeout.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client


class RunningQueries:
    """The queries that were running at one moment."""

    def __init__(self, clients: Iterable[Client]) -> None:
        self._queries = [(client, query) for client in clients if (query := _query_of(client)) is not None]

    def are_answered(self) -> bool:
        """Return whether all have ended, and a durable shard holds none of their replies."""
        self._queries = [
            (client, query)
            for client, query in self._queries
            if not client.closed and (_query_of(client) is query or client.out or client.held_bytes)
        ]
        return not self._queries


def _query_of(client: Client) -> list[bytes] | None:
    """Return the query that the client waits for, including one that is about to restart."""
    if client.blocked is None:
        return None
    if client.blocked.kind == "resuming" and client.queued and client.last_command.startswith(b"ft."):
        return client.queued[0]
    return client.request if client.blocked.kind in ("query", "shards", "cursor") else None
