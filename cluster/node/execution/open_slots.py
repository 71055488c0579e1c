"""Counts the keys of a request that this node lacks, which decide the routing in a slot that is being migrated.

A count of None means that the request would put a key into another database, whose keys may have been migrated already.
Such a request gets TRYAGAIN. A key in doubt (node/migration/keys_in_doubt.py) never counts as missing.

Source: getNodeByQuery in cluster.c of Valkey 9.1.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import pairwise

from cluster.gossip.state import ClusterState
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.strings import parse_int64
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import Session

Doubts = Collection[tuple[int, bytes]]


def is_open(state: ClusterState, slot: int) -> bool:
    """Return whether a slot is migrating or importing."""
    return slot in state.migrating or slot in state.importing


def missing_in_request(
    client: Session, cmd: Command, argv: list[bytes], keys: list[bytes], doubts: Doubts
) -> int | None:
    """Count the missing ``keys`` of a client's request. Those of EXEC are the keys of its queue."""
    database = client.db
    if len(database.keyspace.databases) == 1:
        return _missing_in(database, keys, doubts)
    if client.transaction is None:
        return _missing_in_databases(database, [(cmd, argv)], doubts)
    # The queue may have a SELECT, so only EXEC looks for the keys.
    return _missing_in_databases(database, client.transaction.queue, doubts) if cmd.is_exec else 0


def missing_in_script(
    database: Database, cmd: Command, argv: list[bytes], keys: list[bytes], keys_here: set[bytes], doubts: Doubts
) -> int | None:
    """Count the missing ``keys`` of a script's command.

    ``keys_here`` has the keys that the script may use. Such a key has not moved, even if the script has deleted it.
    """
    if len(database.keyspace.databases) > 1 and _writes_to_other_database(database, cmd, argv):
        return None
    return _missing_in(database, [key for key in keys if key not in keys_here], doubts)


def _missing_in(database: Database, keys: list[bytes], doubts: Doubts) -> int:
    return sum(not database.contains(key) and (database.index, key) not in doubts for key in keys)


def _missing_in_databases(
    database: Database, requests: list[tuple[Command, list[bytes]]], doubts: Doubts
) -> int | None:
    """Count the missing keys of requests that begin in ``database``, and may have SELECT."""
    databases = database.keyspace.databases
    missing = 0
    for cmd, argv in requests:
        if cmd.name == b"select" and (index := parse_int64(argv[1])) is not None and 0 <= index < len(databases):
            database = databases[index]
        if _writes_to_other_database(database, cmd, argv):
            return None
        missing += _missing_in(database, keys_of(cmd, argv), doubts)
    return missing


def _writes_to_other_database(database: Database, cmd: Command, argv: list[bytes]) -> bool:
    return cmd.name == b"move" or (cmd.name == b"copy" and _names_other_database(argv[3:], database))


def _names_other_database(options: list[bytes], database: Database) -> bool:
    return any(word.lower() == b"db" and parse_int64(text) != database.index for word, text in pairwise(options))
