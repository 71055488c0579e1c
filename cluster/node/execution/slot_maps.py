"""The maps of the slots that this node serves. A request for such a slot needs no call of ``route``."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, final

from cluster.sessions.key_positions import keys_of
from cluster.sessions.redirections import has_foreign_data
from cluster.sessions.registry import Command
from cluster.slots.hashing import SLOT_COUNT, key_slot, through_hash_tag
from cluster.slots.routing import build_fast_map, build_replica_map

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.sessions.session import Session

NO_SLOT: Final = -1
SEVERAL_SLOTS: Final = -2
_FEW_KEYS: Final = 8
"""For so many keys, computing each slot is faster than finding their common hash tag."""


def slot_of(cmd: Command, argv: list[bytes]) -> int:
    """Return the slot of a command's keys, NO_SLOT or SEVERAL_SLOTS."""
    if cmd.single_key:
        return key_slot(argv[1])
    if not cmd.has_keys:
        return NO_SLOT
    if cmd.runs_script and len(argv) > 3 and argv[2] == b"1":
        return key_slot(argv[3])
    keys = keys_of(cmd, argv)
    if not keys:
        return NO_SLOT
    slot = key_slot(keys[0])
    if len(keys) > 1:
        head = through_hash_tag(keys[0]) if len(keys) > _FEW_KEYS else b""
        for index in range(1, len(keys)):
            if not (head and keys[index].startswith(head)) and key_slot(keys[index]) != slot:
                return SEVERAL_SLOTS
    return slot


def _slot_of_queue(queue: list[tuple[Command, list[bytes]]]) -> int:
    """Return the slot of a transaction's keys, NO_SLOT or SEVERAL_SLOTS."""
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

    def serves(self, client: Session, cmd: Command, argv: list[bytes], is_write: bool) -> bool:
        """Return True if this node runs the request. After False, ``route`` decides."""
        if cmd.single_key and self.served[key_slot(argv[1])]:
            return True
        transaction = client.transaction
        slot = _slot_of_queue(transaction.queue) if cmd.is_exec and transaction is not None else slot_of(cmd, argv)
        if slot < 0:
            return slot == NO_SLOT
        if self.served[slot]:
            return True
        if cmd.implies_asking:
            return self._imports(slot)
        return client.readonly and not is_write and self._copied[slot] == 1 and not has_foreign_data(self._server)

    def _imports(self, slot: int) -> bool:
        """Return whether a client with ASKING may use any single key of this slot, which moves here."""
        cluster = self._server.cluster
        if cluster is None or cluster.health or slot not in cluster.importing:
            return False
        owner = cluster.owners[slot]
        return owner is not None and owner is not cluster.myself
