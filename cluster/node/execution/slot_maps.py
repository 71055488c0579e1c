"""The maps of the slots that this node serves. A request for such a slot needs no call of ``route``."""

from __future__ import annotations

from typing import TYPE_CHECKING, final

from cluster.slots.hashing import SLOT_COUNT, key_slot
from cluster.slots.routing import NO_SLOT, SEVERAL_SLOTS, build_fast_map, build_replica_map, slot_of_keys
from cluster.store.sessions.key_positions import keys_of
from cluster.store.sessions.redirections import has_readable_copy
from cluster.store.sessions.registry import Command

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.store.sessions.session import Session


def slot_of(cmd: Command, argv: list[bytes]) -> int:
    """Return the slot of a command's keys, NO_SLOT or SEVERAL_SLOTS."""
    if cmd.single_key:
        return key_slot(argv[1])
    if not cmd.has_keys:
        return NO_SLOT
    if cmd.runs_script and len(argv) > 3 and argv[2] == b"1":
        return key_slot(argv[3])
    return slot_of_keys(keys_of(cmd, argv))


def slot_of_request(client: Session, cmd: Command, argv: list[bytes]) -> int:
    """Return the same as :func:`slot_of`, but for EXEC the slot of all queued commands."""
    transaction = client.transaction
    return _slot_of_queue(transaction.queue) if cmd.is_exec and transaction is not None else slot_of(cmd, argv)


def _slot_of_queue(queue: list[tuple[Command, list[bytes]]]) -> int:
    common = NO_SLOT
    for cmd, argv in queue:
        slot = slot_of(cmd, argv)
        if common == NO_SLOT:
            common = slot
        elif slot not in (NO_SLOT, common):
            return SEVERAL_SLOTS
    return common


@final
class SlotMaps:
    """The maps of one server, with a byte for each slot. Call :meth:`refresh` after cluster state may have changed."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.served = b"\x01" * SLOT_COUNT
        """1 if every client may use the slot here."""
        self._copied = bytes(SLOT_COUNT)
        """1 if this replica has a copy of the slot for clients that sent READONLY."""
        self._version = -1
        self._restricted = 0

    def refresh(self) -> None:
        """Build the maps again if cluster state has changed."""
        cluster = self._server.cluster
        if cluster is not None and cluster.routing_version != self._version:
            self.served = build_fast_map(cluster, self._restricted)
            self._copied = build_replica_map(cluster, self._restricted)
            self._version = cluster.routing_version
            if self._server.plain is not None:
                self._server.plain.on_slots_change()

    def restrict(self, slots: int) -> None:
        """Take these slots, one bit each, out of the maps. An atomic slot migration restricts them."""
        self._restricted, self._version = slots, -1
        self.refresh()

    def serves(self, client: Session, slot: int, is_write: bool) -> bool:
        """Return True if this node runs a request with this ``slot_of_request``. After False, ``route`` decides."""
        if slot < 0:
            return slot == NO_SLOT
        if self.served[slot]:
            return True
        return client.readonly and not is_write and self._copied[slot] == 1 and has_readable_copy(self._server)
