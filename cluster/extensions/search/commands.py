"""The commands that define and describe indexes.

A master of Redis sends its replicas variants that tolerate a repetition, such as FT._CREATEIFNX. Its append-only files
have them too.
"""

from __future__ import annotations

from functools import partial
from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, bulk_array
from cluster.extensions.search.catalog import catalog_of, postpone
from cluster.extensions.search.cluster.routes import count_shards, needs_other_shards, on_all_nodes, purge_shards
from cluster.extensions.search.description import counters_of, describe, usage_of
from cluster.extensions.search.permissions import may_use
from cluster.extensions.search.schema import Definition, parse_definition, with_fields
from cluster.extensions.search.visibility import admits_of
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import Handler
from cluster.store.sessions.session import Session

DELETED_AT_ONCE: Final = 128
"""The most documents by which a step of FT.DROPINDEX DD shrinks the index."""
MAX_ALIAS_BYTES: Final = 64 * 1024
_INDEX_EXISTS: Final = b"Index already exists"
_ALIAS_EXISTS: Final = b"Alias already exists"
_NO_ALIAS: Final = b"Alias does not exist"
_NO_INDEX_TO_DROP: Final = b"Unknown Index name"


def _changed(client: Session) -> bytes:
    client.db.count_changes()
    return OK


def _define(client: Session, definition: Definition, *, scans: bool) -> bytes:
    catalog = catalog_of(client.server)
    client.db.keyspace.begin_write()
    catalog.build_first(catalog.define(definition, scans=scans))
    return _changed(client)


@on_all_nodes
def ft_create(client: Session, argv: list[bytes]) -> bytes:
    if client.db.index:
        raise CommandError(b"Cannot create index on db != 0")
    catalog = catalog_of(client.server)
    if argv[1] in catalog.followers or argv[1] in catalog.aliases:
        raise CommandError(_INDEX_EXISTS)
    definition = parse_definition(argv[1:])
    if definition.skips_initial_scan and needs_other_shards(client):
        raise CommandError(b"SKIPINITIALSCAN is not supported in a cluster with several shards")
    return _define(client, definition, scans=not definition.skips_initial_scan)


@on_all_nodes
def ft_alter(client: Session, argv: list[bytes]) -> bytes:
    definition = catalog_of(client.server).follower(argv[1], client.db).definition
    words = [word.upper() for word in argv[2:4]]
    if words[:1] == [b"SKIPINITIALSCAN"]:
        raise CommandError(b"SKIPINITIALSCAN is not supported in FT.ALTER")
    if words[:1] != [b"SCHEMA"]:
        raise CommandError(b"ALTER must be followed by SCHEMA")
    if words[1:] != [b"ADD"]:
        raise CommandError(b"Unknown action passed to ALTER SCHEMA")
    return _define(client, with_fields(definition, argv[4:]), scans=True)


# Dropping ---------------------------------------------------------------------------------------------------


def _has_option(argv: list[bytes], option: bytes) -> bool:
    """Return whether the option follows the name. redis-py sends an empty word in its place."""
    if len(argv) > 3 or (len(argv) == 3 and argv[2].upper() not in (option, b"")):
        raise CommandError(b"Unknown argument" if len(argv) == 3 else errors.SYNTAX)
    return len(argv) == 3 and argv[2] != b""


@on_all_nodes
def ft_dropindex(client: Session, argv: list[bytes]) -> bytes | None:
    return _drop(client, argv, deletes=_has_option(argv, b"DD"))


@on_all_nodes
def ft_drop(client: Session, argv: list[bytes]) -> bytes | None:
    return _drop(client, argv, deletes=not _has_option(argv, b"KEEPDOCS"))


def _drop(client: Session, argv: list[bytes], *, deletes: bool) -> bytes | None:
    """Drop an index. Many documents go in steps before it, each a run of this request.

    The index stays until the last step. So a document that a client writes after the index is gone is never deleted.
    """
    catalog = catalog_of(client.server)
    follower = catalog.follower(argv[1], client.db, _NO_INDEX_TO_DROP)
    if deletes and needs_other_shards(client):
        purge_shards(client, follower.definition, ft_dropindex)
        return None
    admits = admits_of(client.db)
    # The stream and the append-only file can neither wait nor get a refusal.
    if deletes and follower.lacks_keys and not client.is_master_link:
        if catalog.wait_until_built(client, follower, None):
            return None
    client.db.keyspace.begin_write()
    if deletes and not may_block(client):
        catalog.drop_with_documents(follower, admits)
    elif deletes and not catalog.delete_some(follower, DELETED_AT_ONCE, admits):
        client.propagated_commands = []
        postpone(client, clock.monotonic_ms() + 1)
        return None
    else:
        catalog.drop(follower.definition.name)
    client.propagated_commands = [[b"FT.DROPINDEX", follower.definition.name]]
    return _changed(client)


