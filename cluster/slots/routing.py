"""Routing: decides whether this node runs a command on these keys, or which error or redirection the client gets.

This is the check before every command with keys (getNodeByQuery in cluster.c). It is a pure function of the slot table,
the request and the session's flags. The module also formats the resulting errors (clusterRedirectClient).

The tests are in Redis's order, which decides which error a client gets. After a failover and during a reshard, whole
pipelines pass through them, so a request is described by plain numbers, and each outcome is a constant.

See the Redis Cluster specification, "Redirection and resharding".

Most commands skip this check. The dispatcher uses :func:`build_fast_map`, which marks the slots that this node can
serve without further tests. It calls :func:`route` only for other slots.
"""

from __future__ import annotations

import enum
import functools
from collections.abc import Iterable
from typing import Final, Protocol, TypeVar

from cluster.base.errors import CROSSSLOT, TRYAGAIN
from cluster.slots.hashing import SLOT_COUNT, key_slot, through_hash_tag

NO_SLOT: Final = -1
SEVERAL_SLOTS: Final = -2
_FEW_KEYS: Final = 8
"""For so many keys, computing each slot is faster than finding their common hash tag."""


class Address(Protocol):
    """The names and ports at which clients reach a node."""

    @property
    def ip(self) -> str: ...
    @property
    def hostname(self) -> str: ...
    @property
    def port(self) -> int: ...
    @property
    def second_port(self) -> int:
        """The second port, or 0. It has no TLS if ``port`` has TLS, and the reverse."""


class Endpoint(Protocol):
    """The properties of a node that routing reads. Nodes are compared by identity."""

    @property
    def master(self) -> Endpoint | None:
        """The master of a replica; None for a master."""

    @property
    def slots(self) -> bytes | bytearray:
        """The slots that the node serves, as a bitmap: slot s is bit s % 8 of byte s // 8."""


_BIT_OF_BYTE: Final = [(b"\0" * (1 << bit) + b"\1" * (1 << bit)) * (128 >> bit) for bit in range(8)]
"""For each bit, the table that translates a byte into the value of that bit."""
_PART_BYTES: Final = 256

NodeT = TypeVar("NodeT", bound=Endpoint)


class SlotTable(Protocol[NodeT]):
    """The parts of the cluster state that routing reads. ClusterState in ``gossip`` implements it."""

    @property
    def is_down(self) -> bool:
        """True while ``cluster_state`` is ``fail``."""

    @property
    def myself(self) -> NodeT: ...

    @property
    def owners(self) -> list[NodeT | None]:
        """The node that serves each slot, or None."""

    @property
    def migrating(self) -> dict[int, NodeT]: ...
    @property
    def importing(self) -> dict[int, NodeT]: ...


class RoutingPolicy(Protocol):
    """The settings that routing reads."""

    @property
    def cluster_allow_reads_when_down(self) -> bool: ...
    @property
    def cluster_allow_pubsubshard_when_down(self) -> bool: ...


class Request:
    """The flags that describe a command, or all commands of a transaction, and its session."""

    WRITE: Final = 1 << 0
    """The command itself has the WRITE flag, which EXEC has not."""
    QUEUES_WRITE: Final = 1 << 1
    """A command that EXEC runs has the WRITE flag."""
    ASKING: Final = 1 << 2
    """The client sent ASKING, or the command implies it (RESTORE-ASKING)."""
    READONLY_SESSION: Final = 1 << 3
    MIGRATE: Final = 1 << 4
    SHARD_PUBSUB: Final = 1 << 5
    """SSUBSCRIBE, SUNSUBSCRIBE and SPUBLISH, whose "keys" are channels."""


_ANY_WRITE: Final = Request.WRITE | Request.QUEUES_WRITE


