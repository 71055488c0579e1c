"""The handlers of FT.SEARCH, FT.AGGREGATE, FT.TAGVALS and FT.CURSOR.

A ``Follower`` holds one index and keeps it up to date with the keyspace.
"""

from __future__ import annotations

from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK
from cluster.extensions.search.catalog import catalog_of
from cluster.extensions.search.cluster.routes import dependencies_of, needs_other_shards, query_shards
from cluster.extensions.search.cluster.shard import QUERIES
from cluster.extensions.search.configuration import with_defaults
from cluster.extensions.search.schema import ArgumentReader
from cluster.extensions.search.visibility import admits_of
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.session import Session


def ft_search(client: Session, argv: list[bytes]) -> bytes | None:
    return _answer(client, [b"FT.SEARCH", *argv[1:]])  # rename-command may have changed the name.


def ft_aggregate(client: Session, argv: list[bytes]) -> bytes | None:
    return _answer(client, [b"FT.AGGREGATE", *argv[1:]])


def ft_tagvals(client: Session, argv: list[bytes]) -> bytes | None:
    return _answer(client, [b"FT.TAGVALS", *argv[1:]])


def _answer(client: Session, argv: list[bytes]) -> bytes | None:
    catalog, argv = catalog_of(client.server), with_defaults(argv, client.server.settings)
    follower = catalog.queried(argv[1], client.db)
    request = QUERIES[argv[0]](argv, follower.definition)
    follower.dialects.add(request.dialect)
    if needs_other_shards(client):
        query_shards(client, argv, request)
        return None
    if request.needs_build(follower) and catalog.wait_until_built(client, follower):
        return None
    definition, index = catalog.find(argv[1], client.db)
    return catalog.queries.reply(
        client,
        lambda budget: catalog.after_expiry(
            definition.name, request.reply(index, client, admits_of(client.db), budget), budget
        ),
        lambda: (dependencies_of(client, argv, request.definition), needs_other_shards(client)),
    )


def ft_cursor(client: Session, argv: list[bytes]) -> bytes | None:
    action, args = argv[1].upper(), ArgumentReader(argv[4:])
    if action not in (b"READ", b"DEL"):
        raise CommandError(b"Unknown subcommand `%b`" % argv[1][:128])
    number = parse_integer(argv[3], b"Bad cursor ID")
    count = args.integer(b"COUNT") if action == b"READ" and args.accept(b"COUNT") else 0
    if args:
        raise CommandError(b"Unknown argument `%b`" % args.take()[:128])
    catalog = catalog_of(client.server)
    cursors = catalog.cursors
    cursor = cursors.find(client, catalog.follower(argv[2], client.db).definition.name, number)
    if cursor is None:
        text = b"Cursor does not exist" if action == b"DEL" else b"Cursor not found, id: %d" % number
        raise CommandError(text + b". Only the node that ran FT.AGGREGATE has its cursor" * needs_other_shards(client))
    if action == b"DEL":
        cursors.close(number)
        return OK
    cursor.count = count or cursor.count
    return catalog.queries.reply(client, cursors.read(client, number), None)
