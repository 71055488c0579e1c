"""A durable shard member without its engine. A test sets the state, delivers messages, and reads the replies."""

from __future__ import annotations

from collections.abc import Iterable
from typing import Any

from cluster.extensions.durability.later_owners import LaterOwners
from cluster.extensions.durability.records import (
    LogIntegrity,
    MessageKind,
    ShardConfig,
    ShardMessage,
    Slots,
    decode_shard_message,
)
from cluster.extensions.durability.shard import Shard
from cluster.extensions.durability.takeover import Takeover
from cluster.failover import manual
from cluster.gossip.effects import Effect, Send
from cluster.gossip.extensions.causes import NO_TRIGGER
from cluster.gossip.wire.messages import Module
from cluster.slots.ranges import SlotRange
from cluster.store.replication.state import Transfer
from tests.store.replication.fakes import World
from tests.support.engines import node_id, of_kind
from tests.support.rule_harness import RuleHarness

ME, A, B = map(node_id, "0ab")
"""A shard configuration takes only ids of hexadecimal digits."""
TERM = 3
POSITION = (TERM, 5)
EARLIER, LATER = (TERM, 4), (TERM, 6)
SLOTS = Slots((SlotRange(1, 1),))
SHARD_CONFIG = ShardConfig(node_id("1"), (TERM, 1), "yes", (A, ME, B), SLOTS)


class MemberHarness(RuleHarness):
    """A replica of ``a`` beside ``b``. It has keys, and all data up to POSITION."""

    def __init__(self, shard_config: ShardConfig = SHARD_CONFIG) -> None:
        super().__init__()
        self.state.rename_node(self.myself, ME)
        self.a = self.peer("a", slots=[1])
        self.b = self.peer("b", of=self.a)
        self.replicate(self.a)
        self.data.slots_with_keys, self.data.is_link_up = {1}, False
        self.shard = Shard(self.ctx, World().replication)
        self.shard.join(shard_config)
        self.shard.position = POSITION
        self.shard.confirm_data()
        self.later_owners = LaterOwners(self.shard)
        self.takeover = Takeover(self.shard, self.later_owners)
        self.take()

    def request_takeover(self) -> None:
        manual.start(self.ctx, NO_TRIGGER)
        self.state.manual.accepts_loss = True

    @property
    def has_order(self) -> bool:
        return self.state.manual.accepts_loss

    def begin_load(self) -> None:
        self.shard.replication.state.transfer = Transfer(self.now_ms, is_received=True)


def note(kind: MessageKind, shard_config: ShardConfig = SHARD_CONFIG, **fields: Any) -> ShardMessage:
    """Return the note of a node that is as far as the member of the bench."""
    return ShardMessage(kind, TERM, shard_config, POSITION, LogIntegrity.INTACT)._replace(**fields)


def notes(effects: Iterable[Effect]) -> list[tuple[str, ShardMessage]]:
    """Return the sent notes, each with the letter of its receiver."""
    return [
        (link.node.node_id[0], decode_shard_message(send.message.body.payload))
        for send in of_kind(effects, Send)
        for link in send.links
        if isinstance(send.message.body, Module) and link.node is not None
    ]