class Outcome(enum.Enum):
    """The decision about a request. The value is the error text, or the first word of a redirection."""

    HERE = b""
    """This node runs the request."""
    MOVED = b"MOVED"
    """Another node owns the slot."""
    ASK = b"ASK"
    """The slot is migrating to another node, and the keys are not here. This holds for one request only."""
    CROSS_SLOT = CROSSSLOT
    TRY_AGAIN = TRYAGAIN
    CLUSTER_DOWN = b"CLUSTERDOWN The cluster is down"
    CLUSTER_READ_ONLY = b"CLUSTERDOWN The cluster is down and only accepts read commands"
    SLOT_NOT_SERVED = b"CLUSTERDOWN Hash slot not served"


def slot_of_keys(keys: list[bytes]) -> int:
    """Return the slot that all keys share, NO_SLOT or SEVERAL_SLOTS."""
    if not keys:
        return NO_SLOT
    slot = key_slot(keys[0])
    if len(keys) > 1:
        head = through_hash_tag(keys[0]) if len(keys) > _FEW_KEYS else b""
        for index in range(1, len(keys)):
            if not (head and keys[index].startswith(head)) and key_slot(keys[index]) != slot:
                return SEVERAL_SLOTS
    return slot


def route(
    table: SlotTable[NodeT], request: int, keys: list[bytes], slot: int, missing: int, policy: RoutingPolicy
) -> Outcome:
    """Decide whether this node runs a request, which has these flags of :class:`Request`.

    ``keys`` are all its keys or shard channels, and ``slot`` is their :func:`slot_of_keys`. ``missing`` is the number
    of keys that this node does not have, which matters only if the slot is migrating or importing.
    """
    if slot == NO_SLOT:
        return Outcome.HERE
    is_cross_slot = slot == SEVERAL_SLOTS
    if is_cross_slot:
        slot = key_slot(keys[0])
    owner = table.owners[slot]
    if owner is None:
        return Outcome.SLOT_NOT_SERVED

    myself = table.myself
    master = myself.master
    is_of_my_shard = owner is (myself if master is None else master)
    is_read = not request & _ANY_WRITE
    is_migrating = is_importing = False
    # A replica has open slots if its master replicates CLUSTER SETSLOT. They matter only for the reads that it serves.
    if master is None or (is_read and request & Request.READONLY_SESSION):
        is_migrating = is_of_my_shard and slot in table.migrating
        is_importing = not is_migrating and slot in table.importing

    if is_cross_slot and not (request & Request.MIGRATE and is_migrating and _leave_together(table, keys, slot)):
        return Outcome.CROSS_SLOT

    if table.is_down and (refusal := _refusal_when_down(request, policy)) is not None:
        return refusal

    if is_migrating or is_importing:
        if request & Request.MIGRATE:
            return Outcome.HERE  # MIGRATE works on the keys that are here, whichever node owns the slot.
        if request & Request.SHARD_PUBSUB:
            missing = 0  # The owner serves the channels until the slot changes hands.
        if is_migrating and missing:
            return Outcome.TRY_AGAIN if missing < len(keys) else Outcome.ASK
        if is_importing and request & Request.ASKING:
            return Outcome.TRY_AGAIN if missing and _are_several(keys) else Outcome.HERE

    if owner is myself or (is_of_my_shard and is_read and request & (Request.READONLY_SESSION | Request.SHARD_PUBSUB)):
        return Outcome.HERE
    return Outcome.MOVED


def _are_several(keys: list[bytes]) -> bool:
    """Return whether there are at least two different keys."""
    return len(keys) > 1 and any(key != keys[0] for key in keys)


def _leave_together(table: SlotTable[NodeT], keys: list[bytes], slot: int) -> bool:
    """Return True if all keys migrate to the target of ``slot``. One MIGRATE may then move them, unlike in Redis."""
    migrating = table.migrating
    return all(migrating.get(key_slot(key)) is migrating[slot] for key in keys)


def _refusal_when_down(request: int, policy: RoutingPolicy) -> Outcome | None:
    """Return the error for a request with keys while cluster_state is fail, or None if the request is allowed."""
    if request & Request.SHARD_PUBSUB:
        return None if policy.cluster_allow_pubsubshard_when_down else Outcome.CLUSTER_DOWN
    if not policy.cluster_allow_reads_when_down:
        return Outcome.CLUSTER_DOWN
    return Outcome.CLUSTER_READ_ONLY if request & Request.WRITE else None


