"""The Pub/Sub subscriptions of a server, and the delivery of messages to subscribers (pubsub.c).

There are three kinds of subscription: to a channel, to a pattern of channel names, and to a shard channel. A shard
channel belongs to a hash slot; its subscriptions end when the slot moves to another shard. PUBLISH, keyspace events and
the cluster bus deliver messages here. Subscribers get them in the order of publication.

The table and the :class:`Subscriptions` of each client always agree. A client without subscriptions has None instead.
Names without subscribers are not in the table.
"""

from __future__ import annotations

import enum
from collections.abc import Iterable
from typing import Final

from cluster.base.resp.encode import bulk, bulk_array, integer
from cluster.slots.hashing import key_slot
from cluster.store.keyspace.block_dict import BlockDict, GrowingDict, with_room
from cluster.store.keyspace.glob import Matcher, matcher, matches, may_begin_with, text_within
from cluster.store.sessions.session import Session

SENTINEL_EVENTS: Final = frozenset(
    b"+switch-master +sdown -sdown +odown +slave +sentinel +new-epoch +reset-master".split()
)
"""On the plain port, only the node itself sends on these channels: its messages tell clients where to connect."""


class ChannelKind(enum.IntEnum):
    """The kinds of subscription. They are numbers, because other enums compute their hashes in Python."""

    CHANNEL = 0
    PATTERN = 1
    SHARD = 2


SUBSCRIBED: Final = {
    ChannelKind.CHANNEL: b"subscribe",
    ChannelKind.PATTERN: b"psubscribe",
    ChannelKind.SHARD: b"ssubscribe",
}
UNSUBSCRIBED: Final = {
    ChannelKind.CHANNEL: b"unsubscribe",
    ChannelKind.PATTERN: b"punsubscribe",
    ChannelKind.SHARD: b"sunsubscribe",
}

Subscribers = dict[Session, None]
"""Clients in the order in which they subscribed."""


class Subscriptions:
    """The subscriptions of one client, in the order in which it subscribed.

    Redis keeps that order only for patterns, so many channels lose it.
    """

    __slots__ = ("is_anonymous", "names", "text_bytes")

    def __init__(self) -> None:
        self.names: dict[ChannelKind, GrowingDict[bytes, None]] = {
            ChannelKind.CHANNEL: {},
            ChannelKind.PATTERN: {},
            ChannelKind.SHARD: {},
        }
        self.text_bytes = 0
        """The memory of the texts of all names."""
        self.is_anonymous = False
        """True if the client subscribed to Sentinel events without authenticating. The channel table omits it."""

    def count(self, kind: ChannelKind) -> int:
        return len(self.names[kind])


def _text_bytes(kind: ChannelKind, name: bytes) -> int:
    """Return the memory of a name's text. The table keeps a part of each pattern a second time."""
    return 2 * len(name) if kind is ChannelKind.PATTERN else len(name)


def _may_hear_keyspace(kind: ChannelKind, name: bytes) -> bool:
    return may_begin_with(name, b"__keyspace@") if kind is ChannelKind.PATTERN else name.startswith(b"__keyspace@")


def shown_count(client: Session, kind: ChannelKind) -> int:
    """Return the count shown in a confirmation.

    Channels and patterns are counted together, shard channels separately.
    """
    held = client.subscriptions
    if held is None:
        return 0
    if kind is ChannelKind.SHARD:
        return held.count(ChannelKind.SHARD)
    return held.count(ChannelKind.CHANNEL) + held.count(ChannelKind.PATTERN)


def confirmation(client: Session, word: bytes, name: bytes | None, kind: ChannelKind) -> bytes:
    """Build the message that confirms a SUBSCRIBE or UNSUBSCRIBE.

    ``name`` is None if there was nothing to unsubscribe from.
    """
    proto = client.encoder
    return proto.push([bulk(word), proto.bulk_or_null(name), integer(shown_count(client, kind))])


def channel_matcher(pattern: bytes) -> Matcher:
    """Return a function that tells whether a channel matches. Unlike a key, an empty name does not match ``*``."""
    return bool if pattern == b"*" else matcher(pattern)


