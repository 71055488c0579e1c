"""Decides for the search command handlers whether a request involves other nodes, and routes it if so.

A ``Part`` is one shard's partial result. ``Work`` is a generator that yields where the query may pause.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from typing import Final

import msgspec

from cluster.base.errors import CommandError
from cluster.extensions.search.catalog import catalog_of
from cluster.extensions.search.cluster.collecting import collect
from cluster.extensions.search.cluster.messages import ShardRequest, decode_part, to_bits
from cluster.extensions.search.cluster.shard import INFO, PURGE, checksum_of, usable_slots
from cluster.extensions.search.pacing import Work
from cluster.extensions.search.parts import Budget, Part
from cluster.extensions.search.permissions import check_again, may_use
from cluster.extensions.search.requests import Request
from cluster.extensions.search.schema import Definition
from cluster.slots.ranges import ALL_SLOT_BITS
from cluster.store.sessions.redirections import has_readable_copy
from cluster.store.sessions.registry import Handler
from cluster.store.sessions.session import Session

Counters = dict[bytes, float]
_MERGES: Final[dict[bytes, Callable[[list[float]], float]]] = {b"indexing": max, b"percent_indexed": min}
"""The figures of FT.INFO that are no sums."""


def _is_replayed(client: Session) -> bool:
    return client.is_master_link or client.server.loader.is_loading


def needs_other_shards(client: Session) -> bool:
    """Return False if this node has all documents, as a master or as a replica for a READONLY client."""
    server, state = client.server, client.server.cluster
    if state is None or client.is_plain or _is_replayed(client):
        return False
    if (master := state.myself.master) is not None and client.readonly:
        return to_bits(master.slots) != ALL_SLOT_BITS or not has_readable_copy(server)
    return bool(state.migrating) or to_bits(state.myself.slots) & usable_slots(server) != ALL_SLOT_BITS


def on_all_nodes(handler: Handler) -> Handler:
    """Return a handler whose changes of indexes and aliases reach all nodes of a cluster."""

    def run_checked(client: Session, argv: list[bytes]) -> bytes | None:
        check_again(client, argv)  # The shared definitions have just been put into effect.
        return handler(client, argv)

    def run(client: Session, argv: list[bytes]) -> bytes | None:
        if client.server.cluster is None:
            return handler(client, argv)
        sharing = client.server.share_indexes()
        return handler(client, argv) if _is_replayed(client) else sharing.change_indexes(client, argv, run_checked)

    return run


def dependencies_of(client: Session, argv: list[bytes], definition: Definition) -> object:
    """Return the preconditions of a client's long query: its index, and the permission to read it."""
    return catalog_of(client.server).index_of(definition.name), may_use(client, argv, definition.prefixes)


def query_shards(client: Session, argv: list[bytes], request: Request) -> None:
    """Block a client until the partial results of all shards are merged into its reply. Raises CommandError."""
    if request.needs_all_scores:
        raise CommandError(b"SCORER BM25STD.NORM is not supported in a cluster with several shards")
    definition = request.definition
    words = [argv[0].upper(), definition.name, *argv[2:]]

    def reply(encoded: list[bytes], budget: Budget) -> Work[bytes]:
        budget.timeout_ms = request.timeout_ms
        parts: list[Part] = []
        for each in encoded:
            parts.append((yield from decode_part(each, budget)))
        return (yield from request.finish(parts, client, budget))

    def finish(encoded: list[bytes]) -> bytes | None:
        dependencies = partial(dependencies_of, client, argv, definition)
        # It goes first, because the parts take memory while it waits.
        return catalog_of(client.server).queries.reply(client, partial(reply, encoded), dependencies, goes_first=True)

    collect(client, ShardRequest(words, checksum_of(definition)), finish)


def count_shards(client: Session, definition: Definition, describe: Callable[[Counters], bytes]) -> None:
    """Block a client until it gets the description of an index, with the figures of all shards."""

    def finish(parts: list[bytes]) -> bytes:
        by_node = dict(msgspec.msgpack.decode(part, type=tuple[str, dict[bytes, int | float]]) for part in parts)
        shards = list(by_node.values())
        return describe({name: _MERGES.get(name, sum)([one.get(name, 0) for one in shards]) for name in shards[0]})

    collect(client, ShardRequest([INFO, definition.name, b"*"], checksum_of(definition)), finish)


def purge_shards(client: Session, definition: Definition, drop: Handler) -> None:
    """Block a client until all shards have deleted the documents of an index. Then run FT.DROPINDEX with ``drop``."""

    def finish(_parts: list[bytes]) -> bytes | None:
        if client.server.scripting.is_busy:
            raise CommandError(client.server.scripting.busy_text())
        return drop(client, [client.last_command, definition.name])

    collect(
        client,
        ShardRequest([PURGE, definition.name, b"*"], checksum_of(definition)),
        finish,
    )
