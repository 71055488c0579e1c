"""A bus message and its header. Unlike the bodies in messages.py they are compiled, because every packet has them."""

from __future__ import annotations

import enum
from typing import TYPE_CHECKING, Final, final

from cluster.base.native.records import field, record
from cluster.gossip.nodes import NO_CONDITION, Condition, NodeFlags
from cluster.gossip.wire.publish import Publish

if TYPE_CHECKING:
    from cluster.gossip.wire.messages import Body


class MessageType(enum.IntEnum):
    """``CLUSTERMSG_TYPE_*``."""

    PING = 0
    PONG = 1
    MEET = 2
    FAIL = 3
    PUBLISH = 4
    FAILOVER_AUTH_REQUEST = 5
    FAILOVER_AUTH_ACK = 6
    UPDATE = 7
    MFSTART = 8
    MODULE = 9
    PUBLISHSHARD = 10


class MessageFlags(enum.IntFlag):
    """``mflags``: the flags of one message, not of its sender. The first of the three bytes is the lowest."""

    PAUSED = 1  # From a master that paused its clients for a manual failover.
    FORCEACK = 2  # Asks for a vote even though the master is up (manual failover).
    MEET_SAVED = 2  # The same bit in a PONG: the MEET need not be repeated (invitations.py). Not in Redis.
    EXT_DATA = 4  # The body may carry ping extensions. Nodes after Redis 7.0 answer it with their own.
    WAITS_TO_STOP = 8  # From a node in its shutdown delay (failover/shutdowns/shutdown_delay.py). Not in Redis.
    CLAIMS_ROLE = 16  # From a replica that will take over to balance the zones (see bootstrap). Not in Redis.
    # To a replica whose master has been unresponsive since all stopped (cluster_shutdown.py). Not in Redis.
    VOUCHES = 32
    STOPPING = 64  # From a node that is shutting down. Redis neither sends nor reads this flag.
    NO_DATA = 128  # From a replica without data and without a master. Redis neither sends nor reads this flag.


NO_MESSAGE_FLAGS: Final = MessageFlags(0)


@record(auto_attribs=True)
class Header:
    """The header of every message, about its sender (clusterMsg without ``data``).

    It lacks the constant ``ver``, and the lengths that follow from the body. codec.py writes and checks them.
    Messages share headers, so a header is never changed.
    """

    type: MessageType
    sender: str
    current_epoch: int
    config_epoch: int
    """The config epoch of the sender, or of its master if the sender is a replica."""
    repl_offset: int
    slots: bytes = field(repr=False)
    """The slots of the sender, or of its master if the sender is a replica. 2048 bytes."""
    master_id: str | None
    """The id of the sender's master; None (all zero bytes on the wire) if the sender is a master."""
    flags: NodeFlags
    state: int
    """The ``cluster_state`` of the sender: a ClusterHealth, or any other number."""
    port: int
    bus_port: int
    second_port: int = 0
    my_ip: str = ""
    """The address that the sender announces. If empty, the address of the socket counts."""
    mflags: MessageFlags = NO_MESSAGE_FLAGS
    members: int = 0
    """The digest of the ids of all nodes that the sender knows (see pong_table.py). Redis leaves these bytes 0."""
    persistence_level: int = 0
    """The sender's persistence level (persistence_levels.py).

    Redis leaves this and the following fields 0.
    """
    condition: Condition = NO_CONDITION
    whole_stream_run_id: int = 0
    """From a replica: the ended process of its master whose writes it has all (crashes.py), or 0."""
    memory_limit_kb: int = 0
    memory_needed_kb: int = 0
    """The sender's ``maxmemory``, and the memory that its successor needs (successors.py)."""
    replica_priority: int = 0
    """The sender's ``cluster-replica-priority``. As an extension, Valkey 9.1 would log a warning for each message."""
    run_id: int = 0
    """A random number of 16 bits that tells the sender's process from others with its node id (duplicates.py)."""


@final
class Message:
    """One packet of the bus, or a run of Pub/Sub packets. ``header.type`` decides the class of ``body``."""

    __slots__ = ("body", "header", "more")

    def __init__(self, header: Header, body: Body, more: list[Publish] | None = None) -> None:
        self.header: Final = header
        self.body: Final = body
        self.more: Final = [] if more is None else more
        """The bodies of the packets that follow with the same header, in a run of PUBLISH or of SPUBLISH."""

    @property
    def type(self) -> MessageType:
        return self.header.type

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Message) and self._parts() == other._parts()

    def __hash__(self) -> int:
        return hash((self.header.sender, self.body))

    def __repr__(self) -> str:
        return f"Message{tuple(self._parts())!r}"

    def _parts(self) -> list[object]:
        return [self.header, self.body, self.more]
