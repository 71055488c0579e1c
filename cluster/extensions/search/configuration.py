"""The settings of search: FT.CONFIG, and the defaults that they give to queries."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import errors
from cluster.base.compat.module_directives import SEARCH_OPTIONS
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, bulk_array
from cluster.extensions.search.matching import EXPANSIONS_MAX
from cluster.extensions.search.requests import RESULTS_MAX
from cluster.store.keyspace.glob import matches

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.store.sessions.session import Session

_FIXED: Final = {
    b"MAXEXPANSIONS": b"%d" % EXPANSIONS_MAX,
    b"MAXPREFIXEXPANSIONS": b"%d" % EXPANSIONS_MAX,
    b"MAXSEARCHRESULTS": b"%d" % RESULTS_MAX,
    b"MINPREFIX": b"1",
}
"""The options of Redis that have only one value here."""


def with_defaults(argv: list[bytes], settings: Settings) -> list[bytes]:
    """Prepend this node's defaults to a query's own options, which override them, so that all shards agree."""
    defaults = []
    if settings.search_default_dialect != 1:
        defaults += [b"DIALECT", b"%d" % settings.search_default_dialect]
    if settings.search_default_scorer != "bm25std":
        defaults += [b"SCORER", settings.search_default_scorer.encode()]
    return [*argv[:3], *defaults, *argv[3:]] if defaults else argv


def ft_config(client: Session, argv: list[bytes]) -> bytes:
    action = argv[1].upper()
    if action not in (b"GET", b"SET"):
        raise CommandError(b"FT.CONFIG has only the subcommands GET and SET")
    if len(argv) != (3 if action == b"GET" else 4):
        raise errors.wrong_arity(b"ft.config")
    return _get(client, argv[2].upper()) if action == b"GET" else _set(client, argv[2].upper(), argv[3])


def _get(client: Session, pattern: bytes) -> bytes:
    values = {name: client.server.config.get([directive])[0][1] for name, directive in SEARCH_OPTIONS.items()}
    pairs = [[name, value] for name, value in (values | _FIXED).items() if matches(pattern, name)]
    if client.encoder.version == 2:
        return array(list(map(bulk_array, pairs)))
    return client.encoder.map([bulk(word) for pair in pairs for word in pair])


def _set(client: Session, name: bytes, value: bytes) -> bytes:
    if name in SEARCH_OPTIONS:
        client.server.config.set([(SEARCH_OPTIONS[name], value)])
    elif name not in _FIXED:
        raise CommandError(b"Invalid option: %b is not supported" % errors.quoted(name[:128]))
    elif value != _FIXED[name]:
        raise CommandError(b"%b is not modifiable: it is always %b" % (name, _FIXED[name]))
    return OK
