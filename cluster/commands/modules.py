"""Table entries for the commands that Redis 8 has from its modules for JSON and search.

The handlers live in cluster/extensions/documents/ and cluster/extensions/search/, which a node imports before the first
call (cluster/base/late_imports.py). The handler of JSON.SET is the function ``json_set`` of the module that its entry
names.
"""

from __future__ import annotations

import importlib
from typing import TYPE_CHECKING, Final

from cluster.base.errors import CommandError
from cluster.base.resp.encode import array
from cluster.store.acl.checks import NeededPrefix, every_key
from cluster.store.persistence.added_types import DOCUMENT
from cluster.store.sessions.metadata import KeySpec, Metadata, key_range
from cluster.store.sessions.registry import Command, Flag, Handler, command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.server import Server

_READS: Final = [key_range("RO", "access")]
_CHANGES: Final = [key_range("RW", "access", "update")]
_GROWS: Final = "write denyoom"

_JSON: Final[dict[str, tuple[int, str, list[KeySpec], str, str]]] = {
    "json.arrappend": (-4, _GROWS, _CHANGES, "writing", "Append values to arrays"),
    "json.arrindex": (-4, "readonly", _READS, "reading", "Find a value in arrays"),
    "json.arrinsert": (-5, _GROWS, _CHANGES, "writing", "Insert values into arrays"),
    "json.arrlen": (-2, "readonly", _READS, "reading", "Get the lengths of arrays"),
    "json.arrpop": (-2, "write", _CHANGES, "writing", "Remove and return an element of arrays"),
    "json.arrtrim": (5, "write", _CHANGES, "writing", "Keep only a range of arrays"),
    "json.clear": (-2, "write", _CHANGES, "writing", "Empty arrays and objects, and set numbers to 0"),
    "json.debug": (-2, "readonly", [key_range("RO", "access", first=2)], "reading", "Get the memory of values"),
    "json.del": (-2, "write", _CHANGES, "writing", "Delete values"),
    "json.forget": (-2, "write", _CHANGES, "writing", "Delete values"),
    "json.get": (-2, "readonly", _READS, "reading", "Get values as JSON"),
    "json.merge": (-4, _GROWS, _CHANGES, "writing", "Merge a patch into values"),
    "json.mget": (-3, "readonly", [key_range("RO", "access", last=-2)], "reading", "Get values of several keys"),
    "json.mset": (-4, _GROWS, [key_range("RW", "access", "update", last=-1, step=3)], "writing", "Set several values"),
    "json.numincrby": (4, "write", _CHANGES, "writing", "Add to numbers"),
    "json.nummultby": (4, "write", _CHANGES, "writing", "Multiply numbers"),
    "json.numpowby": (4, "write", _CHANGES, "writing", "Raise numbers to a power"),
    "json.objkeys": (-2, "readonly", _READS, "reading", "Get the names in objects"),
    "json.objlen": (-2, "readonly", _READS, "reading", "Count the names in objects"),
    "json.resp": (-2, "readonly", _READS, "reading", "Get values as nested replies"),
    "json.set": (-4, _GROWS, _CHANGES, "writing", "Set values"),
    "json.strappend": (-3, _GROWS, _CHANGES, "writing", "Append to strings"),
    "json.strlen": (-2, "readonly", _READS, "reading", "Get the lengths of strings"),
    "json.toggle": (-2, "write", _CHANGES, "writing", "Negate booleans"),
    "json.type": (-2, "readonly", _READS, "reading", "Get the types of values"),
}
"""Arity, flags, keys, the Python module in cluster/extensions/documents/, and the summary."""

_SEARCH: Final[dict[str, tuple[int, str, list[KeySpec], str, str]]] = {
    "ft._list": (-1, "readonly", [], "commands", "List the indexes"),
    "ft.aliasadd": (3, _GROWS, [], "commands", "Give an index another name"),
    "ft.aliasdel": (2, "write", [], "commands", "Remove an alias"),
    "ft.aliasupdate": (3, _GROWS, [], "commands", "Add an alias, or move it to another index"),
    "ft.alter": (-2, _GROWS, [], "commands", "Add fields to an index"),
    "ft.config": (-2, "admin noscript", [], "configuration", "Get or set an option of search"),
    "ft.create": (-2, _GROWS, [], "commands", "Create an index"),
    "ft.drop": (-2, "write", [], "commands", "Delete an index and its documents"),
    "ft.dropindex": (-2, "write", [], "commands", "Delete an index"),
    "ft.info": (-2, "readonly", [], "commands", "Describe an index"),
    # A Redis master sends these commands to its replicas, and writes them to its append-only file.
    "ft._aliasaddifnx": (3, _GROWS, [], "commands", "Add an alias unless it exists"),
    "ft._aliasdelifx": (2, "write", [], "commands", "Remove an alias if it exists"),
    "ft._alterifnx": (-2, _GROWS, [], "commands", "Add fields to an index unless they exist"),
    "ft._createifnx": (-2, _GROWS, [], "commands", "Create an index unless it exists"),
    "ft._dropifx": (-2, "write", [], "commands", "Delete an index and its documents if it exists"),
    "ft._dropindexifx": (-2, "write", [], "commands", "Delete an index if it exists"),
    # For other nodes and the CLI.
    "ft._definitions": (1, "readonly", [], "commands", "List the commands that create the indexes"),
    "ft._part": (2, "readonly noscript", [], "cluster.shard", "Return this shard's part of a result to another node"),
    "ft._purge": (2, "write noscript", [], "cluster.shard", "Delete this shard's documents for FT.DROPINDEX DD"),
    # Queries.
    "ft.aggregate": (-3, "readonly", [], "result_commands", "Group, compute and sort the results of a query"),
    "ft.cursor": (-4, "readonly", [], "result_commands", "Read or delete a cursor of FT.AGGREGATE"),
    "ft.search": (-3, "readonly", [], "result_commands", "Find documents"),
    "ft.tagvals": (3, "readonly", [], "result_commands", "List the different tags of a field"),
}
"""The same for cluster/extensions/search/. An index is no key, so a cluster client may ask any node."""

