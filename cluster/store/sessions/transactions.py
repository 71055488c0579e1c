"""The table of watched keys, for WATCH and EXEC (multi.c).

Keys are watched through one observer of the keyspace, which is registered only while a client watches a key.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.store.keyspace.block_dict import GrowingDict, with_room
from cluster.store.keyspace.database import Database
from cluster.store.sessions.session import Session, Watch

if TYPE_CHECKING:
    from cluster.node.server import Server


class WatchTable:
    """The watched keys and the clients that watch them. It observes the keyspace while it is not empty."""

    def __init__(self, server: Server) -> None:
        self._keyspace = server.keyspace
        self._watches: dict[int, GrowingDict[bytes, dict[Session, Watch]]] = {}
        """The watches by the index of their database, by key, and by client."""
        self.key_count = 0
        """The number of watched keys."""
        self._observer = self.key_changed

    def add(self, client: Session, database: Database, key: bytes) -> None:
        """Watch a key: ``client.watch_broken`` is set when it changes."""
        by_key = self._watches.get(database.index)
        by_key = self._watches[database.index] = {} if by_key is None else with_room(by_key)
        watches = by_key.get(key)
        if watches is None:
            watches = by_key[key] = {}
            self.key_count += 1
            if self.key_count == 1:
                self._keyspace.observe(self._observer)
        if client in watches:
            return
        watch = watches[client] = Watch(client, database, key)
        client.watching.append(watch)
        client.watched_bytes += len(key)

    def remove_all(self, client: Session) -> None:
        for watch in client.watching:
            by_key = self._watches[watch.database.index]
            if len(by_key[watch.key]) > 1:
                del by_key[watch.key][client]
            else:
                del by_key[watch.key]
                self.key_count -= 1
        client.watching = []
        client.watched_bytes = 0
        if not self.key_count:
            self._watches.clear()
            self._keyspace.unobserve(self._observer)

    def key_changed(self, database: Database, key: bytes) -> None:
        """Set ``watch_broken`` for the clients that watch a changed key (touchWatchedKey).

        This is the observer of the keyspace. The deletion of a key that was already expired at WATCH is not a change.
        """
        by_key = self._watches.get(database.index)
        if by_key is not None and key in by_key:
            for watch in by_key[key].values():
                if watch.was_expired and key not in database.table:
                    watch.was_expired = False
                else:
                    watch.client.watch_broken = True

    def database_emptied(self, database: Database, successor: Database | None = None) -> None:
        """Break the watches on keys that are about to be removed or replaced (touchAllWatchedKeysInDb).

        FLUSHALL and FLUSHDB remove all keys. SWAPDB replaces them by those of ``successor``. An expired key counts as
        missing.
        """
        for key, watches in self._watches.get(database.index, {}).items():
            goes = key in database.table
            comes = successor is not None and key in successor.table
            if not (goes or comes):
                continue
            comes_expired = comes and successor is not None and successor.is_expired(key)
            for watch in watches.values():
                if watch.was_expired and not comes:
                    watch.was_expired = False
                elif not watch.was_expired and not goes and comes_expired:
                    watch.was_expired = True
                elif not (watch.was_expired and comes_expired):
                    watch.client.watch_broken = True


def discard_transaction(client: Session) -> None:
    """End a client's transaction: forget its queued commands and its watched keys."""
    client.transaction = None
    unwatch_all(client)


def unwatch_all(client: Session) -> None:
    """Remove all watches of ``client`` and reset ``watch_broken``."""
    if client.watching:
        client.server.watches.remove_all(client)
    client.watch_broken = False