def route_blocked(table: SlotTable[NodeT], request: int, slot: int) -> Outcome:
    """Decide whether a client that is blocked on a key of ``slot`` (BLPOP …) continues to wait here."""
    if table.is_down:
        return Outcome.CLUSTER_DOWN  # Also with cluster-allow-reads-when-down: no client could write the awaited data.
    owner = table.owners[slot]
    if owner is table.myself or slot in table.importing:
        return Outcome.HERE
    if owner is None:
        return Outcome.SLOT_NOT_SERVED
    if owner is table.myself.master and request & Request.READONLY_SESSION and not request & Request.WRITE:
        return Outcome.HERE
    return Outcome.MOVED


def redirection_target(table: SlotTable[NodeT], outcome: Outcome, slot: int) -> NodeT | None:
    """Return the node to which an outcome sends the client, or None if it is no redirection."""
    if outcome is Outcome.MOVED:
        return table.owners[slot]
    return table.migrating[slot] if outcome is Outcome.ASK else None


def build_fast_map(table: SlotTable[NodeT], excluded: int = 0) -> bytes:
    """Return a byte for each slot: 1 if this node serves all commands on its keys, else 0.

    All bytes are 0 while the cluster is down. Build the map again whenever ``routing_version`` of the cluster state
    changes. ``excluded`` has a bit for each further slot that gets a 0.
    """
    return _stable_slots_of(table.myself, table, excluded)


def build_replica_map(table: SlotTable[NodeT], excluded: int = 0) -> bytes:
    """Return the same map for this node's master: the slots that clients may read here after READONLY."""
    return _stable_slots_of(table.myself.master, table, excluded)


def _stable_slots_of(node: Endpoint | None, table: SlotTable[NodeT], excluded: int) -> bytes:
    if node is None or table.is_down:
        return bytes(SLOT_COUNT)
    bitmap = bytes(node.slots)
    if excluded:
        bitmap = (int.from_bytes(bitmap, "little") & ~excluded).to_bytes(len(bitmap), "little")
    served = bytearray().join([_spread(bitmap[at : at + _PART_BYTES]) for at in range(0, len(bitmap), _PART_BYTES)])
    _clear(served, table.migrating)
    _clear(served, table.importing)
    return bytes(served)


@functools.lru_cache(maxsize=32)
def _spread(part: bytes) -> bytes:
    """Return a byte for each bit. A migration of one slot changes only one part of a bitmap."""
    spread = bytearray(8 * len(part))
    for bit, table_of_bit in enumerate(_BIT_OF_BYTE):
        spread[bit::8] = part.translate(table_of_bit)
    return bytes(spread)


def _clear(served: bytearray, slots: Iterable[int]) -> None:
    for slot in slots:
        served[slot] = 0


class EndpointType(enum.Enum):
    """The way in which clients are told a node's address: the values of cluster-preferred-endpoint-type."""

    IP = "ip"
    HOSTNAME = "hostname"
    UNKNOWN = "unknown-endpoint"


def preferred_endpoint(node: Address, endpoint_type: EndpointType) -> str:
    """Return a node's address for redirections and CLUSTER SHARDS.

    An empty address means the one that the client is connected to, and ``?`` an unknown one.
    """
    if endpoint_type is EndpointType.IP:
        return node.ip
    if endpoint_type is EndpointType.HOSTNAME:
        return node.hostname or "?"
    return ""


def client_port(node: Address, *, uses_second_port: bool) -> int:
    """Return the port of a node that a client is told."""
    return node.second_port if uses_second_port and node.second_port else node.port


def redirection_text(
    outcome: Outcome, slot: int, target: Address, endpoint_type: EndpointType, *, uses_second_port: bool
) -> bytes:
    """Format MOVED or ASK for the client, without the dash."""
    word = "MOVED" if outcome is Outcome.MOVED else "ASK"
    port = client_port(target, uses_second_port=uses_second_port)
    return f"{word} {slot} {preferred_endpoint(target, endpoint_type)}:{port}".encode()
