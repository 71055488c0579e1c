"""Lets a request wait until a thread has imported the code that it needs (cluster/base/late_imports.py)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base.late_imports import JSON, LATE_IMPORTS, NUMPY, SEARCH, features_of_indexes, has_vector_field
from cluster.store.persistence.added_types import DOCUMENT, added_type_in
from cluster.store.persistence.rdb_format import RdbType
from cluster.store.scripting.engine import has_lua
from cluster.store.sessions.registry import Command, Flag
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.clients.connection import Client
    from cluster.node.server import Server

_MODULE_TYPE: Final = bytes([RdbType.MODULE_2])
_LOAD_LUA: Final = (b"function|load", b"function|restore")


def awaits_import(cmd: Command | None, argv: list[bytes]) -> bool:
    """Begin to import the code that a request needs. Return True while the request should wait for it."""
    if cmd is None or not cmd.flags & Flag.IMPORTS_LATE:
        return False
    if cmd.name.startswith(b"ft."):
        if cmd.flags & Flag.DENYOOM:  # It may define fields.
            return LATE_IMPORTS.is_pending(*features_of_indexes(b" ".join(argv)))
        # The CLI sends FT._DEFINITIONS to nodes without indexes too, which must not load search for that.
        return cmd.name != b"ft._definitions" and LATE_IMPORTS.is_pending(SEARCH)
    return _uses_json(cmd, argv) and LATE_IMPORTS.is_missing(JSON) and LATE_IMPORTS.is_pending(JSON)


def import_failure(cmd: Command, argv: list[bytes]) -> str:
    """Import the code that a replicated command needs. If that fails, return the end of a sentence about the node.

    A client gets an error in that case, but a write of the master or of the append-only file must not be skipped.
    """
    reason = ""
    if cmd.flags & Flag.IMPORTS_LATE:
        if cmd.name.startswith(b"ft."):
            reason = LATE_IMPORTS.failure_of(SEARCH)
            if not reason and has_vector_field(argv):
                reason = LATE_IMPORTS.failure_of(NUMPY)
        elif _uses_json(cmd, argv):
            reason = LATE_IMPORTS.failure_of(JSON)
    elif not has_lua() and (cmd.runs_script or cmd.name in _LOAD_LUA):
        reason = "lupa cannot be imported"
    return reason and f"cannot load the code of {cmd.name.upper().replace(b'|', b' ').decode()}: {reason}"


def _uses_json(cmd: Command, argv: list[bytes]) -> bool:
    if cmd.name.startswith(b"json."):
        return True
    return len(argv) > 3 and argv[3].startswith(_MODULE_TYPE) and added_type_in(argv[3]) is DOCUMENT  # RESTORE


class ImportWaits:
    """The clients of one server that wait for an import.

    Their sockets are not read meanwhile, so a request runs even if its client has closed the connection behind it.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._waiting: dict[Client, BlockedState] = {}

    def postpones(self, client: Client, cmd: Command, argv: list[bytes]) -> bool:
        """Return False if a request can go on. Otherwise block its client, which repeats the request later."""
        server = self._server
        if client.is_master_link or client.replica is not None:
            return False  # A stream waits before it passes a command on.
        if not (client.authenticated or server.acl.default.needs_no_password) or not awaits_import(cmd, argv):
            return False
        self.postpone(client, argv)
        return True

    def postpone(self, client: Client, argv: list[bytes]) -> None:
        """Block a client until the next import has ended. It then repeats its request."""
        server = self._server
        self._waiting[client] = server.sessions.postpone(client, argv)
        server.reactor.pause_polling(client)
        LATE_IMPORTS.call_after_import(self._resume)

    def _resume(self) -> None:
        waiting, self._waiting = self._waiting, {}
        for client, blocked in waiting.items():
            if client.blocked is blocked:
                self._server.sessions.unblock(client, None)
        self._server.reactor.call_soon(lambda: self._read_again(list(waiting)))  # The requests run before that.

    def _read_again(self, clients: list[Client]) -> None:
        for client in clients:
            if client.is_polling_paused and not client.closed and client not in self._waiting:
                self._server.reactor.resume_polling(client)
