"""Reading the text of nodes.conf (Redis 7.0.15: clusterLoadConfig). serializer.py describes its lines.

Redis reads numbers with ``atoi`` and panics on some mistakes. Here a number is read the same way, with a warning if it
has other characters than digits. Other mistakes are refused with the one message that Redis has for them.
"""

from __future__ import annotations

import re
from typing import Any, Final

import attrs

from cluster.base.errors import ConfigError
from cluster.base.resp.integers import atoll
from cluster.gossip.nodes import BUS_PORT_INCREMENT, NO_FLAGS, Node, NodeFlags
from cluster.gossip.nodes_conf.serializer import FLAG_NAMES, NO_FLAGS_NAME, flags_in_file
from cluster.gossip.nodes_conf.variables import BY_NAME, RETIRED, Variable
from cluster.gossip.state import ClusterState
from cluster.gossip.wire.profiles import Profile, is_word
from cluster.slots.hashing import SLOT_COUNT
from cluster.slots.ranges import (
    ALL_SLOT_BITS,
    Direction,
    OpenSlot,
    SlotRange,
    SlotRangeError,
    is_node_id,
    parse_slot_field,
    ranges_to_bits,
)

CORRUPTED: Final = "Unrecoverable error: corrupted cluster config file."
_FLAG_BY_NAME: Final = {name: flag for flag, name in FLAG_NAMES} | {
    NO_FLAGS_NAME: NO_FLAGS,
    "primary": NodeFlags.MASTER,
    "replica": NodeFlags.SLAVE,
}
_FIELDS_BEFORE_SLOTS: Final = 8
_UINT64_MAX: Final = 2**64 - 1
_WORD: Final = re.compile(r"\S+", re.ASCII)
"""``str.split`` would also split a node's name, at the bytes 0x85 and 0xA0 of its UTF-8."""


@attrs.frozen
class LoadedConfig:
    """The state read from a nodes.conf, and warnings for the log."""

    state: ClusterState
    warnings: tuple[str, ...] = ()


def parse(text: str, now_ms: int) -> LoadedConfig:
    """Read the content of a nodes.conf. Raises ConfigError if it is damaged.

    ``now_ms`` (monotonic) replaces the times of pings, pongs and failures, which belong to another clock.
    """
    reader = _Reader(now_ms)
    for number, line in enumerate(text.split("\n"), start=1):
        try:
            reader.read_line(line)
        except (SlotRangeError, _Damage) as damage:
            raise ConfigError(f"{CORRUPTED} (line {number}: {damage})") from damage
    return reader.finish()


class _Damage(Exception):
    """A mistake for which a line is refused."""


