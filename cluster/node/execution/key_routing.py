"""Routes a client's request or a script's command for which slot_maps.py has no quick answer.

In a slot that is being migrated, the outcome depends on the number of keys that this node lacks. A count of None means
that the request would put a key into another database, whose keys may have been migrated already. Such a request gets
TRYAGAIN. A key in doubt (node/migration/keys_in_doubt.py) never counts as missing.

Source: getNodeByQuery in cluster.c of Valkey 9.1.
"""

from __future__ import annotations

from collections.abc import Collection
from itertools import pairwise
from typing import TYPE_CHECKING

from cluster.slots.hashing import key_slot
from cluster.slots.routing import Outcome, Request, route
from cluster.store.keyspace.database import Database
from cluster.store.keyspace.strings import parse_int64
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.redirections import readonly_flag
from cluster.store.sessions.registry import Command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.execution.script_calls import ScriptRun

Doubts = Collection[tuple[int, bytes]]


def route_keys(
    client: Session, cmd: Command, argv: list[bytes], keys: list[bytes], slot: int, request: int, run: ScriptRun | None
) -> Outcome:
    """Route a command of ``client``, which is the script's own session if ``run`` is given.

    ``request`` has the flags of :class:`Request` that only the caller knows, such as those about writes.
    """
    server = client.server
    cluster = server.cluster
    assert cluster is not None
    first_slot = slot if slot >= 0 else key_slot(keys[0])
    request |= _routing_flags(client if run is None else run.caller, cmd, first_slot)
    if first_slot not in cluster.migrating and first_slot not in cluster.importing:
        return route(cluster, request, keys, slot, 0, server.settings)
    doubts = server.keys_in_doubt.in_slot(first_slot)
    if run is None:
        missing = _missing_in_request(client, cmd, argv, keys, doubts)
    else:
        missing = _missing_in_script(client.db, cmd, argv, keys, run.keys_here(client.db.index), doubts)
    outcome = Outcome.TRY_AGAIN if missing is None else route(cluster, request, keys, slot, missing, server.settings)
    if run is not None and outcome is Outcome.HERE:
        run.keys_here(client.db.index).update(keys)
    return outcome


def _routing_flags(client: Session, cmd: Command, slot: int) -> int:
    request = readonly_flag(client, slot)
    if client.asking or cmd.implies_asking:
        request |= Request.ASKING
    if cmd.is_shard_pubsub:
        request |= Request.SHARD_PUBSUB
    if not cmd.uses_only_keys and cmd.name == b"migrate":
        request |= Request.MIGRATE
    return request


def _missing_in_request(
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


def _missing_in_script(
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
