"""Serialises the node info that discovery exchanges, and the bootstrap record in nodes.conf.

A node info is a JSON object whose unknown fields are ignored, so that later releases can add some. The record is one
word. Parsers raise only ValueError, and return no text that could corrupt nodes.conf or a log line.
"""

from __future__ import annotations

import enum
import json
from collections.abc import Callable
from typing import Any, Final, NamedTuple

import attrs

from cluster.base.net.hosts import parse_member
from cluster.extensions.durability.records import MODES
from cluster.gossip.extensions.persistence_levels import UNKNOWN
from cluster.gossip.membership import is_host
from cluster.slots.ranges import SlotRangeError, bits_to_ranges, is_node_id, parse_range, ranges_to_bits

GONE_MAX: Final = 64
"""The number of replaced nodes that a node remembers."""
SHORT_ID_LENGTH: Final = 12


class Stage(enum.Enum):
    """The relation of a node to the cluster of its list."""

    EMPTY = "empty"  # It has no keys and no slots, and knows no other node.
    BOOTSTRAPPING = "founding"  # It has its assignment in a new cluster, and does not serve yet.
    JOINING = "joining"  # It has entered a cluster whose nodes may not know it yet.
    MEMBER = "member"
    OCCUPIED = "occupied"  # It is alone, and has keys or slots.
    REMOVED = "removed"  # An operator has reset it.
    REPLACED = "replaced"  # Another node has replaced it.


IN_CLUSTER: Final = (Stage.BOOTSTRAPPING, Stage.JOINING, Stage.MEMBER)


class Row(NamedTuple):
    """One row of a member's node table, comparable to a line of CLUSTER NODES."""

    node_id: str
    entry: str = ""
    """The entry of the list at which it has answered last; empty if at none."""
    shard_id: str = ""
    is_master: bool = False
    master_id: str = ""
    epoch: int = 0
    slots: int = 0
    """A bit for each slot."""
    is_heard: bool = False
    elects: bool = False
    """True if its shard elects its master by itself."""
    ip: str = ""
    port: int = 0
    plain_port: int = 0
    """Node.second_port. Peers exchange it under this name."""
    bus_port: int = 0
    persistence_level: int = UNKNOWN
    has_proved_key: bool = False
    """As in gossip entries (key_reports.py). A new node must know this before it connects."""


class NodeInfo(NamedTuple):
    """The facts that a node tells about itself."""

    node_id: str
    stage: Stage
    entry: str = ""
    terms: str = ""
    """A digest of the settings in which the founders of a cluster must agree."""
    zone: str = ""
    is_confirming: bool = False
    """True in the last round of requests before the bootstrap."""
    is_void: bool = False
    """True if nothing is lost when its bootstrap begins anew."""
    has_keys: bool = False
    has_data: bool = False
    """True if it has a complete copy of its shard's data, or is receiving one."""
    mode: str = "no"
    """The value of ``durable-writes`` that its shard has or will get."""
    voters: tuple[str, ...] = ()
    """The members of its durable shard."""
    epoch: int = 0
    known: tuple[str, ...] = ()
    """The beginnings of the ids of all nodes that it knows."""
    gone: tuple[str, ...] = ()
    rows: tuple[Row, ...] = ()
    """Its table of nodes. Only an empty node gets it."""
    lacks_asker: bool = False
    """In a response: True if its list lacks the requester's entry."""
    ip: str = ""
    """Its own address, unless the header announces one. A member whose list lacks its entry cannot look that up."""
    saves_nothing: bool = False
    """True if it has no persistence."""

    def knows(self, node_id: str) -> bool:
        return node_id[:SHORT_ID_LENGTH] in self.known


def encode_node_info(node_info: NodeInfo) -> bytes:
    rows = [row._asdict() | {"slots": ",".join(map(str, bits_to_ranges(row.slots)))} for row in node_info.rows]
    return json.dumps(
        node_info._asdict() | {"stage": node_info.stage.value, "rows": rows}, separators=(",", ":")
    ).encode()


def decode_node_info(payload: bytes) -> NodeInfo:
    """Read what :func:`encode_node_info` has written. Raises ValueError."""
    try:
        return NodeInfo(**_read(json.loads(payload), NodeInfo._fields))
    except (TypeError, RecursionError, SlotRangeError) as damage:
        raise ValueError(damage) from None


def _read(fields: Any, names: tuple[str, ...]) -> dict[str, Any]:
    return {name: _READERS.get(name, bool)(fields[name]) for name in names if name in fields}


def _text(is_valid: Callable[[str], object], *, may_be_empty: bool = True) -> Callable[[Any], str]:
    def read(value: Any) -> str:
        if not isinstance(value, str) or not (is_valid(value) if value else may_be_empty):
            raise ValueError(value)
        return value

    return read


def _number(end: int) -> Callable[[Any], int]:
    def read(value: Any) -> int:
        if type(value) is not int or not 0 <= value < end:
            raise ValueError(value)
        return value

    return read


_any_text: Final = _text(bool)
_node_id: Final = _text(is_node_id, may_be_empty=False)
_entry: Final = _text(lambda text: str(parse_member(text)) == text)
_mode: Final = _text(MODES.__contains__, may_be_empty=False)
_READERS: Final[dict[str, Callable[[Any], Any]]] = {
    "node_id": _node_id,
    "stage": Stage,
    "entry": _entry,
    "mode": _mode,
    "ip": _text(is_host),
    "epoch": _number(1 << 62),
    "slots": lambda value: ranges_to_bits(map(parse_range, filter(None, _any_text(value).split(",")))),
    "known": lambda value: tuple(map(_any_text, value)),
    "rows": lambda value: tuple(Row(**_read(row, Row._fields)) for row in value),
    **dict.fromkeys(("terms", "zone"), _any_text),
    **dict.fromkeys(("shard_id", "master_id"), _text(is_node_id)),
    **dict.fromkeys(("port", "plain_port", "bus_port", "persistence_level"), _number(1 << 16)),
    **dict.fromkeys(("voters", "gone"), lambda value: tuple(map(_node_id, value))),
}
"""The check of each field. The others are flags."""


@attrs.define
class MemberState:
    """The persistent state of a node that has been in a cluster."""

    stage: Stage = Stage.MEMBER
    mode: str = "no"
    """The value of ``durable-writes`` that this node's new shard has yet to get."""
    entries: dict[str, str] = attrs.field(factory=dict)
    """The entry at which each node has answered last, by its id."""
    shards: dict[str, str] = attrs.field(factory=dict)
    """The shard of each of these nodes. The other lines of nodes.conf lose that when a failed master is replaced."""
    gone: list[str] = attrs.field(factory=list)
    """The ids of the nodes that have lost their disks and were replaced, oldest first."""

    def __str__(self) -> str:
        nodes = "|".join(f"{name},{self.shards.get(name, '')},{entry}" for name, entry in self.entries.items())
        return f"{self.stage.value};{self.mode};{nodes};{','.join(self.gone[-GONE_MAX:])}"


def parse_record(word: str) -> MemberState:
    """Read the text of a record. Raises ValueError."""
    stage, mode, nodes, gone, *_later = word.split(";")
    record = MemberState(Stage(stage), _mode(mode), gone=[_node_id(name) for name in gone.split(",") if name])
    for name, shard_id, entry in (node.split(",") for node in nodes.split("|") if node):
        record.entries[_node_id(name)], record.shards[name] = _entry(entry), _READERS["shard_id"](shard_id)
    return record