# Aliases ----------------------------------------------------------------------------------------------------


@on_all_nodes
def ft_aliasadd(client: Session, argv: list[bytes]) -> bytes:
    if argv[1] in catalog_of(client.server).aliases:
        raise CommandError(_ALIAS_EXISTS)
    return _set_alias(client, argv)


def _set_alias(client: Session, argv: list[bytes]) -> bytes:
    catalog, alias, name = catalog_of(client.server), argv[1], argv[2]
    if name not in catalog.followers or client.db.index:
        raise CommandError(b"Unknown index name (or name is an alias itself)")
    if alias in catalog.followers:
        raise CommandError(b"Alias conflicts with an existing index name")
    if len(alias) > MAX_ALIAS_BYTES:
        raise CommandError(b"An alias is limited to %d bytes" % MAX_ALIAS_BYTES)
    client.db.keyspace.begin_write()
    catalog.set_alias(alias, name)
    return _changed(client)


ft_aliasupdate = on_all_nodes(_set_alias)


@on_all_nodes
def ft_aliasdel(client: Session, argv: list[bytes]) -> bytes:
    catalog = catalog_of(client.server)
    if argv[1] not in catalog.aliases or client.db.index:
        raise CommandError(_NO_ALIAS)
    client.db.keyspace.begin_write()
    catalog.remove_alias(argv[1])
    return _changed(client)


# Describing -------------------------------------------------------------------------------------------------


def _readable_names(client: Session, argv: list[bytes]) -> list[bytes]:
    followers = {} if client.server.search is None else client.server.search.followers
    return [name for name, follower in followers.items() if may_use(client, argv, follower.definition.prefixes)]


def ft__definitions(client: Session, argv: list[bytes]) -> bytes:
    """List all definitions or none, because the CLI would mistake a partial list for a complete one."""
    catalog = catalog_of(client.server)
    if len(_readable_names(client, argv)) < len(catalog.followers):
        raise CommandError(b"NOPERM this user has no permissions to access the keys of all indexes")
    return array(list(map(bulk_array, catalog.commands())))


def ft__list(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 1:
        raise CommandError(errors.SYNTAX)
    return client.encoder.set([] if client.db.index else list(map(bulk, _readable_names(client, argv))))


def ft_info(client: Session, argv: list[bytes]) -> bytes | None:
    if len(argv) > 2:
        raise CommandError(errors.SYNTAX)
    follower = catalog_of(client.server).follower(argv[1], client.db)
    failure = follower.last_failure
    admits = admits_of(client.db)
    if failure is not None and admits is not None and not admits(failure[1]):
        failure = None
    usage = usage_of(follower, catalog_of(client.server).cursors)
    reply = partial(describe, client.encoder, follower.definition, failure=failure, usage=usage)
    if needs_other_shards(client):
        count_shards(client, follower.definition, reply)
        return None
    return reply(counters_of(follower))


# The variants of a master of Redis --------------------------------------------------------------------------


def _tolerating(handler: Handler, refusal: bytes) -> Handler:
    def run(client: Session, argv: list[bytes]) -> bytes | None:
        try:
            return handler(client, argv)
        except CommandError as error:
            if not error.message.startswith(refusal):
                raise
            return OK

    return run


ft__createifnx = _tolerating(ft_create, _INDEX_EXISTS)
ft__alterifnx = _tolerating(ft_alter, b"Duplicate field in schema")
ft__dropifx = _tolerating(ft_drop, _NO_INDEX_TO_DROP)
ft__dropindexifx = _tolerating(ft_dropindex, _NO_INDEX_TO_DROP)
ft__aliasaddifnx = _tolerating(ft_aliasadd, _ALIAS_EXISTS)
ft__aliasdelifx = _tolerating(ft_aliasdel, _NO_ALIAS)
