"""The messages of the cluster bus as values. codec.py converts them to bytes and back.

Header and body are immutable, and together hold everything that the packet says. Times in gossip entries are Unix
*seconds*, as on the wire. Text from the wire (ids, addresses) is decoded as latin-1 without the padding. It can be any
text, and is checked where it is used.

See Redis 7.0.15, cluster.h (clusterMsg, clusterMsgData*, clusterMsgPingExt).
"""

from __future__ import annotations

import enum
from typing import Final, NamedTuple, TypeAlias

import attrs

from cluster.gossip.nodes import NO_CONDITION, Condition, NodeFlags
from cluster.gossip.state import MESSAGE_TYPE_COUNT
from cluster.gossip.wire.pong_table import PongTimes
from cluster.gossip.wire.profiles import NO_PROFILE, Profile
from cluster.gossip.wire.publish import Publish as Publish  # noqa: PLC0414  # All bodies are imported from here.
from cluster.lazy_attrs import frozen

PROTOCOL_VERSION: Final = 1
SHARING_MODULE_ID: Final = int.from_bytes(b"HsShared")
"""The id in the MODULE messages that carry the traffic of cluster/sharing. Their type is the kind of records."""
BOOTSTRAP_MODULE_ID: Final = int.from_bytes(b"HashForm")
"""The same for cluster/bootstrap."""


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


assert len(MessageType) == MESSAGE_TYPE_COUNT

MESSAGE_NAMES: Final[dict[MessageType, str]] = {
    MessageType.PING: "ping",
    MessageType.PONG: "pong",
    MessageType.MEET: "meet",
    MessageType.FAIL: "fail",
    MessageType.PUBLISH: "publish",
    MessageType.FAILOVER_AUTH_REQUEST: "auth-req",
    MessageType.FAILOVER_AUTH_ACK: "auth-ack",
    MessageType.UPDATE: "update",
    MessageType.MFSTART: "mfstart",
    MessageType.MODULE: "module",
    MessageType.PUBLISHSHARD: "publishshard",
}
"""The names in CLUSTER INFO's ``cluster_stats_messages_<name>_sent``."""

GOSSIP_TYPES: Final = frozenset({MessageType.PING, MessageType.PONG, MessageType.MEET})


class MessageFlags(enum.IntFlag):
    """``mflags``: the flags of one message, not of its sender. The first of the three bytes is the lowest."""

    PAUSED = 1  # From a master that paused its clients for a manual failover.
    FORCEACK = 2  # Asks for a vote even though the master is up (manual failover).
    MEET_SAVED = 2  # The same bit in a PONG: the MEET need not be repeated (invitations.py). Not in Redis.
    EXT_DATA = 4  # The body may carry ping extensions. Nodes after Redis 7.0 answer it with their own.
    WAITS_TO_STOP = 8  # From a node in its shutdown delay (failover/shutdown_delay.py). Not in Redis.
    CLAIMS_ROLE = 16  # From a replica that will take over to balance the zones (bootstrap/zones.py). Not in Redis.
    # To a replica whose master has been unresponsive since all stopped (failover/cluster_shutdown.py). Not in Redis.
    VOUCHES = 32
    STOPPING = 64  # From a node that is shutting down. Redis neither sends nor reads this flag.
    NO_DATA = 128  # From a replica without data and without a master. Redis neither sends nor reads this flag.


NO_MESSAGE_FLAGS: Final = MessageFlags(0)


@frozen
class Header:
    """The header of every message, about its sender (clusterMsg without ``data``).

    It lacks ``totlen``, ``count`` and ``extensions``: these follow from the body, and codec.py writes and checks them.
    """

    type: MessageType
    sender: str
    current_epoch: int
    config_epoch: int
    """The config epoch of the sender, or of its master if the sender is a replica."""
    repl_offset: int
    slots: bytes = attrs.field(repr=False)
    """The slots of the sender, or of its master if the sender is a replica. 2048 bytes."""
    master_id: str | None
    """The id of the sender's master; None (all zero bytes on the wire) if the sender is a master."""
    flags: NodeFlags
    state: int
    """The ``cluster_state`` of the sender: a ClusterHealth, or any other number."""
    port: int
    bus_port: int
    plain_port: int = 0
    my_ip: str = ""
    """The address that the sender announces. If empty, the address of the socket counts."""
    mflags: MessageFlags = NO_MESSAGE_FLAGS
    version: int = PROTOCOL_VERSION
    members: int = 0
    """The digest of the ids of all nodes that the sender knows (see pong_table.py). Redis leaves these bytes 0."""
    persistence_level: int = 0
    """The sender's persistence level (persistence_levels.py).

    Redis leaves this and the following fields 0.
    """
    condition: Condition = NO_CONDITION
    failback_master: int = 0
    """The short id of the former master of the sender's shard, which has handed over its role and may fail back."""
    memory_limit_kb: int = 0
    memory_needed_kb: int = 0
    """The sender's ``maxmemory``, and the memory that its successor needs (successors.py)."""
    replica_priority: int = 0
    """The sender's ``cluster-replica-priority``. As an extension, Valkey 9.1 would log a warning for each message."""


class GossipEntry(NamedTuple):
    """The sender's knowledge of another node (clusterMsgDataGossip).

    In a large cluster, each message has a hundred of them, so they are tuples.
    """

    node_id: str
    ping_sent_s: int
    pong_received_s: int
    ip: str
    port: int
    bus_port: int
    flags: NodeFlags
    plain_port: int = 0


@frozen
class Gossip:
    """The body of PING, PONG and MEET."""

    entries: tuple[GossipEntry, ...] = ()
    hostname: str | None = None
    """The content of the hostname extension. None: there is no such extension, and the sender announces no hostname."""
    unknown_extensions: tuple[int, ...] = ()
    """The types of extensions that this version does not know. They are read, but never written."""
    pong_times: PongTimes | None = None
    """The sender's table of PONG times. Sent only to nodes that have announced the same ``members``."""
    shard_id: str = ""
    profile: Profile = NO_PROFILE
    forgotten: tuple[tuple[str, int], ...] = ()
    """The nodes that CLUSTER FORGET has removed, each with the seconds for which gossip may not add it again."""
    history: str | None = None
    """The sender's replication history, for a node of its shard that has asked for it."""


@frozen
class Fail:
    """The body of FAIL: the sender has found that a majority of masters reports this node."""

    node_id: str


@frozen
class Update:
    """The body of UPDATE: the slots of a master, for a node whose slot table is outdated."""

    node_id: str
    config_epoch: int
    slots: bytes = attrs.field(repr=False)


@frozen
class Module:
    """The body of MODULE, a message between modules. ``module_id`` is kept in wire order and has no meaning here."""

    module_id: int
    type: int
    payload: bytes


@frozen
class Empty:
    """The empty body of FAILOVER_AUTH_REQUEST, FAILOVER_AUTH_ACK and MFSTART."""


EMPTY: Final = Empty()

Body: TypeAlias = Gossip | Fail | Publish | Update | Module | Empty


@frozen
class Message:
    """One packet of the bus, or a run of Pub/Sub packets. ``header.type`` decides the class of ``body``."""

    header: Header
    body: Body
    more: list[Publish] = attrs.field(factory=list, hash=False)
    """The bodies of the packets that follow with the same header, in a run of PUBLISH or of SPUBLISH."""

    @property
    def type(self) -> MessageType:
        return self.header.type
