"""One kind of shared records on a server: its engine and its file. A subclass puts the records into effect."""

from __future__ import annotations

import os
from abc import ABC, abstractmethod
from collections.abc import Iterable, Mapping
from typing import TYPE_CHECKING, ClassVar

from cluster.base.errors import CommandError, ConfigError, reason_of
from cluster.base.files.atomic_files import Replacement, reason_with_owner
from cluster.base.machine import MACHINE
from cluster.extensions.sharing.engine import SharingEngine
from cluster.extensions.sharing.messages import SharingMessage, decode_file, encode_file
from cluster.extensions.sharing.records import Changes, LimitError, SharedRecord, check_size

if TYPE_CHECKING:
    from cluster.gossip.nodes import Link, Node
    from cluster.node.server import Server


class SharedKind(ABC):
    """The records of one kind on one server."""

    number: ClassVar[int]
    """The number of the kind on the bus."""
    name: ClassVar[str]
    """The word for the records in messages, and the end of the name of their file."""

    def __init__(self, server: Server, key: str = "") -> None:
        """Read the file. Raises ConfigError."""
        assert server.cluster is not None
        self._server = server
        self.engine = SharingEngine(server.cluster, key)
        self.committed: dict[bytes, SharedRecord] = {}
        """The records of the last change, until its client waits for the other nodes."""
        self._cannot_save = False
        try:
            with MACHINE.files.open_file(self.path, "rb") as file:
                self.engine.records.put(decode_file(file.read()))
            self.engine.stored_revision = self.engine.records.revision
        except FileNotFoundError:
            pass
        except (OSError, ValueError) as failure:
            raise ConfigError(
                f"Can't read the shared {self.name} in {self.path}: {reason_with_owner(failure, self.path)}. "
                "Without this file, the node gets them from the other nodes."
            ) from None
        self.engine.leave_cluster()

    @property
    def path(self) -> str:
        settings = self._server.settings
        return MACHINE.files.abspath(os.path.join(settings.dir, f"{settings.cluster_config_file}.{self.name}"))

    def directory_changed(self) -> None:
        """Save the records in the new ``dir``."""
        self.engine.stored_revision = 0
        self.save(tries_again=True)

    def apply(self, names: Iterable[bytes]) -> None:
        """Put the records with these names into effect."""
        self.reconcile()

    @abstractmethod
    def reconcile(self) -> None:
        """Do the work that a change of the server's role or settings has caused. Called often."""

    def receive(self, node: Node, link: Link, message: SharingMessage) -> list[bytes]:
        """Process the message of a peer. Return the names whose records have changed."""
        names = self.engine.receive(node, link, message)
        self.apply(names)
        return names

    def check_size(self, size_bytes: int) -> None:
        """Raise CommandError for a definition that is too large. Call this before the work of parsing it."""
        try:
            check_size(size_bytes)
        except LimitError as limit:
            raise self._refusal(limit) from None

    def _refusal(self, limit: LimitError) -> CommandError:
        return CommandError(f"ERR The change exceeds a limit for shared {self.name}: {limit}".encode())

    def commit(self, changes: Changes) -> None:
        """Save a client's changes, and offer them to the peers. On CommandError nothing has changed."""
        engine = self.engine
        try:
            records = engine.prepare(changes)
            self._write(engine.records.by_name | records)
        except LimitError as limit:
            raise self._refusal(limit) from None
        except OSError as failure:
            engine.stored_revision = 0  # The new file may be in place.
            raise CommandError(f"MISCONF Can't save the shared {self.name}: {reason_of(failure)}".encode()) from None
        engine.publish(records)
        self.committed = records
        engine.stored_revision = engine.records.revision

    def is_overwritten(self, name: bytes, mine: SharedRecord) -> bool:
        """Return whether another node has replaced a change of this node, and may not have built on it.

        A deletion wins, as if it had come later.
        """
        now = self.engine.records.by_name.get(name, mine)
        if mine.value is None or now.value is None or now.version.generation != mine.version.generation:
            return False
        return not self._builds_on(now.value, mine.value)

    def _builds_on(self, value: bytes, earlier: bytes) -> bool:
        """Return whether a value surely has the change that has made ``earlier``."""
        return value == earlier

    def _may_write(self) -> bool:
        """Return whether this node is a master that can add to the replication stream now."""
        server, state = self._server, self._server.replication.state
        assert server.cluster is not None
        return not (
            state.is_replica
            or server.cluster.myself.is_replica
            or state.awaits_election
            or server.conditions.refuses_data
            or server.loader.is_loading
            or server.scripting.is_busy
            or server.pauses.holds_writes()
            or server.pauses.paused_slots
        )

    def _end_writes(self) -> None:
        """Send on the effects that this kind has propagated outside of a command."""
        server = self._server
        if server.keyspace.effects and not server.dispatcher.is_in_transaction:
            server.dispatcher.end_unit()
        server.reactor.request_flush()

    def save(self, *, tries_again: bool) -> None:
        """Save the records if they have changed. After a failure, only a call with ``tries_again`` does so."""
        engine = self.engine
        if engine.stored_revision == engine.records.revision or (self._cannot_save and not tries_again):
            return
        try:
            self._write(engine.records.by_name)
        except OSError as failure:
            if not self._cannot_save:
                self._server.log.warning(f"Can't save the shared {self.name} in {self.path}: {reason_of(failure)}")
            self._cannot_save = True
        else:
            engine.stored_revision = engine.records.revision

    def _write(self, records: Mapping[bytes, SharedRecord]) -> None:
        with Replacement(self.path, f"{self.path}.tmp", has_secrets=True) as file:
            file.write(encode_file(records))
        if self._cannot_save:
            self._cannot_save = False
            self._server.log.warning(f"The shared {self.name} can be saved again.")
