"""Keeps the types of store/persistence/added_types.py away from replicas that lack them.

Such a replica would skip the commands and lose their data, or exit when loading a snapshot. So whichever comes second
is refused: the write or the replica. Redis and Valkey do not announce their modules, so the master asks them when it
first needs to know. Without an answer ``replica-types`` decides, and a Redis may have the types that its later versions
have. A tool that reads the stream gets all types.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import trio

from cluster.base.errors import CommandError
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.peer_commands import PeerConnection
from cluster.store.persistence.added_types import ADDED_TYPES, AddedType, added_type_of, met_types, types_in_info
from cluster.store.replication import foreign_commands
from cluster.store.replication.replica import Announcement, ModuleQuery, Replica, peer_ip, replica_name
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.session import BlockedState

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.replication.server_view import ReplicaSession
    from cluster.store.sessions.session import Session

QUERY_TIMEOUT_MS: Final = 2000
"""The timeout for querying a replica's modules."""


class ReplicaTypes:
    def __init__(self, server: Server) -> None:
        self._server = server
        self._examples: dict[AddedType, tuple[int, bytes]] = {}
        """The database and the key that the last search has found. A refused replica reconnects every second."""
        self._waiting: dict[Session, BlockedState] = {}
        """The clients whose request runs again after the next answer."""

    def postpones_write(self, client: Session) -> bool:
        """Let a write wait until the replicas have told their types. Return False if it runs now."""
        replicas = self._server.replication.feed.replicas
        asked = [self._is_asking(one.session.id, one.announced) for one in replicas if not one.leaving]
        return any(asked) and self._postpone(client)

    def postpones_replica(self, client: Session) -> bool:
        """The same for PSYNC, if a key or the backlog has an added type."""
        feed = self._server.replication.feed
        announced = feed.announcement(client.id)
        if not _is_foreign(announced) or announced.module_query in (ModuleQuery.ANSWERED, ModuleQuery.FAILED):
            return False
        in_backlog = () if feed.backlog is None else feed.backlog.unreadable_until
        is_needed = any(kind.name in in_backlog or self._has_key_of(kind) for kind in met_types)
        return is_needed and self._is_asking(client.id, announced) and self._postpone(client)

    def admit_write(self, kind: AddedType, client: Session) -> None:
        """Call this before a write that needs the type. Raises CommandError if a replica lacks it."""
        met_types.add(kind)
        lacking = self._lacking(kind)
        if lacking and not (client.is_master_link and self._server.replication.state.is_replica):
            first = lacking[0]
            text = _refusal(first.name, first.announced, kind)
            if first.announced.module_query is ModuleQuery.FAILED:  # It may have been busy.
                first.announced.module_query = ModuleQuery.NONE
            else:
                self._is_asking(first.session.id, first.announced)
            raise CommandError(f"ERR {text}".encode())
        self.note_write(kind)

    def note_write(self, kind: AddedType) -> None:
        """Disconnect the replicas that lack the type of a write. They cannot continue behind it either."""
        replication = self._server.replication
        if effects := foreign_commands.note_type(replication.engine, kind.name, self._lacking(kind)):
            replication.perform(effects)

    def admit_replica(self, session: ReplicaSession, replid: str = "") -> None:
        """Raise CommandError if a key has a type that the replica lacks, or cannot read in a snapshot."""
        announced, state = self._server.replication.feed.announcement(session.id), self._server.replication.state
        announced.lacked_types = {kind.name for kind in ADDED_TYPES if self._lacks(announced, kind)}
        loads_snapshot = _is_foreign(announced) and replid.lower() not in (state.replid, state.replid2)
        for kind in ADDED_TYPES:
            examples, is_lacked = dict(self._examples), kind.name in announced.lacked_types
            is_unfit = is_lacked or (loads_snapshot and not kind.is_portable)
            if is_unfit and kind in met_types and self._has_key_of(kind):
                name = replica_name(session, announced)
                unreadable = f"The replica {name} cannot read the type {kind.name.decode()} in a snapshot of Hashslot"
                text = _refusal(name, announced, kind) if is_lacked else unreadable
                self._server.log.at_level("verbose" if examples == self._examples else "warning", text)
                raise CommandError(f"NOMASTERLINK {text}".encode())

    def _lacking(self, kind: AddedType) -> list[Replica]:
        replicas = self._server.replication.feed.replicas
        return [one for one in replicas if not one.leaving and self._lacks(one.announced, kind)]

    def _lacks(self, announced: Announcement, kind: AddedType) -> bool:
        if kind.name in announced.types or announced.is_reader:
            return False
        if announced.reads_any_family or announced.module_query is ModuleQuery.ANSWERED:
            return True
        if kind.in_redis_from is not None and not announced.has_version:
            return False
        return kind.name.decode().lower() not in self._server.settings.replica_types.lower().replace(",", " ").split()

    def _is_asking(self, session_id: int, announced: Announcement) -> bool:
        """Ask a replica of Redis or Valkey if that is due. Return True if a request should wait for the answer."""
        if announced.module_query is ModuleQuery.NONE and _is_foreign(announced):
            announced.module_query = ModuleQuery.RUNNING
            self.start_module_query(self._server.sessions.by_id[session_id], announced)
        return announced.module_query is ModuleQuery.RUNNING

    def _postpone(self, client: Session) -> bool:
        if client.request is None or not may_block(client):
            return False
        self._waiting[client] = self._server.sessions.postpone(client, client.request)
        return True

    def start_module_query(self, replica: Session, announced: Announcement) -> None:
        """Begin to ask a replica. That ends with ``end_module_query``."""
        self._server.nursery.start_soon(self._query_modules, replica, announced)
        self._server.reactor.let_tasks_run()

    def end_module_query(self, announced: Announcement, info: object) -> None:
        """Take a replica's reply to INFO modules, or its failure, and let the waiting requests run."""
        announced.module_query = ModuleQuery.ANSWERED if isinstance(info, bytes) else ModuleQuery.FAILED
        if isinstance(info, bytes):
            announced.types.update(kind.name for kind in types_in_info(info))
        waiting, self._waiting = self._waiting, {}
        for client, blocked in waiting.items():
            if client.blocked is blocked:  # It may have left, and the end of a pause wakes it too.
                self._server.sessions.unblock(client, None)
        self._server.reactor.request_flush()

    async def _query_modules(self, replica: Session, announced: Announcement) -> None:
        server, info = self._server, None
        address = peer_ip(replica.address), announced.listening_port  # An announced address could be anybody's.
        logins = auth_commands(server, Purpose.MODULE_QUERY, Peer(*address, user=replica.user))
        try:
            with trio.move_on_after(QUERY_TIMEOUT_MS / 1000):
                uses_tls = server.settings.tls_replication
                with await PeerConnection.open(server, *address, uses_tls=uses_tls, logins=()) as link:
                    questions = (b"INFO", b"replication"), (b"INFO", b"server"), (b"INFO", b"modules")
                    *_, role, identity, modules = await link.ask(*logins, *questions)
                    info = None if is_another_server(role, identity, server.run_id) else modules
        except (OSError, OverflowError, ValueError):
            pass  # The refusals name the remedy.
        except Exception:
            server.report_exception()
        self.end_module_query(announced, info)

    def _has_key_of(self, kind: AddedType) -> bool:
        databases = self._server.keyspace.databases
        index, key = self._examples.get(kind, (0, b""))
        if added_type_of(databases[index].peek(key)) is kind:
            return True
        for database in databases:
            for key, value in database.items():
                if added_type_of(value) is kind:
                    self._examples[kind] = (database.index, key)
                    return True
        return False


def is_another_server(role: object, identity: object, my_run_id: str) -> bool:
    """Return whether replies to INFO are those of a master, or of this server. A proxy can hide a replica's address."""
    is_master = isinstance(role, bytes) and b"\nrole:master\r" in role
    return is_master or (isinstance(identity, bytes) and f"\nrun_id:{my_run_id}\r".encode() in identity)


def _is_foreign(announced: Announcement) -> bool:
    return not announced.is_reader and not announced.reads_any_family


def _refusal(replica: str, announced: Announcement, kind: AddedType) -> str:
    what = f"the type {kind.name.decode()} ({kind.noun})"
    if announced.reads_any_family or announced.module_query is ModuleQuery.ANSWERED:
        return f"The replica {replica} lacks {what}. Upgrade it first"
    if announced.module_query is ModuleQuery.FAILED:
        return f"The replica {replica} may lack {what}: it does not answer. If it has it, name it in replica-types"
    return f"The replica {replica} has not yet reported whether it supports {what}. Try again"
