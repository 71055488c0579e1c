"""The effects of the cluster engine: values that describe the I/O and state changes that the node must perform.

Each input to the engine returns its *local* effects, which the adapter performs before the next input. Disk and network
effects wait for ``before_sleep``, which returns any remaining local effects, at most one SaveConfig, and then the bus
effects. The bus effects must not start until the save is on disk; otherwise a node could send a vote, crash, and vote
again in the same epoch. The same order protects new epochs and changed slot claims. If the save fails, only the
messages in NEEDS_DISK are dropped.

The effects correspond to the calls from Redis 7.0.15's cluster.c into other files, and to clusterBeforeSleep().
"""

from __future__ import annotations

import enum
from typing import Final, TypeAlias

import attrs

from cluster.gossip.nodes import Link
from cluster.gossip.wire.messages import Message, MessageType
from cluster.gossip.wire.publish import PublishLocal as PublishLocal  # noqa: PLC0414  # It is compiled.

NEEDS_DISK: Final = frozenset({MessageType.FAILOVER_AUTH_REQUEST, MessageType.FAILOVER_AUTH_ACK, MessageType.MODULE})
"""Messages that are sent only after a save that succeeded: their sender must remember the epoch, to ask or vote in it
only once. MODULE carries the votes of durable shards. All other messages are sent even if the disk fails."""

_ROUTINE: Final = frozenset(
    {MessageType.PING, MessageType.PONG, MessageType.PUBLISH, MessageType.PUBLISHSHARD, MessageType.UPDATE}
)
"""Messages that a healthy cluster sends all the time. Sending any other shows that ticks have work to do."""


class LogLevel(enum.IntEnum):
    """Levels of redis.conf's ``loglevel``, in ascending order."""

    DEBUG = 0
    VERBOSE = 1
    NOTICE = 2
    WARNING = 3


# -- local effects: performed at once, in the order given ------------------------------------------


@attrs.frozen
class Log:
    """One line for the log, in Redis's words where Redis logs the event."""

    level: LogLevel
    text: str


@attrs.frozen
class StartReplication:
    """Replicate the master at this address (replicationSetMaster). It replaces any link to another master."""

    host: str
    port: int


@attrs.frozen
class StopReplication:
    """Stop replicating and keep the data, after a promotion or a reset (replicationUnsetMaster)."""

    saves: bool = False
    """True after a handover that no operator has requested. The former master may have saved more than this node."""


@attrs.frozen
class PauseClients:
    """Hold back writes until ``until_ms`` (monotonic): a replica takes over soon (PAUSE_DURING_FAILOVER)."""

    until_ms: int


@attrs.frozen
class UnpauseClients:
    """End the pause of PauseClients. Other pauses stay."""


@attrs.frozen
class DeleteKeysInSlots:
    """Delete this master's remaining keys in these slots, which now belong to another master."""

    slots: tuple[int, ...]
    were_served: bool = False
    """True if it served the slots until now, so that the keys are current, and no migration has moved them."""


@attrs.frozen
class DropShardChannels:
    """End the subscriptions to shard channels of these slots, which left this shard.

    Subscribers get a SUNSUBSCRIBE push.
    """

    slots: tuple[int, ...]


@attrs.frozen
class EmptyDatabase:
    """Delete every key of every database, because a replica was reset."""

    has_living_master: bool = False
    """True if the replica's link to a master was up, and that master works. It has the keys then."""


@attrs.frozen
class FinishIteration:
    """Finish an event-loop iteration soon, because a durable shard may have log markers or replies to send."""


@attrs.frozen
class RefuseReplicas:
    """Begin to refuse PSYNC from all replicas, or end that."""

    refuses: bool


LocalEffect: TypeAlias = (
    Log
    | StartReplication
    | StopReplication
    | PauseClients
    | UnpauseClients
    | DeleteKeysInSlots
    | DropShardChannels
    | EmptyDatabase
    | PublishLocal
    | FinishIteration
    | RefuseReplicas
)

# -- durability ------------------------------------------------------------------------------------


@attrs.frozen
class SaveConfig:
    """Write nodes.conf as the state is now. With ``fsync`` it must be on disk before the next effect."""

    fsync: bool


# -- bus effects: performed in order, after the SaveConfig of the same list ------------------------


@attrs.frozen
class OpenLink:
    """Connect ``link`` to this address, and then call ``link_connected`` or ``link_failed``."""

    link: Link
    host: str
    port: int


@attrs.frozen
class CloseLink:
    """Close the socket of ``link``, without calling ``link_closed``: the engine has forgotten the link."""

    link: Link


@attrs.frozen
class Send:
    """Queue ``message`` on each of ``links``, connected or still connecting. The adapter encodes it once."""

    links: tuple[Link, ...]
    message: Message


BusEffect: TypeAlias = OpenLink | CloseLink | Send

Effect: TypeAlias = LocalEffect | SaveConfig | BusEffect


def is_routine(effect: Effect) -> bool:
    """Return whether a healthy cluster has this effect all the time. After any other, the next tick must come soon."""
    return isinstance(effect, Send) and effect.message.header.type in _ROUTINE
