"""The messages of the cluster bus as values. codec.py converts them to bytes and back.

Header and body are immutable, and together hold everything that the packet says. Times in gossip entries are Unix
*seconds*, as on the wire. Text from the wire (ids, addresses) is decoded as latin-1 without the padding. It can be any
text, and is checked where it is used.

See Redis 7.0.15, cluster.h (clusterMsg, clusterMsgData*, clusterMsgPingExt).
"""

# ruff: noqa: PLC0414  # All parts of a message are imported from here.
from __future__ import annotations

from typing import Final, NamedTuple, TypeAlias

import attrs

from cluster.gossip.nodes import NodeFlags
from cluster.gossip.state import MESSAGE_TYPE_COUNT
from cluster.gossip.wire.header import NO_MESSAGE_FLAGS as NO_MESSAGE_FLAGS
from cluster.gossip.wire.header import Header as Header
from cluster.gossip.wire.header import Message as Message
from cluster.gossip.wire.header import MessageFlags as MessageFlags
from cluster.gossip.wire.header import MessageType as MessageType
from cluster.gossip.wire.pong_table import PongTimes
from cluster.gossip.wire.profiles import NO_PROFILE, Profile
from cluster.gossip.wire.publish import Publish as Publish

SHARING_MODULE_ID: Final = int.from_bytes(b"HsShared")
"""The id in the MODULE messages of cluster/extensions/sharing. Their type is the kind of records."""
BOOTSTRAP_MODULE_ID: Final = int.from_bytes(b"HashForm")
"""The same for cluster/extensions/bootstrap."""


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
    second_port: int = 0
    key_flags: int = 0
    """The flags of key_reports.py, in ``notused1``. Redis and Valkey send zero and do not read it."""


@attrs.frozen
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


@attrs.frozen
class Fail:
    """The body of FAIL: the sender has found that a majority of masters reports this node."""

    node_id: str


@attrs.frozen
class Update:
    """The body of UPDATE: the slots of a master, for a node whose slot table is outdated."""

    node_id: str
    config_epoch: int
    slots: bytes = attrs.field(repr=False)


@attrs.frozen
class Module:
    """The body of MODULE, a message between modules. ``module_id`` is kept in wire order and has no meaning here."""

    module_id: int
    type: int
    payload: bytes


@attrs.frozen
class Empty:
    """The empty body of FAILOVER_AUTH_REQUEST, FAILOVER_AUTH_ACK and MFSTART."""


EMPTY: Final = Empty()

Body: TypeAlias = Gossip | Fail | Publish | Update | Module | Empty
