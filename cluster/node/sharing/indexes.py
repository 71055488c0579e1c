"""The definitions and aliases of search indexes as shared records. A value has the words of the command that makes it.

Every node puts the records into effect itself, also a replica. So the stream has no FT command for them, and a
replica without search can follow.

A replica outside the cluster has no records. While one is connected, the master adds all definitions to the stream
after each change, as further arguments of a REPLCONF GETACK, which other servers ignore.

The records are authoritative. An index without a record, as from a data file, is proposed as a new record.
"""

from __future__ import annotations

import contextlib
from typing import TYPE_CHECKING

import msgspec

from cluster.base.errors import CommandError
from cluster.extensions.search.catalog import catalog_of
from cluster.extensions.sharing.engine import SharingEngine
from cluster.node.sharing import INDEXES_NAME, INDEXES_NUMBER
from cluster.node.sharing.kind import SharedKind
from cluster.store.keyspace.effects import ReplicasOnly
from cluster.store.persistence.rdb_imports import INDEXES_FIELD
from cluster.store.persistence.snapshot import encode_indexes

if TYPE_CHECKING:
    from cluster.node.server import Server


def _words_of(value: bytes) -> list[bytes]:
    return msgspec.msgpack.decode(value, type=list[bytes])


class SharedIndexes(SharedKind):
    number = INDEXES_NUMBER
    name = INDEXES_NAME

    def __init__(self, server: Server) -> None:
        super().__init__(server)
        self.engine.invite()
        self._in_effect: object = None
        """The revision of the records and the version of the catalog, when they last agreed."""
        self._in_stream: object = None
        """The version of the catalog and the replicas outside the cluster, when the stream has last got them."""

    def present(self) -> dict[bytes, bytes]:
        """Return the values for the indexes and aliases that the server has."""
        commands = [] if self._server.search is None else self._server.search.commands()
        return {b"%b %b" % (words[0], words[1]): msgspec.msgpack.encode(words) for words in commands}

    def share_change(self, before: dict[bytes, bytes]) -> None:
        """Share what a command has changed since :meth:`present` gave ``before``. On CommandError it is undone."""
        after = self.present()
        changes: dict[bytes, bytes | None] = dict.fromkeys(before.keys() - after.keys())
        changes |= {name: value for name, value in after.items() if before.get(name) != value}
        try:
            if changes:
                self.commit(dict(sorted(changes.items())))
        except CommandError:
            self._apply_records()
            raise

    def _builds_on(self, value: bytes, earlier: bytes) -> bool:
        """FT.ALTER only appends words."""
        words = _words_of(earlier)
        with contextlib.suppress(msgspec.DecodeError):
            return _words_of(value)[: len(words)] == words
        return False

    def forget(self) -> None:
        """Drop all indexes on this node alone, which has left its cluster."""
        assert self._server.cluster is not None
        self.engine = SharingEngine(self._server.cluster)
        self.engine.invite()
        self._apply_records()

    def reconcile(self) -> None:
        """Make the catalog equal to the records. A snapshot or a master's FLUSHALL may have changed it."""
        if not self._server.loader.is_loading and self._in_effect != self._versions():
            self.engine.propose(self.present())
            self._apply_records()
        self._replicate_outside()

    def _replicate_outside(self) -> None:
        server, catalog = self._server, catalog_of(self._server)
        outside = [
            link.session.id
            for link in server.replication.feed.replicas
            if link.announced.reads_any_family and not link.announced.node_id
        ]
        if outside and self._in_stream != (catalog.version, outside) and self._may_write():
            self._in_stream = catalog.version, outside
            command = [b"REPLCONF", b"GETACK", b"*", INDEXES_FIELD, encode_indexes(catalog.commands())]
            server.keyspace.propagate(0, ReplicasOnly(command))
            self._end_writes()

    def _versions(self) -> object:
        return self.engine.records.revision, catalog_of(self._server).version

    def _apply_records(self) -> None:
        try:
            values = sorted(self.engine.records.values().items())
            catalog_of(self._server).replace(_words_of(value) for _name, value in values)
        except msgspec.DecodeError as failure:
            self._server.log.warning(f"The shared indexes are not in effect here, because one is damaged: {failure}")
        self._in_effect = self._versions()
