"""The reply of CLUSTER NODES as values: one row per node, with its slots and open slots.

``parse_nodes`` accepts what Redis 4 to 7 write and raises ValueError on anything else; slots are in 0 <= slot <
SLOT_COUNT.

Format of CLUSTER NODES: ``<id> <ip:port@bus-port[,hostname]> <flags> <master id> <ping sent> <pong received> <config
epoch> <link state> <slot> <slot-slot> [<slot>->-<id>] [<slot>-<-<id>] …``

Units: ping_sent_ms, pong_received_ms: unix milliseconds, 0 when not waiting for a pong.
"""

from __future__ import annotations

from collections.abc import Container, Iterable
from typing import TypeAlias

import attrs

from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import compress, parse_slot

_FIXED_COLUMNS = 8
ALL_SLOTS = frozenset(range(SLOT_COUNT))

# The owners of all slots: node ids with their slot ranges.
Ownership: TypeAlias = frozenset[tuple[str, tuple[tuple[int, int], ...]]]


@attrs.frozen
class NodeRow:
    """The description of one node by another, or by itself (flag ``myself``)."""

    node_id: str
    host: str  # Empty if the node has no address, or does not know its own yet.
    port: int
    bus_port: int  # 0 if the text has none (Redis 3).
    hostname: str
    flags: tuple[str, ...]
    master_id: str | None
    ping_sent_ms: int
    pong_received_ms: int
    config_epoch: int
    is_connected: bool
    slot_ranges: tuple[tuple[int, int], ...] = ()  # Inclusive, ascending.
    migrating: dict[int, str] = attrs.field(factory=dict)  # slot → id of the node that it moves to
    importing: dict[int, str] = attrs.field(factory=dict)  # slot → id of the node that it comes from

    @property
    def slots(self) -> set[int]:
        return {slot for first, last in self.slot_ranges for slot in range(first, last + 1)}

    @property
    def is_myself(self) -> bool:
        return "myself" in self.flags

    @property
    def is_replica(self) -> bool:
        return "slave" in self.flags

    @property
    def is_in_handshake(self) -> bool:
        return "handshake" in self.flags


def parse_nodes(text: str, only: Container[str] | None = None) -> list[NodeRow]:
    """Parse the reply of CLUSTER NODES, or ``only`` some ids and ``myself``. Raises ValueError for any other text."""
    lines = [line for line in text.splitlines() if only is None or "myself" in line or line.partition(" ")[0] in only]
    rows = [_parse_row(line) for line in lines if line.strip()]
    if sum(row.is_myself for row in rows) != 1:
        raise ValueError("not exactly one node is 'myself'")
    return rows


def _parse_row(line: str) -> NodeRow:
    columns = line.split()
    if len(columns) < _FIXED_COLUMNS:
        raise ValueError(f"too few columns: {line!r}")
    node_id, address, flags, master_id, ping_sent, pong_received, config_epoch, link_state = columns[:_FIXED_COLUMNS]
    host, port, bus_port, hostname = _parse_node_address(address)
    owned, migrating, importing = _parse_slots(columns[_FIXED_COLUMNS:])
    return NodeRow(
        node_id=node_id,
        host=host,
        port=port,
        bus_port=bus_port,
        hostname=hostname,
        flags=tuple(flags.split(",")),
        master_id=None if master_id == "-" else master_id,
        ping_sent_ms=int(ping_sent),
        pong_received_ms=int(pong_received),
        config_epoch=int(config_epoch),
        is_connected=link_state == "connected",
        slot_ranges=owned,
        migrating=migrating,
        importing=importing,
    )


def _parse_node_address(text: str) -> tuple[str, int, int, str]:
    """Parse ``ip:port@bus-port,hostname``. The last colon before ``@`` separates the port; an IPv6 has colons too."""
    address, _, hostname = text.partition(",")
    address, _, bus_port = address.partition("@")
    host, colon, port = address.rpartition(":")
    if not colon:
        raise ValueError(f"not an address: {text!r}")
    return host, int(port), int(bus_port or 0), hostname


def _parse_slots(words: list[str]) -> tuple[tuple[tuple[int, int], ...], dict[int, str], dict[int, str]]:
    owned: list[tuple[int, int]] = []
    migrating: dict[int, str] = {}
    importing: dict[int, str] = {}
    for word in words:
        if word.startswith("["):
            inside = word[1:].removesuffix("]")
            for arrow, moving in (("->-", migrating), ("-<-", importing)):
                slot_text, found, node_id = inside.partition(arrow)
                if found:
                    moving[parse_slot(slot_text)] = node_id
        else:
            first, _, last = word.partition("-")
            owned.append((parse_slot(first), parse_slot(last or first)))
    return tuple(owned), migrating, importing


def slot_ranges(slots: Iterable[int]) -> list[tuple[int, int]]:
    """Return the slots as ascending, inclusive ranges, each as long as possible."""
    return [(first, last) for first, last in compress(slots)]


def slots_text(slots: Iterable[int]) -> str:
    """Format slots as redis-cli does: ``[0-5460],[7000],[8000-8010]``."""
    return ",".join(f"[{first}]" if first == last else f"[{first}-{last}]" for first, last in slot_ranges(slots))


def ownership(rows: Iterable[NodeRow]) -> Ownership:
    """Return the owners of all slots according to one node. Nodes agree if their results are equal.

    Nodes without slots do not matter. Open slots do not matter either, because another check finds them.
    """
    return frozenset((row.node_id, row.slot_ranges) for row in rows if row.slot_ranges)
