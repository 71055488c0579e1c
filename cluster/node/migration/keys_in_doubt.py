"""Keeps a key that is deleted at the source of a key-by-key migration from returning from the target.

The target can have a copy of a key that is still here: after a MIGRATE has failed, and after a restart or promotion,
which may have interrupted one. From then on, each key of the open slots that a client writes is *in doubt*. The source
serves such a key even if it is deleted, lists it in CLUSTER GETKEYSINSLOT, and lets MIGRATE delete it at the target.

Nothing else tells a deleted key from a migrated one, so doubts are stored with the data, as lines of the ledger
(ledger_records.py). Only a MIGRATE ends a doubt, and not the end of the migration: a node that forgot one by itself
would migrate the key without a record, and its files or replicas would then take the key for deleted.
"""

from __future__ import annotations

import re
from collections.abc import Collection
from typing import TYPE_CHECKING, Final
from urllib.parse import quote, unquote_to_bytes

from cluster.slots.hashing import key_slot
from cluster.slots.ledger import line_command
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.effects import Housekeeping

if TYPE_CHECKING:
    from cluster.node.server import Server

_LINE: Final = re.compile(rb"(doubt|moved) (\d{1,10}) ([!-~]*)")


class KeysInDoubt:
    """The keys in doubt of one server, each with the index of its database."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.by_slot: dict[int, set[tuple[int, bytes]]] = {}
        self._watched: set[int] = set()

    def in_slot(self, slot: int) -> Collection[tuple[int, bytes]]:
        state = self._server.cluster
        return self.by_slot.get(slot, ()) if state is not None and slot in state.migrating else ()

    def rejects_copy(self, database: Database, key: bytes, command: bytes) -> bool:
        """Return whether the command is a MIGRATE's, and may bring the copy of a key that was deleted here.

        redis-cli's fix abandons a migration, and moves the target's keys back to the owner, with REPLACE if need be.
        """
        state, slot = self._server.cluster, key_slot(key)
        is_mine = state is not None and state.owners[slot] is state.myself
        is_migrated = command.lower() == b"restore-asking" and not self._server.loader.is_loading
        return (
            is_mine and is_migrated and (database.index, key) in self.by_slot.get(slot, ()) and not database.exists(key)
        )

    def watch_open_slots(self) -> None:
        """Note that the target may have copies of keys in the slots that are migrating now."""
        if (state := self._server.cluster) is not None and state.migrating:
            self._watched = set(state.migrating)
            self._server.keyspace.observe(self._key_changed)

    def _key_changed(self, database: Database, key: bytes) -> None:
        server, slot = self._server, key_slot(key)
        assert server.cluster is not None
        self._watched &= server.cluster.migrating.keys()
        is_replayed = server.conditions.is_replica or server.conditions.obeys_master or server.loader.is_loading
        if not self._watched:
            server.keyspace.unobserve(self._key_changed)
        elif slot in self._watched and not (is_replayed or server.keyspace.is_housekeeping):
            self.note(database.index, key, is_in_doubt=True)

    def note(self, index: int, key: bytes, *, is_in_doubt: bool) -> None:
        """Begin or end a doubt, and pass the change on to the replicas and the append-only file."""
        if ((index, key) in self.by_slot.get(key_slot(key), ())) != is_in_doubt:
            line = _line("doubt" if is_in_doubt else "moved", index, key)
            self.apply(line.encode())
            self._server.keyspace.propagate(index, Housekeeping(line_command(line)))

    def apply(self, line: bytes) -> bool:
        """Take a line of the ledger. Return False if it is not about a key."""
        if found := _LINE.fullmatch(line):
            key = unquote_to_bytes(found[3])
            keys = self.by_slot.setdefault(key_slot(key), set())
            (keys.add if found[1] == b"doubt" else keys.discard)((int(found[2]), key))
        return found is not None

    def to_save(self) -> list[str]:
        return [_line("doubt", index, key) for keys in self.by_slot.values() for index, key in sorted(keys)]


def _line(word: str, index: int, key: bytes) -> str:
    return f"{word} {index} {quote(key)}"
