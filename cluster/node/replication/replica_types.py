"""Keeps the types of persistence/added_types.py away from replicas that lack them.

Such a replica would skip the commands and lose their data, or end at a snapshot. So whichever comes second is refused:
the write or the replica. Redis and Valkey do not tell their modules, so the operator names them in ``replica-types``.
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.errors import CommandError
from cluster.persistence.added_types import ADDED_TYPES, AddedType, added_type_of, met_types
from cluster.replication import foreign_commands
from cluster.replication.replica import Announcement, replica_name

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.replication.server_facts import ReplicaSession
    from cluster.sessions.session import Session


class ReplicaTypes:
    """The checks of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._examples: dict[AddedType, tuple[int, bytes]] = {}
        """The database and the key that the last search has found. A refused replica returns every second."""

    def admit_write(self, kind: AddedType, client: Session) -> None:
        """Call this before a write that needs the type. Raises CommandError if a replica lacks it."""
        met_types.add(kind)
        replication = self._server.replication
        lacking = [one for one in replication.feed.replicas if not one.leaving and self._lacks(one.announced, kind)]
        if lacking and not (client.is_master_link and replication.state.is_replica):
            raise CommandError(f"ERR {_refusal(lacking[0].name, lacking[0].announced, kind)}".encode())
        if effects := foreign_commands.note_type(replication.engine, kind.name, lacking):
            replication.perform(effects)

    def admit_replica(self, session: ReplicaSession) -> None:
        """Raise CommandError if a key has a type that the replica lacks."""
        announced = self._server.replication.feed.announcement(session.id)
        lacked = [kind for kind in ADDED_TYPES if self._lacks(announced, kind)]
        announced.lacked_types = {kind.name for kind in lacked}
        for kind in lacked:
            examples = dict(self._examples)
            if kind in met_types and self._has_key_of(kind):
                text = _refusal(replica_name(session, announced), announced, kind)
                self._server.log.at_level("verbose" if examples == self._examples else "warning", text)
                raise CommandError(f"NOMASTERLINK {text}".encode())

    def _lacks(self, announced: Announcement, kind: AddedType) -> bool:
        if kind.name in announced.types or announced.rdb_only or not announced.listening_port:  # A tool has no port.
            return False
        named = self._server.settings.replica_types.lower().replace(",", " ").split()
        return announced.reads_any_family or kind.name.decode().lower() not in named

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


def _refusal(replica: str, announced: Announcement, kind: AddedType) -> str:
    name = kind.name.decode()
    if announced.reads_any_family:
        return f"The replica {replica} lacks the type {name} ({kind.noun}). Upgrade it first"
    return f"The replica {replica} may lack the type {name} ({kind.noun}). If it has it, name it in replica-types"
