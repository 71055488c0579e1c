"""Describes messages of the cluster bus in one line each, for CLUSTER MONITOR and the simulator's traces.

A description has only node ids, addresses, epochs, slots and positions. It never has the channel or payload of a
published message, or the content of shared records, which include password hashes.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final

from cluster.durability import records, shard
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.nodes_conf.serializer import format_flags
from cluster.gossip.wire.messages import (
    BOOTSTRAP_MODULE_ID,
    SHARING_MODULE_ID,
    Fail,
    Gossip,
    Header,
    Message,
    MessageType,
    Module,
    Publish,
    Update,
)
from cluster.named_tuples import NamedTuple
from cluster.slots.ranges import bitmap_to_ranges

_RANGES_MAX: Final = 20
_MODULES: Final = {SHARING_MODULE_ID: "shared records", BOOTSTRAP_MODULE_ID: "bootstrap"}
_MEANINGS: Final = {
    MessageType.MEET: "The sender asks the receiver to join its cluster.",
    MessageType.FAIL: "A majority of masters has reported that node as failed.",
    MessageType.FAILOVER_AUTH_REQUEST: "A replica asks for a vote, to replace its master.",
    MessageType.FAILOVER_AUTH_ACK: "A master gives its vote.",
    MessageType.UPDATE: "The sender corrects the receiver's outdated slot map.",
    MessageType.MFSTART: "A replica asks its master to pause for a manual failover.",
}
_RAFT_MEANINGS: Final = {
    records.MessageKind.LEADER: "The sender is the master of this term.",
    records.MessageKind.PRE_VOTE: "The sender asks whether it would get a vote.",
    records.MessageKind.PRE_VOTE_RESPONSE: "The sender would give its vote.",
    records.MessageKind.REQUEST_VOTE: "The sender asks for a vote in this term.",
    records.MessageKind.VOTE: "The sender gives its vote.",
    records.MessageKind.OUTDATED: "The sender has a later term or shard configuration than the receiver.",
}
_RAFT_NAMES: Final = {
    records.MessageKind.PRE_VOTE_RESPONSE: "PreVote granted",
    records.MessageKind.REQUEST_VOTE: "RequestVote",
}


class Description(NamedTuple):
    text: str
    meaning: str = ""
    """An explanation for a reader who does not know the protocol."""
    is_heartbeat: bool = False
    """True for a PING or PONG without news: no other claim, and no new suspicion."""
    is_routine: bool = False
    """True for the other messages that a healthy cluster keeps sending."""


class _Said(NamedTuple):
    claim: tuple[object, ...]
    suspected: frozenset[str] = frozenset()
    lead: str = ""


class Describer:
    """Remembers what each speaker has said, to tell news from repetitions."""

    def __init__(self) -> None:
        self._said: dict[Hashable, _Said] = {}

    def describe(self, message: Message, speaker: Hashable) -> Description:
        """Describe a message. It is compared with the earlier ones of the same ``speaker``."""
        header, body = message.header, message.body
        name, meaning = header.type.name, _MEANINGS.get(header.type, "")
        match body:
            case Gossip():
                news = self._news(speaker, header, body)
                is_heartbeat = not news and header.type is not MessageType.MEET
                return Description(f"{name}: {news}" if news else name, meaning, is_heartbeat)
            case Fail():
                return Description(f"{name} {body.node_id}", meaning)
            case Update():
                return Description(f"{name}: {body.node_id} has {_claim(body.slots, body.config_epoch)}", meaning)
            case Module():
                return self._describe_module(speaker, header, body)
            case Publish():
                return Description(name, is_routine=True)
        is_election = header.type in (MessageType.FAILOVER_AUTH_REQUEST, MessageType.FAILOVER_AUTH_ACK)
        return Description(f"{name}, epoch {header.current_epoch}" if is_election else name, meaning)

    def _before(self, speaker: Hashable, header: Header) -> _Said:
        return self._said.get(speaker) or _Said(_claim_of(header))

    def _news(self, speaker: Hashable, header: Header, body: Gossip) -> str:
        before, claim = self._before(speaker, header), _claim_of(header)
        suspected = {entry.node_id for entry in body.entries if entry.flags & (NodeFlags.PFAIL | NodeFlags.FAIL)}
        unnamed = before.suspected - {entry.node_id for entry in body.entries}
        self._said[speaker] = before._replace(claim=claim, suspected=unnamed | suspected)
        doubted = [entry.node_id for entry in body.entries if entry.flags & NodeFlags.PFAIL]
        news = [f"I suspect {node_id}" for node_id in doubted if node_id not in before.suspected]
        if claim != before.claim:
            is_replica = header.master_id is not None
            news += [
                f"I replicate {header.master_id}"
                if is_replica
                else f"I have {_claim(header.slots, header.config_epoch)}"
            ]
        return "; ".join(news)

    def _describe_module(self, speaker: Hashable, header: Header, body: Module) -> Description:
        if body.module_id != shard.MODULE_ID:
            return Description(f"MODULE: {_MODULES.get(body.module_id, 'unknown')}", is_routine=True)
        try:
            message = records.decode_shard_message(body.payload)
        except ValueError:
            return Description("MODULE: durable shard")
        position = f"{message.position[0]}:{message.position[1]}"
        meaning = f"{_RAFT_MEANINGS.get(message.kind, '')} The sender's data is at {position} (term:index).".strip()
        if message.kind is records.MessageKind.PRE_VOTE:
            return Description(f"PreVote, data at {position}", meaning)
        text = f"{_RAFT_NAMES.get(message.kind, message.kind.name)}, term {message.term}"
        before = self._before(speaker, header)
        if message.kind is records.MessageKind.LEADER:
            self._said[speaker] = before._replace(lead=text)
        return Description(text, meaning, is_routine=text == before.lead)


def gossip_entries(body: Gossip) -> str:
    """Return what a PING or PONG says about other nodes, such as ``ID master,fail?; ID slave``."""
    return "; ".join(f"{entry.node_id} {format_flags(entry.flags)}" for entry in body.entries)


def _claim_of(header: Header) -> tuple[object, ...]:
    return (header.master_id,) if header.master_id else (header.config_epoch, header.slots)


def _claim(slots: bytes, epoch: int) -> str:
    ranges = [*map(str, bitmap_to_ranges(slots))]
    shown = ", ".join(ranges[:_RANGES_MAX] + ["…"] * (len(ranges) > _RANGES_MAX))
    return f"{f'slots {shown}' if shown else 'no slots'}, epoch {epoch}"
