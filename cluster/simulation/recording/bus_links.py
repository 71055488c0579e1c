"""The messages of the cluster bus as events.

A PING or PONG is a heartbeat unless it has news for its receiver: another claim, or a new suspicion.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final, NamedTuple

from cluster.bootstrap import discovery
from cluster.durability import records, shard
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.transport.token_handshake import MAGIC
from cluster.gossip.wire.codec import SIGNATURE, decode
from cluster.gossip.wire.messages import SHARING_MODULE_ID, Fail, Gossip, Header, Message, MessageType, Module, Update
from cluster.simulation.machines.bus import Records, packets_in
from cluster.simulation.recording.events import Event, Kind
from cluster.simulation.recording.texts import joined
from cluster.simulation.system.network import Endpoint
from cluster.slots.ranges import bitmap_to_ranges

if TYPE_CHECKING:
    from cluster.simulation.recording.recorder import Recording

_MODULES: Final = {SHARING_MODULE_ID: "shared records", discovery.MODULE_ID: "forming"}
_MEANINGS: Final = {
    MessageType.MEET: "The sender asks the receiver to join its cluster.",
    MessageType.FAIL: "A majority of masters has reported that node as failed.",
    MessageType.FAILOVER_AUTH_REQUEST: "A replica asks for a vote, to replace its master.",
    MessageType.FAILOVER_AUTH_ACK: "A master gives its vote.",
    MessageType.UPDATE: "The sender corrects the receiver's outdated table of slots.",
    MessageType.MFSTART: "A replica asks its master to pause for a planned failover.",
}
_NOTES: Final = {
    records.Kind.LEAD: "The sender is the master of this term.",
    records.Kind.PRE_VOTE: "The sender asks whether it would get a vote.",
    records.Kind.PRE_VOTE_RESPONSE: "The sender would give its vote.",
    records.Kind.REQUEST: "The sender asks for a vote in this term.",
    records.Kind.VOTE: "The sender gives its vote.",
    records.Kind.NEWS: "The sender has a later term or charter than the receiver.",
}


class LastGossip(NamedTuple):
    """The content of the last PING or PONG from one node to another."""

    claim: tuple[object, ...]
    suspected: frozenset[str]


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
            return [self._event(Kind.HEARTBEAT, "probe", "A byte that only the receiver's kernel confirms.")]
        data = self._unfinished + (data if self._records is None else self._records.contents(data))
        self._unfinished, found = b"", []
        for kind, packet in packets_in(self._end, data):
            if kind < 0:
                self._unfinished = packet if SIGNATURE.startswith(packet[: len(SIGNATURE)]) else b""
            elif isinstance(message := decode(packet), Message):
                found.append(self._event(*self._describe(message)))
        return found

    def _event(self, kind: Kind, text: str, detail: str) -> Event:
        recording = self._recording
        text = text if kind is Kind.HEARTBEAT else recording.world.with_names(text)
        return Event(kind, recording.now_ms, self._pair[0], text, self._pair[1], detail)

    def _describe(self, message: Message) -> tuple[Kind, str, str]:
        header, body = message.header, message.body
        name, meaning = header.type.name, _MEANINGS.get(header.type, "")
        if isinstance(body, Gossip):
            news = self._news(header, body)
            is_heartbeat = not news and header.type is not MessageType.MEET
            return Kind.HEARTBEAT if is_heartbeat else Kind.MESSAGE, f"{name}: {news}" if news else name, meaning
        if isinstance(body, Fail):
            return Kind.MESSAGE, f"{name} {body.node_id}", meaning
        if isinstance(body, Update):
            return Kind.MESSAGE, f"{name}: {body.node_id} has {_claim(body.slots, body.config_epoch)}", meaning
        if isinstance(body, Module):
            return _describe_module(body)
        is_election = header.type in (MessageType.FAILOVER_AUTH_REQUEST, MessageType.FAILOVER_AUTH_ACK)
        return Kind.MESSAGE, f"{name}, epoch {header.current_epoch}" if is_election else name, meaning

    def _news(self, header: Header, body: Gossip) -> str:
        """Return what the sender has not told this receiver before."""
        claim = (header.master_id,) if header.master_id else (header.config_epoch, header.slots)
        before = self._recording.last_gossip.get(self._pair) or LastGossip(claim, frozenset())
        suspected = {entry.node_id for entry in body.entries if entry.flags & (NodeFlags.PFAIL | NodeFlags.FAIL)}
        unnamed = before.suspected - {entry.node_id for entry in body.entries}
        self._recording.last_gossip[self._pair] = LastGossip(claim, unnamed | suspected)
        doubted = [entry.node_id for entry in body.entries if entry.flags & NodeFlags.PFAIL]
        news = [f"I suspect {node_id}" for node_id in doubted if node_id not in before.suspected]
        if claim != before.claim:
            is_replica = header.master_id is not None
            news += [
                f"I follow {header.master_id}" if is_replica else f"I have {_claim(header.slots, header.config_epoch)}"
            ]
        return "; ".join(news)


def _claim(slots: bytes, epoch: int) -> str:
    ranges = joined(map(str, bitmap_to_ranges(slots)), ", ")
    return f"{f'slots {ranges}' if ranges else 'no slots'}, epoch {epoch}"


def _describe_module(body: Module) -> tuple[Kind, str, str]:
    if body.module_id != shard.MODULE_ID:
        return Kind.MESSAGE, f"MODULE: {_MODULES.get(body.module_id, 'unknown')}", ""
    try:
        shard_message = records.decode_shard_message(body.payload)
    except ValueError:
        return Kind.MESSAGE, "MODULE: durable shard", ""
    position = f"{shard_message.position[0]}:{shard_message.position[1]}"
    label = "SUPPORT" if shard_message.kind is records.Kind.PRE_VOTE_RESPONSE else shard_message.kind.name
    text = (
        f"POLL, data at {position}"
        if shard_message.kind is records.Kind.PRE_VOTE
        else f"{label}, term {shard_message.term}"
    )
    return (
        Kind.MESSAGE,
        text,
        f"{_NOTES.get(shard_message.kind, '')} The sender's data is at {position} (term:mark).".strip(),
    )
