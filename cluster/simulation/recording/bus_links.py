"""The messages of the cluster bus as events."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.gossip.transport.token_handshake import MAGIC
from cluster.gossip.wire.codec import SIGNATURE, decode
from cluster.gossip.wire.messages import Message
from cluster.simulation.machines.bus import Records, packets_in
from cluster.simulation.recording.events import Event, TraceKind
from cluster.simulation.system.network import Endpoint

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording


class BusLink:
    """One direction of a connection to the bus port."""

    def __init__(self, recording: Recording, end: Endpoint) -> None:
        assert end.peer is not None
        self._recording, self._end, self._pair = recording, end, (end.host.name, end.peer.host.name)
        self._records: Records | None = None
        self._unfinished = b""
        self._is_probe: bool | None = None

    def events(self, data: bytes) -> list[Event]:
        """Return the messages that ``data`` completes."""
        if self._is_probe is None:
            self._is_probe = len(data) == 1
            if data.startswith(MAGIC):
                self._records = Records()
        if self._is_probe:
            return [
                self._event(
                    TraceKind.HEARTBEAT, "probe", "A probe byte, which only the receiver's kernel acknowledges."
                )
            ]
        data = self._unfinished + (data if self._records is None else self._records.contents(data))
        self._unfinished, found = b"", []
        for kind, packet in packets_in(self._end, data):
            if kind < 0:
                self._unfinished = packet if SIGNATURE.startswith(packet[: len(SIGNATURE)]) else b""
            elif isinstance(message := decode(packet), Message):
                said = self._recording.bus_messages.describe(message, self._pair)
                found.append(
                    self._event(
                        TraceKind.HEARTBEAT if said.is_heartbeat else TraceKind.MESSAGE,
                        said.text,
                        said.meaning,
                    )
                )
        return found

    def _event(self, kind: TraceKind, text: str, detail: str) -> Event:
        recording = self._recording
        text = text if kind is TraceKind.HEARTBEAT else recording.world.with_names(text)
        return Event(kind, recording.now_ms, self._pair[0], text, self._pair[1], detail)
