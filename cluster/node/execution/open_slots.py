"""Routing for requests to a slot that is being migrated: in a cluster with several databases, and in scripts.

Source: getNodeByQuery in cluster.c of Valkey 9.1.
"""

from __future__ import annotations

from collections.abc import Callable
from itertools import pairwise

from cluster.gossip.nodes import Node
from cluster.gossip.state import ClusterState
from cluster.keyspace.database import Database
from cluster.keyspace.strings import parse_int64
from cluster.sessions.key_positions import keys_of
from cluster.sessions.registry import Command
from cluster.slots.hashing import key_slot
from cluster.slots.routing import Outcome, Refusal, Request, RoutingPolicy, Serve, route


def route_in_databases(
    state: ClusterState,
    request: Request,
    policy: RoutingPolicy,
    database: Database,
    requests: list[tuple[Command, list[bytes]]],
) -> Outcome[Node]:
    """Route a request, or all ``requests`` of a transaction, which begin in ``database``."""
    slot = key_slot(request.keys[0])
    if slot not in state.migrating and slot not in state.importing:
        return route(state, request, database.contains, policy)
    has_key = _key_test(database, requests)
    return Refusal.TRY_AGAIN if has_key is None else route(state, request, has_key, policy)


def route_in_script(
    state: ClusterState,
    request: Request,
    policy: RoutingPolicy,
    database: Database,
    call: tuple[Command, list[bytes]],
    keys_here: set[tuple[int, bytes]],
) -> Outcome[Node]:
    """Route a command of a script. ``keys_here`` has the keys that the script may use, each with its database.

    Such a key has not moved, even if the script has deleted it. The keys of a command that may run are added.
    """
    slot = key_slot(request.keys[0])
    if slot not in state.migrating and slot not in state.importing:
        return route(state, request, database.contains, policy)
    if len(database.keyspace.databases) > 1 and _key_test(database, [call]) is None:
        return Refusal.TRY_AGAIN
    index = database.index
    outcome = route(state, request, lambda key: (index, key) in keys_here or database.contains(key), policy)
    if outcome is Serve.HERE:
        keys_here.update((index, key) for key in request.keys)
    return outcome


def _key_test(database: Database, requests: list[tuple[Command, list[bytes]]]) -> Callable[[bytes], bool] | None:
    """Return ``has_key`` for ``route``, which calls it for each key in order. A transaction can have SELECT.

    Return None if a request would put a key into another database, whose keys may have been moved already.
    """
    databases = database.keyspace.databases
    homes: list[Database] = []
    for cmd, argv in requests:
        if cmd.name == b"select" and (index := parse_int64(argv[1])) is not None and 0 <= index < len(databases):
            database = databases[index]
        if cmd.name == b"move" or (cmd.name == b"copy" and _names_other_database(argv[3:], database)):
            return None
        homes += [database] * len(keys_of(cmd, argv))
    remaining = iter(homes)
    return lambda key: next(remaining).contains(key)


def _names_other_database(options: list[bytes], database: Database) -> bool:
    return any(word.lower() == b"db" and parse_int64(text) != database.index for word, text in pairwise(options))