@attrs.define
class _Reader:
    """Reader of the lines of a nodes.conf. It assigns masters and slots at the end, because lines name later nodes."""

    now_ms: int
    nodes: dict[str, Node] = attrs.field(factory=dict)
    myself: Node | None = None
    masters: list[tuple[Node, Node]] = attrs.field(factory=list)
    """(replica, master), in the order read."""
    slots: list[tuple[Node, list[SlotRange | OpenSlot]]] = attrs.field(factory=list)
    shard_id: str = ""
    epochs: dict[str, int] = attrs.field(factory=lambda: {"currentepoch": 0, "lastvoteepoch": 0})
    variables: dict[Variable, object] = attrs.field(factory=dict)
    warnings: list[str] = attrs.field(factory=list)
    free_slots: int = ALL_SLOT_BITS
    """A bit for each slot that no line has claimed yet."""

    def read_line(self, line: str) -> None:
        words = _WORD.findall(line.partition("\0")[0])  # A crash may leave blocks of NULs.
        if not words:
            return  # Written by hand, or left by a save that was interrupted before it shortened the file.
        if words[0].lower() == "vars":
            self._read_variables(words[1:])
        else:
            self._read_node(words)

    def _read_variables(self, words: list[str]) -> None:
        if len(words) % 2:
            raise _Damage("a variable without a value")
        for name, value in zip(words[::2], words[1::2], strict=True):
            variable = BY_NAME.get(name.lower())
            if name.lower() in self.epochs:
                self.epochs[name.lower()] = self._number(value, _UINT64_MAX)
            elif name.lower() == "shardid" and is_node_id(value):
                self.shard_id = value
            elif variable is not None and (parsed := variable.notation.parse(value)) is not None:
                self.variables[variable] = parsed
            elif name.lower() not in RETIRED:
                self.warnings.append(f"Skipping unknown cluster config variable '{name}'")

    def _read_node(self, words: list[str]) -> None:
        if len(words) < _FIELDS_BEFORE_SLOTS:
            raise _Damage(f"{len(words)} fields instead of at least {_FIELDS_BEFORE_SLOTS}")
        node_id, address, flags, master_id, ping, pong, epoch = words[:7]
        node = self._node(node_id)
        self._read_address(node, address)
        for name in flags.split(","):
            self._read_flag(node, name.lower())
        if not master_id.startswith("-"):
            master = self._node(master_id)
            if master is node:
                self.warnings.append(f"Node {node_id} is listed as its own replica: its master is not known")
            else:
                self.masters.append((node, master))
        node.ping_sent_ms = self.now_ms if _leading_number(ping) else 0
        node.pong_received_ms = self.now_ms if _leading_number(pong) else 0
        node.config_epoch = self._number(epoch, _UINT64_MAX)
        if node.is_replica and not master_id.startswith("-"):
            node.config_epoch = 0  # The line shows the epoch of its master.
        pieces = [self._slot_field(word) for word in words[_FIELDS_BEFORE_SLOTS:]]
        self.slots.append((node, [piece for piece in pieces if piece is not None]))

    def _slot_field(self, piece: str) -> SlotRange | OpenSlot | None:
        """Read a slot, a range or an open slot.

        Some mistakes make Redis assign other slots than the text names. Such a piece is skipped with a warning.
        """
        try:
            return parse_slot_field(piece)
        except SlotRangeError:
            ends = [_leading_number(end) for end in piece.split("-", 1)]
            if piece.startswith("[") or not all(0 <= slot < SLOT_COUNT for slot in ends):
                raise
            self.warnings.append(f"Skipping '{piece}' in the cluster config file: not a slot or a range of slots")
            return None

    def _number(self, text: str, maximum: int) -> int:
        """Return the number that ``text`` begins with, and add a warning if other characters follow."""
        if text.isascii() and text.isdecimal() and len(text) <= 20 and (value := int(text)) <= maximum:
            return value
        value = _leading_number(text)
        if text.isdecimal() or not 0 <= value <= maximum:
            raise _Damage(f"not a number from 0 to {maximum}: {text!r}")
        self.warnings.append(f"Reading '{text}' in the cluster config file as the number {value}")
        return value

    def _node(self, node_id: str) -> Node:
        if not is_node_id(node_id):
            raise _Damage(f"not a node id: {node_id!r}")
        node = self.nodes.get(node_id)
        if node is None:
            node = self.nodes[node_id] = Node(node_id, NO_FLAGS, created_ms=self.now_ms)
        return node

    def _read_address(self, node: Node, address: str) -> None:
        endpoint, _, names = address.partition(",")
        node.hostname, *fields = names.split(",")
        for name, _, value in (field.partition("=") for field in fields):
            self._read_newer_field(node, name.replace("-", "_"), value)
        node.ip, colon, ports = endpoint.rpartition(":")
        if not colon:
            raise _Damage(f"an address without a port: {address!r}")
        port, at, bus_port = ports.partition("@")
        node.port = self._number(port, 65535)
        # Redis before 4.0 does not write the bus port.
        node.bus_port = self._number(bus_port, 65535) if at else node.port + BUS_PORT_INCREMENT

    def _read_newer_field(self, node: Node, name: str, value: str) -> None:
        """Read a field after the hostname. Unknown ones are skipped."""
        if name == "shard_id" and is_node_id(value):
            node.own_shard_id = value
        elif name in ("tcp_port", "tls_port"):
            node.second_port = self._number(value, 65535)
        elif name in Profile._fields and is_word(value):
            change: dict[str, Any] = {name: self._number(value, 65535) if name.endswith("_port") else value}
            node.profile = node.profile._replace(**change)

    def _read_flag(self, node: Node, name: str) -> None:
        flag = _FLAG_BY_NAME.get(name)
        if flag is None:
            raise _Damage(f"unknown flag {name!r}")
        node.flags |= flag
        if flag is NodeFlags.MYSELF:
            if self.myself is not None:
                raise _Damage("a second node is marked as myself")
            self.myself = node

    def finish(self) -> LoadedConfig:
        """Build the state from all lines."""
        if self.myself is None:
            raise ConfigError(f"{CORRUPTED} (no node is marked as myself)")
        state = ClusterState(myself=self.myself, nodes=self.nodes)
        state.current_epoch, state.last_vote_epoch = self.epochs.values()
        for variable, value in self.variables.items():
            variable.set(state, value)
        state.myself.flags = flags_in_file(state, state.myself)
        for replica, master in self.masters:
            state.set_replica_of(replica, master)
        for node, pieces in self.slots:
            self._assign(state, node, pieces)
        if self.shard_id:
            (self.myself.master or self.myself).own_shard_id = self.shard_id
        state.current_epoch = state.max_epoch()  # A file that was edited by hand can name a smaller one.
        return LoadedConfig(state, tuple(self.warnings))

    def _assign(self, state: ClusterState, node: Node, pieces: list[SlotRange | OpenSlot]) -> None:
        claimed = ranges_to_bits(piece for piece in pieces if isinstance(piece, SlotRange))
        state.assign_slots(claimed & self.free_slots, node)  # If two lines claim a slot, the first one gets it.
        self.free_slots &= ~claimed
        for piece in pieces:
            if isinstance(piece, OpenSlot):
                set_open = state.set_migrating if piece.direction is Direction.MIGRATING else state.set_importing
                set_open(piece.slot, self._node(piece.node_id))


def _leading_number(text: str) -> int:
    return atoll(text.encode("ascii", "replace"))
