"""The data between two servers or Sentinels as events: the bus, replication, migrations and Sentinel queries."""

from __future__ import annotations

import abc
import re
from typing import TYPE_CHECKING, Final

from cluster.gossip.transport.token_handshake import MAGIC
from cluster.gossip.wire.codec import SIGNATURE, decode
from cluster.gossip.wire.messages import Message
from cluster.simulation.machines.bus import Records, packets_in
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.recording.conversations import OnArrival
from cluster.simulation.recording.events import Event, TraceKind
from cluster.simulation.recording.resp import Error, Reader, Snapshot, Value, is_command
from cluster.simulation.recording.texts import joined, reply_text
from cluster.simulation.system.network import Endpoint

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording

_HEARTBEAT: Final = re.compile(
    r"(PING|PONG|INFO|REPLCONF (GET)?ACK|(PUBLISH|message) __sentinel__:hello|(CLUSTER )?SYNCSLOTS ACK)\b", re.I
)
_ROUTINE: Final = re.compile(r"(AUTH|REPLCONF|CLIENT SETNAME|SUBSCRIBE|SELECT)\b", re.I)
"""The commands that only prepare a connection."""
_MESSAGE: Final = re.compile(r"(P?SYNC|CLUSTER|SENTINEL|SLAVEOF|REPLICAOF|FULLRESYNC|CONTINUE)\b", re.I)
_KINDS: Final = (TraceKind.MESSAGE, TraceKind.STREAM, TraceKind.HEARTBEAT)
"""A send with parts of several kinds counts as the first of these."""


class _Link(abc.ABC):
    """One direction of a connection."""

    def __init__(self, recording: Recording, end: Endpoint) -> None:
        assert end.peer is not None
        self._recording, self._end, self._pair = recording, end, (end.host.name, end.peer.host.name)

    @abc.abstractmethod
    def sends(self, data: bytes) -> list[OnArrival]:
        """Note the events that ``data`` completes."""

    def _note(self, kind: TraceKind, text: str, detail: str) -> OnArrival:
        recording = self._recording
        text = recording.world.with_names(text) if kind is TraceKind.MESSAGE else text
        recording.events.append(event := Event(kind, recording.now_ms, self._pair[0], text, self._pair[1], detail))
        return event.arrive


class BusLink(_Link):
    """One direction of a connection to the bus port."""

    _records: Records | None = None
    _unfinished = b""
    _is_probe: bool | None = None

    def sends(self, data: bytes) -> list[OnArrival]:
        if self._is_probe is None:
            self._is_probe = len(data) == 1
            if data.startswith(MAGIC):
                self._records = Records()
        if self._is_probe:
            meaning = "A probe byte, which only the receiver's kernel acknowledges."
            return [self._note(TraceKind.HEARTBEAT, "probe", meaning)]
        data = self._unfinished + (data if self._records is None else self._records.contents(data))
        self._unfinished, found = b"", []
        for packet_type, packet in packets_in(self._end, data):
            if packet_type < 0:
                self._unfinished = packet if SIGNATURE.startswith(packet[: len(SIGNATURE)]) else b""
            elif isinstance(message := decode(packet), Message):
                said = self._recording.bus_messages.describe(message, self._pair)
                kind = TraceKind.HEARTBEAT if said.is_heartbeat else TraceKind.MESSAGE
                found.append(self._note(kind, said.text, said.meaning))
        return found


class ServerLink(_Link):
    """One direction of a RESP connection between two servers or Sentinels. Each send is one event."""

    def __init__(self, recording: Recording, end: Endpoint) -> None:
        super().__init__(recording, end)
        assert end.peer is not None
        self._is_of_sentinel = isinstance(end.host if end.is_outbound else end.peer.host, Sentinel)
        self._reader = Reader()

    def sends(self, data: bytes) -> list[OnArrival]:
        parts = [self._describe(value) for value in self._reader.values(data)]
        if not parts and not data.strip():
            parts = [(TraceKind.HEARTBEAT, "empty line")]
        elif not parts:
            what = "part of a snapshot" if self._reader.awaits_snapshot else "data"
            parts = [(TraceKind.STREAM, f"{what} ({len(data)} bytes)")]
        kinds = {its for its, _ in parts}
        kind = min(kinds, key=_KINDS.index)
        text = joined((text for its, text in parts if its is kind), "; ")
        detail = joined((text for _, text in parts), "\n") if len(kinds) > 1 else ""
        return [self._note(kind, text, detail)]

    def _describe(self, value: Value) -> tuple[TraceKind, str]:
        if is_command(value):
            text = self._recording.passwords.command_text(value)
            if _HEARTBEAT.match(text) or _ROUTINE.match(text):
                return TraceKind.HEARTBEAT, text
            is_message = self._is_of_sentinel or _MESSAGE.match(text)
            return TraceKind.MESSAGE if is_message else TraceKind.STREAM, text.removeprefix("CLUSTER SYNCSLOTS ")
        text = self._recording.passwords.hide(reply_text(value))
        match value:
            case [int(is_down), bytes(leader), int(epoch)] if self._is_of_sentinel:
                vote = "" if leader == b"*" else f", my vote in epoch {epoch} is for {leader.decode(errors='replace')}"
                return TraceKind.MESSAGE, f"the master is {'down' if is_down else 'up'}{vote}"
            case bytes() if type(value) is bytes and self._is_of_sentinel:
                return TraceKind.HEARTBEAT, "reply to INFO"
        is_message = isinstance(value, Error | Snapshot) or _MESSAGE.match(text)
        return TraceKind.MESSAGE if is_message else TraceKind.HEARTBEAT, text
