"""The cluster bus on the simulated network: shows its messages to the checker, and delays or doubles some of them."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from cluster.gossip.transport.message_auth import LENGTH, MAC_BYTES
from cluster.gossip.transport.token_handshake import GREETING_BYTES, MAGIC
from cluster.gossip.wire.codec import FRAME_HEAD, FRAME_TYPE, HEADER_BYTES, SIGNATURE
from cluster.gossip.wire.messages import MessageType
from cluster.simulation.machines.cli import Cli
from cluster.simulation.machines.node import BUS_PORT, Node
from cluster.simulation.system.network import Endpoint

if TYPE_CHECKING:
    from cluster.simulation.world import World


class Records:
    """A reader of what one end of a link with a token sends. It has no key, and checks nothing."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._start = -1
        """The position of the next record; -1 until the number of proofs has come."""

    def contents(self, data: bytes) -> bytes:
        """Return the content of the records that ``data`` completes."""
        buffer, found = self._buffer, b""
        buffer += data
        if self._start < 0:
            if len(buffer) <= GREETING_BYTES:
                return b""
            self._start = GREETING_BYTES + 1 + buffer[GREETING_BYTES] * MAC_BYTES
        while len(buffer) >= (begin := self._start + LENGTH.size):
            end = begin + LENGTH.unpack_from(buffer, self._start)[0]
            if len(buffer) < end + MAC_BYTES:
                break
            found += buffer[begin:end]
            del buffer[: end + MAC_BYTES]
            self._start = 0
        return found


class Bus:
    def __init__(self, world: World) -> None:
        self._world = world
        self.duplicated_percent = 0
        """The share of messages that arrive twice."""
        self.late_ms: dict[MessageType, int] = {}
        """An additional delay for types of messages. What follows them on the connection waits too."""
        self.uneven_ms = 0
        """The greatest additional delay of a link. Each direction of each link has its own: see :meth:`skew`."""
        self.damages_snapshot_to: set[str] = set()
        """The addresses of the replicas whose next snapshot gets a wrong byte."""
        self._unfinished: dict[Endpoint, bytes] = {}
        """The first part of a packet for whose rest the connection has had no room."""
        self._records: dict[Endpoint, Records] = {}
        """The readers for the ends that have begun to prove a token. Their messages are not delayed or doubled."""
        world.network.on_send, world.network.tamper = self._show, self._tamper

    def skew(self, late_ms_max: int) -> None:
        """Give each direction of the present links a delay of its own.

        Two nodes have two links, one made by each of them. So later messages on one overtake earlier ones on the other.
        """
        self.uneven_ms = late_ms_max
        for host in self._world.nodes:
            for end in host.endpoints:
                if end.port == BUS_PORT:
                    end.late_ms = self._world.rng.randint(0, late_ms_max)

    def repair(self) -> None:
        """Stop delaying, duplicating and corrupting messages."""
        self.duplicated_percent, self.late_ms = 0, {}
        self.damages_snapshot_to.clear()
        if self.uneven_ms:
            self.skew(0)

    def _show(self, end: Endpoint, data: bytes) -> None:
        if end.port != BUS_PORT:
            self._world.checker.on_data(end, data)
            if isinstance(end.host, Cli):
                end.host.sends(end, data)
            return
        if end in self._records or data.startswith(MAGIC):
            data = self._records.setdefault(end, Records()).contents(data)
        for kind, packet in packets_in(end, self._unfinished.pop(end, b"") + data):
            if kind < 0:
                self._unfinished[end] = packet
            elif end.peer is not None and isinstance(end.host, Node) and isinstance(end.peer.host, Node):
                end.host.checker.on_packet(end.host, end.peer.host, kind, packet)

    def _tamper(self, end: Endpoint, data: bytes) -> Iterator[tuple[bytes, int]]:
        if self.damages_snapshot_to and end.peer and end.peer.host.ip in self.damages_snapshot_to and b"-bits" in data:
            self.damages_snapshot_to.remove(end.peer.host.ip)
            data = data.replace(b"-bits", b"-bitz", 1)  # The name of a field that no reader needs.
        for kind, packet in packets_in(end, data) if self.late_ms or self.duplicated_percent else ((-1, data),):
            is_doubled = kind >= 0 and self._world.rng.randrange(100) < self.duplicated_percent
            yield packet * (1 + is_doubled), self.late_ms.get(kind, 0)  # type: ignore[call-overload]


def packets_in(end: Endpoint, data: bytes) -> Iterator[tuple[int, bytes]]:
    """Cut data into the whole packets at its start, each with its type. The rest has the type -1."""
    while end.port == BUS_PORT and data.startswith(SIGNATURE) and len(data) >= HEADER_BYTES:
        size = FRAME_HEAD.unpack_from(data)[1]
        if size > len(data):
            break
        yield FRAME_TYPE.unpack_from(data)[0], data[:size]
        data = data[size:]
    if data:
        yield -1, data
