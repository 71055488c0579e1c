"""The table of watched keys, for WATCH and EXEC (multi.c).

Keys are watched through one observer of the keyspace, which is registered only while a client watches a key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.keyspace.database import Database
from cluster.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server


class WatchTable:
    """The watched keys and the clients that watch them. It observes the keyspace while it is not empty."""

    def __init__(self, server: Server) -> None:
        self._keyspace = server.keyspace
        self._watchers: dict[tuple[int, bytes], list[Session]] = {}

    @property
    def key_count(self) -> int:
        """The number of watched keys."""
        return len(self._watchers)

    def add(self, client: Session, database: Database, key: bytes) -> None:
        """Watch a key: ``client.watch_broken`` is set when it changes."""
        if (database, key) in client.watching:
            return
        client.watching[database, key] = database.is_expired(key)
        client.watched_bytes += len(key)
        self._watchers.setdefault((database.index, key), []).append(client)
        self._keyspace.observe(self.key_changed)

    def remove_all(self, client: Session) -> None:
        """Remove all watches of ``client``."""
        for database, key in client.watching:
            watchers = self._watchers[database.index, key]
            watchers.remove(client)
            if not watchers:
                del self._watchers[database.index, key]
        client.watching.clear()
        client.watched_bytes = 0
        client.watch_broken = False
        if not self._watchers:
            self._keyspace.unobserve(self.key_changed)

    def key_changed(self, database: Database, key: bytes) -> None:
        """Set ``watch_broken`` for the clients that watch a changed key (touchWatchedKey).

        This is the observer of the keyspace. The deletion of a key that was already expired at WATCH is not a change.
        """
        for client in self._watchers.get((database.index, key), ()):
            if client.watching.get((database, key)) and key not in database.table:
                client.watching[database, key] = False
                continue
            client.watch_broken = True

    def database_emptied(self, database: Database, successor: Database | None = None) -> None:
        """Break the watches on keys that are about to be removed or replaced (touchAllWatchedKeysInDb).

        FLUSHALL and FLUSHDB remove all keys. SWAPDB replaces them by those of ``successor``. An expired key counts as
        missing.
        """
        for (index, key), clients in self._watchers.items():
            if index != database.index:
                continue
            goes = key in database.table
            comes = successor is not None and key in successor.table
            comes_expired = comes and successor is not None and successor.is_expired(key)
            for client in clients if goes or comes else ():
                was_expired = client.watching.get((database, key), False)
                if was_expired and not comes:
                    client.watching[database, key] = False
                elif not was_expired and not goes and comes_expired:
                    client.watching[database, key] = True
                elif not (was_expired and comes_expired):
                    client.watch_broken = True


def discard_transaction(client: Session) -> None:
    """End a client's transaction: forget its queued commands and its watched keys."""
    client.transaction = None
    unwatch_all(client)


def unwatch_all(client: Session) -> None:
    """Remove all watches of ``client`` and reset ``watch_broken``."""
    if client.watching:
        client.server.watches.remove_all(client)
    client.watch_broken = False