_DROPS: Final = "write slow dangerous"
SEARCH_RIGHTS: Final[dict[str, tuple[str, str]]] = {
    **dict.fromkeys(("ft.create", "ft._createifnx"), ("", "new_index")),
    **dict.fromkeys(("ft.alter", "ft._alterifnx", "ft.aliasdel", "ft._aliasdelifx", "ft.info"), ("", "first_name")),
    **dict.fromkeys(("ft.aliasadd", "ft._aliasaddifnx"), ("", "second_name")),
    "ft.aliasupdate": ("", "both_names"),
    **dict.fromkeys(("ft.dropindex", "ft._dropindexifx"), (_DROPS, "deletes_on_request")),
    **dict.fromkeys(("ft.drop", "ft._dropifx"), (_DROPS, "deletes_by_default")),
    **dict.fromkeys(("ft.search", "ft.aggregate"), ("read", "first_name")),
    "ft.cursor": ("read", "second_name"),
    "ft.tagvals": ("read slow dangerous", "first_name"),
    "ft.config": ("admin", "shared_defaults"),
    "ft._part": ("read slow", "all_keys"),
    "ft._purge": (_DROPS, "all_keys"),
    # The handlers of these two check each index.
    "ft._list": ("admin slow", ""),
    "ft._definitions": ("read slow", ""),
}
"""The ACL categories besides @search, as in Redis 8, and the function of cluster/extensions/search/permissions.py that
finds the prefixes of a request. A command without an entry needs all keys."""


def needed_prefixes(server: Server, row: Command, argv: list[bytes]) -> list[NeededPrefix]:
    """Return the key permissions that a search command needs."""
    try:
        finder = SEARCH_RIGHTS[row.name.decode()][1]
        find = getattr(importlib.import_module("cluster.extensions.search.permissions"), finder) if finder else None
    except (KeyError, ImportError, OSError):
        return every_key(row, argv)
    return [] if find is None else list(find(server, argv))


class _LateHandler:
    """Looks a handler up at its first call, and imports it if no thread has done so."""

    def __init__(self, module: str, name: str, flags: str) -> None:
        self._module = module
        self._is_write = "write" in flags
        self._only_drops = name.startswith("ft.") and "denyoom" not in flags
        self._name = name
        self._handler: Handler | None = None

    def run(self, client: Session, argv: list[bytes]) -> bytes | None:
        if self._handler is None:
            try:
                self._handler = getattr(importlib.import_module(self._module), self._name.replace(".", "_"))
            except (ImportError, OSError) as error:  # A library is missing, or the node has no file descriptor left.
                raise CommandError(f"ERR cannot load the code of {self._name.upper()}: {error}".encode()) from None
        if not self._is_write:
            return self._handler(client, argv)
        types = client.server.replication.types  # A replica without documents has no indexes either.
        if types.postpones_write(client):
            return None
        if not self._only_drops:
            types.admit_write(DOCUMENT, client)
            return self._handler(client, argv)
        reply = self._handler(client, argv)  # Dropping an index is allowed whatever the replicas support.
        types.note_write(DOCUMENT)
        return reply


def _unless_unused(run: Handler) -> Handler:
    """Wrap FT._DEFINITIONS. The CLI sends it to nodes without indexes too, which must not load search for that."""
    return lambda client, argv: array([]) if client.server.search is None else run(client, argv)


def _categories(name: str, flags: str) -> str:
    if name in _JSON:
        return "json slow write" if "write" in flags else "json slow read"
    return "search " + SEARCH_RIGHTS.get(name, ("", ""))[0]


def _declare() -> None:
    for rows, directory, owner in ((_JSON, "documents", "ReJSON"), (_SEARCH, "search", "search")):
        for name, (arity, flags, keys, module, summary) in rows.items():
            docs = {"summary": summary, "group": "module", "module": owner}
            metadata = Metadata(arity, f"{flags} module", _categories(name, flags), keys=keys, docs=docs)
            late = _LateHandler(f"cluster.extensions.{directory}.{module}", name, flags)
            handler = _unless_unused(late.run) if name == "ft._definitions" else late.run
            command(name, Flag.IMPORTS_LATE, metadata=metadata)(handler)


_declare()
