"""The data between two servers or Sentinels as events: the replication stream, migrations, and Sentinel queries."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

from cluster.simulation.machines.sentinel import Sentinel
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


class ServerLink:
    """One direction of a connection between two servers or Sentinels. Each send is one event."""

    def __init__(self, recording: Recording, end: Endpoint) -> None:
        assert end.peer is not None
        self._recording, self._pair = recording, (end.host.name, end.peer.host.name)
        self._is_of_sentinel = isinstance(end.host if end.is_outbound else end.peer.host, Sentinel)
        self._reader = Reader()

    def events(self, data: bytes) -> list[Event]:
        parts = [self._describe(value) for value in self._reader.values(data)]
        if not parts:
            what = "part of a snapshot" if self._reader.awaits_snapshot else "data"
            parts = [
                (TraceKind.STREAM, f"{what} ({len(data)} bytes)")
                if data.strip()
                else (TraceKind.HEARTBEAT, "empty line")
            ]
        kind = next(
            kind
            for kind in (TraceKind.MESSAGE, TraceKind.STREAM, TraceKind.HEARTBEAT)
            if any(kind is its for its, _ in parts)
        )
        text = joined((text for its, text in parts if its is kind), "; ")
        whole = joined((text for _, text in parts), "\n")
        detail = whole if any(its is not kind for its, _ in parts) else ""
        if kind is TraceKind.MESSAGE:
            text = self._recording.world.with_names(text)
        return [Event(kind, self._recording.now_ms, self._pair[0], text, self._pair[1], detail)]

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