class ChannelTable:
    """All subscriptions of one server."""

    def __init__(self) -> None:
        self.subscribers: dict[ChannelKind, GrowingDict[bytes, Subscribers]] = {kind: {} for kind in ChannelKind}
        self._channels, self._patterns, self._shard_channels = self.subscribers.values()
        self._texts: BlockDict[bytes, str] = BlockDict({})
        """For each pattern, a text that every matching channel contains. Python searches in ``str`` much faster than in
        ``bytes``."""
        self._slots: dict[int, GrowingDict[bytes, None]] = {}
        """Shard channels by hash slot, for slots that have any."""
        self.keyspace_names = 0
        """The number of subscribed channels and patterns that a ``__keyspace@`` message might reach."""
        self.unheard_events: dict[bytes, int] = {}
        """Events whose ``__keyevent@`` channel is known to have no subscriber, each with the index of its database."""
        self.silent_events: dict[bytes, int] = {}
        """The same for events that have no subscriber on any channel. The keyspace shares this table."""

    # Subscribing ----------------------------------------------------------------------------------------------

    def add(self, client: Session, kind: ChannelKind, name: bytes, *, is_anonymous: bool = False) -> None:
        """Subscribe a client, unless it is subscribed already. An unauthenticated one gets no published messages."""
        held = client.subscriptions
        if held is None:
            held = client.subscriptions = Subscriptions()
            held.is_anonymous = is_anonymous
        own = held.names[kind]
        if name in own:
            return
        if kind is not ChannelKind.PATTERN:
            own = held.names[kind] = with_room(own)
        own[name] = None
        held.text_bytes += _text_bytes(kind, name)
        if held.is_anonymous:
            return
        table = self.subscribers[kind]
        if name not in table:
            table = with_room(table)
            if table is not self.subscribers[kind]:
                self.subscribers[kind] = table
                self._channels, self._patterns, self._shard_channels = self.subscribers.values()
            table[name] = {}
            self.keyspace_names += _may_hear_keyspace(kind, name)
            self.unheard_events.clear()
            self.silent_events.clear()
            if kind is ChannelKind.PATTERN:
                self._texts[name] = text_within(name).decode("latin-1")
            elif kind is ChannelKind.SHARD:
                slot = key_slot(name)
                names = self._slots[slot] = with_room(self._slots.get(slot, {}))
                names[name] = None
        table[name][client] = None

    def remove(self, client: Session, kind: ChannelKind, name: bytes) -> None:
        """Unsubscribe a client; does nothing if it is not subscribed."""
        held = client.subscriptions
        if held is None or name not in held.names[kind]:
            return
        del held.names[kind][name]
        held.text_bytes -= _text_bytes(kind, name)
        if not held.is_anonymous:
            subscribers = self.subscribers[kind][name]
            del subscribers[client]
            if not subscribers:
                self._forget(kind, name)
        if not (held.count(ChannelKind.CHANNEL) or held.count(ChannelKind.PATTERN) or held.count(ChannelKind.SHARD)):
            client.subscriptions = None

    def remove_all(self, client: Session) -> None:
        """Unsubscribe a client from everything without sending confirmations (disconnection, RESET)."""
        held = client.subscriptions
        if held is not None:
            for kind, names in held.names.items():
                for name in tuple(names):
                    self.remove(client, kind, name)

    def _forget(self, kind: ChannelKind, name: bytes) -> None:
        """Remove a name after its last subscriber has gone."""
        del self.subscribers[kind][name]
        self.keyspace_names -= _may_hear_keyspace(kind, name)
        if kind is ChannelKind.PATTERN:
            del self._texts[name]
        elif kind is ChannelKind.SHARD:
            slot = key_slot(name)
            del self._slots[slot][name]
            if not self._slots[slot]:
                del self._slots[slot]

    def close_slots(self, slots: Iterable[int]) -> None:
        """Unsubscribe all clients from the shard channels of slots that this shard no longer serves.

        The clients get a confirmation for each channel (removeChannelsInSlot in cluster.c).
        """
        for slot in slots if self._slots else ():
            for name in sorted(self._slots.get(slot, ())):
                for client in tuple(self._shard_channels[name]):
                    self.remove(client, ChannelKind.SHARD, name)
                    client.push(confirmation(client, UNSUBSCRIBED[ChannelKind.SHARD], name, ChannelKind.SHARD))

    # Delivering messages --------------------------------------------------------------------------------------

    def has_subscribers(self) -> bool:
        """Return whether any channel or pattern has a subscriber."""
        return len(self._channels) > 0 or len(self._patterns) > 0

    def publish(self, channel: bytes, payload: bytes) -> int:
        """Deliver a message to the subscribers on this node; return the number of subscriptions it matched."""
        receivers = 0
        subscribers = self._channels.get(channel)
        if subscribers is not None:
            receivers += _deliver(subscribers, [b"message", channel, payload])
        if not len(self._patterns):
            return receivers
        name = channel.decode("latin-1")
        for pattern in [pattern for block in self._texts.blocks for pattern, text in block.items() if text in name]:
            if (channel or not pattern) and matches(pattern, channel):  # An empty channel does not match ``*``.
                receivers += _deliver(self._patterns[pattern], [b"pmessage", pattern, channel, payload])
        return receivers

    def publish_to_shard(self, channel: bytes, payload: bytes) -> int:
        """Deliver a message to the subscribers of a shard channel. Patterns do not apply to shard channels."""
        subscribers = self._shard_channels.get(channel)
        return 0 if subscribers is None else _deliver(subscribers, [b"smessage", channel, payload])


def _deliver(subscribers: Subscribers, words: list[bytes]) -> int:
    """Send a message to clients. It is encoded once for each protocol, and the clients share the bytes."""
    as_array, as_push = bulk_array(words), b""
    count = len(subscribers)
    for client in subscribers:
        if client.is_plain:
            if words[-2] in SENTINEL_EVENTS:
                count -= 1
                continue
            client.shows_data = client.shows_data or client.suits_sentinel  # See HeldOutput.
        if client.replica is not None:
            continue  # Subscribed in RESP3, then sent PSYNC: a message would corrupt its replication stream.
        if client.encoder.version == 2:
            client.push(as_array)
        else:
            as_push = as_push or b">" + as_array[1:]
            client.push(as_push)
    return count
