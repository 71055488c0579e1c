"""Describes messages of the cluster bus in one line each, for CLUSTER MONITOR and the simulator's traces.

A description has only node ids, addresses, epochs, slots and positions. It never has the channel or payload of a
published message, or the content of shared records, which include password hashes.
"""

from __future__ import annotations

from collections.abc import Hashable
from typing import Final, NamedTuple

from cluster.extensions.durability import records, shard
from cluster.gossip.nodes import NodeFlags
from cluster.gossip.nodes_conf.serializer import format_flags
from cluster.gossip.wire.messages import (
    BOOTSTRAP_MODULE_ID,
    SHARING_MODULE_ID,
    Fail,
    Gossip,
    Header,
    Message,
    MessageFlags,
    MessageType,
    Module,
    Publish,
    Update,
)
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
    """True for a PING or PONG without news: no other claim, no new PFAIL, and no new pause."""
    is_routine: bool = False
    """True for the other messages that a healthy cluster keeps sending."""


class _Said(NamedTuple):
    claim: tuple[object, ...]
    suspected: frozenset[str] = frozenset()
    lead: str = ""
    paused_offset: int | None = None


class Describer:
    """Remembers what each speaker has said to each receiver, to tell news from repetitions."""

    def __init__(self) -> None:
        self._said: dict[Hashable, _Said] = {}
        self._first: dict[Hashable, _Said] = {}
        """The claim with which each speaker was first seen. It is no news to any receiver."""
        self._headers: dict[str, Header] = {}
        """The latest header of each sender."""

    def note(self, header: Header, speaker: Hashable) -> None:
        """Take note of a speaker's state."""
        self._headers[header.sender] = header
        if speaker not in self._first:
            self._first[speaker] = _Said(_claim_of(header))

    def describe(self, message: Message, speaker: Hashable, receiver: str = "") -> Description:
        """Describe a message. It is compared with the earlier ones from ``speaker`` to the node ``receiver``."""
        header, body = message.header, message.body
        name, meaning = header.type.name, _MEANINGS.get(header.type, "")
        self.note(header, speaker)
        conversation = speaker, receiver
        self._said.setdefault(conversation, self._first[speaker])
        match body:
            case Gossip():
                news = self._news(conversation, header, body)
                is_heartbeat = not news and header.type is not MessageType.MEET
                return Description(f"{name}: {news}" if news else name, meaning, is_heartbeat)
            case Fail():
                return Description(f"{name} {body.node_id}", meaning)
            case Update():
                owner = f"{body.node_id} has {_claim(body.slots, body.config_epoch)}"
                return Description(f"{name}: {owner}{self._stale_claim(receiver, body)}", meaning)
            case Module():
                return self._describe_module(conversation, header, body)
            case Publish():
                return Description(name, is_routine=True)
        return Description(name + _election_details(header), meaning)

    def _stale_claim(self, receiver: str, update: Update) -> str:
        """Return the receiver's claim that an UPDATE corrects, or nothing."""
        header = self._headers.get(receiver)
        if header is None or header.config_epoch >= update.config_epoch:
            return ""
        if not int.from_bytes(header.slots) & int.from_bytes(update.slots):
            return ""
        on_behalf = f" for its master {header.master_id}" if header.master_id else ""
        return f"; {receiver} claimed {_claim(header.slots, header.config_epoch)}{on_behalf}"

    def _news(self, conversation: Hashable, header: Header, body: Gossip) -> str:
        before, claim = self._said[conversation], _claim_of(header)
        suspected = {entry.node_id for entry in body.entries if entry.flags & (NodeFlags.PFAIL | NodeFlags.FAIL)}
        unnamed = before.suspected - {entry.node_id for entry in body.entries}
        offset = header.repl_offset if MessageFlags.PAUSED in header.mflags else None
        self._said[conversation] = before._replace(claim=claim, suspected=unnamed | suspected, paused_offset=offset)
        doubted = [entry.node_id for entry in body.entries if entry.flags & NodeFlags.PFAIL]
        news = [f"{node_id} is PFAIL" for node_id in doubted if node_id not in before.suspected]
        # The winner of a manual failover still sets the flag in its first claim, although it has not paused.
        if offset not in (None, before.paused_offset) and claim == before.claim:
            news += [f"I have PAUSED writes at offset {offset}"]
        if claim != before.claim and header.master_id is not None:
            news += [f"I replicate {header.master_id}"]
        elif claim != before.claim:
            news += [f"I have {_claim(header.slots, header.config_epoch)}"]
        return "; ".join(news)

    def _describe_module(self, conversation: Hashable, header: Header, body: Module) -> Description:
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
        before = self._said[conversation]
        if message.kind is records.MessageKind.LEADER:
            self._said[conversation] = before._replace(lead=text)
        return Description(text, meaning, is_routine=text == before.lead)


def gossip_entries(body: Gossip) -> str:
    """Return what a PING or PONG says about other nodes, such as ``ID master,fail?; ID slave``."""
    return "; ".join(f"{entry.node_id} {format_flags(entry.flags)}" for entry in body.entries)


def _election_details(header: Header) -> str:
    """Return the fields of a vote or its request on which the election depends, or nothing for another message."""
    if header.type is MessageType.FAILOVER_AUTH_ACK:
        return f", current epoch {header.current_epoch}"
    if header.type is not MessageType.FAILOVER_AUTH_REQUEST:
        return ""
    flag = ", FORCEACK" if MessageFlags.FORCEACK in header.mflags else ""
    claim = _claim(header.slots, header.config_epoch)
    return f", current epoch {header.current_epoch}{flag}: for {claim}; my offset is {header.repl_offset}"


def _claim_of(header: Header) -> tuple[object, ...]:
    return (header.master_id,) if header.master_id else (header.config_epoch, header.slots)


def _claim(slots: bytes, epoch: int) -> str:
    ranges = [*map(str, bitmap_to_ranges(slots))]
    shown = ", ".join(ranges[:_RANGES_MAX] + ["…"] * (len(ranges) > _RANGES_MAX))
    return f"{f'slots {shown}' if shown else 'no slots'}, config epoch {epoch}"
