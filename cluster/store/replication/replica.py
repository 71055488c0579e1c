"""A master's data about one of its replicas.

``cursor`` is the offset of the next stream byte for the connection. It is None while the replica gets no stream,
because it waits for the start of a snapshot or wants only the snapshot.

See Redis 7.0 server.h (SLAVE_STATE_*, client.slave_*).
"""

from __future__ import annotations

import enum

import attrs

from cluster.base.compat.families import Family
from cluster.base.settings import Settings
from cluster.store.replication.history import ReplicationHistory, parse_history
from cluster.store.replication.server_view import ReplicaSession
from cluster.store.replication.whole_stream import SOURCE_PORT_PREFIX


class ReplicaState(enum.Enum):
    """The stages of a replica's synchronisation."""

    WAIT_BGSAVE_START = enum.auto()
    WAIT_BGSAVE_END = enum.auto()
    SEND_BULK = enum.auto()
    ONLINE = enum.auto()
    RDB_TRANSMITTED = enum.auto()
    """The replica wanted only the snapshot, and will be disconnected."""

    @property
    def info_name(self) -> str:
        """The state's name in INFO. If it is empty, INFO does not list the replica."""
        return _INFO_NAMES[self]


_INFO_NAMES = {
    ReplicaState.WAIT_BGSAVE_START: "wait_bgsave",
    ReplicaState.WAIT_BGSAVE_END: "wait_bgsave",
    ReplicaState.SEND_BULK: "send_bulk",
    ReplicaState.ONLINE: "online",
    ReplicaState.RDB_TRANSMITTED: "",
}


class Capability(enum.Flag):
    """The protocol features that a replica supports (REPLCONF capa)."""

    NONE = 0
    EOF = enum.auto()
    PSYNC2 = enum.auto()


HAS_DATA = b"has-data"
HISTORY_PREFIX = b"history="
"""Values of REPLCONF capa that only Hashslot nodes send. See empty_master_guard.py."""
SKIPS_PUBLISH = b"skips-publish"
"""The capability of a cluster node that ignores PUBLISH in the stream, because the bus brings the message."""
NODE_ID_PREFIX = b"node-id="
"""The beginning of the value of REPLCONF capa by which a node of a cluster names itself.

See extensions/durability/replica_acks.py.
"""
RUN_ID_PREFIX = b"run-id="
"""The same for the run id that its process has on the cluster bus. See gossip/extensions/duplicates.py."""


class RdbRequirement(enum.Flag):
    """The parts that a replica's snapshot must not contain (REPLCONF rdb-filter-only)."""

    NONE = 0
    EXCLUDE_DATA = enum.auto()
    EXCLUDE_FUNCTIONS = enum.auto()


class ModuleQuery(enum.Enum):
    """The state of the master's query for a replica's modules."""

    NONE = enum.auto()
    RUNNING = enum.auto()
    ANSWERED = enum.auto()
    FAILED = enum.auto()


@attrs.define
class Announcement:
    """The values that a connection has sent with REPLCONF."""

    listening_port: int = 0
    names_port: bool = False
    """True after REPLCONF listening-port, also for the 0 of a server that has only a TLS port or a Unix socket."""
    greets_like_a_server: bool = False
    """True if a single REPLCONF has named both eof and psync2, as in every Redis since 4.0 and every Valkey."""
    ip: str = ""
    capabilities: Capability = Capability.NONE
    requirement: RdbRequirement = RdbRequirement.NONE
    rdb_only: bool = False
    has_version: bool = False
    """True after REPLCONF version, which Valkey sends and Redis does not."""
    reads_any_family: bool = False
    """True after REPLCONF capa any-family, which only Hashslot nodes send."""
    has_data: bool = False
    skips_publish: bool = False
    history: ReplicationHistory = attrs.field(factory=ReplicationHistory)
    refusal: bytes = b""
    """The error for the replica's PSYNC, if this master has lost data in a restart."""
    node_id: str = ""
    """The id that a replica has in its cluster. Redis and Valkey name none."""
    run_id: int = 0
    source_port: int = 0
    """The port from which the replica has connected, as it sees it. See whole_stream.py."""
    is_direct: bool = False
    """True if this server sees the same port. A proxy has another."""
    has_promise: bool = False
    """True if this server has promised that only a whole stream ends with a FIN."""
    types: set[bytes] = attrs.field(factory=set)
    lacked_types: set[bytes] = attrs.field(factory=set)
    """The names of the added types that the replica has announced, and of those that it may lack."""
    module_query: ModuleQuery = ModuleQuery.NONE

    def note_own_capability(self, name: bytes) -> None:
        """Note a value of REPLCONF capa that only Hashslot nodes send."""
        digits = name.partition(b"=")[2][:20]
        number = int(digits) if digits.isdigit() else 0
        if name.startswith(NODE_ID_PREFIX):
            self.node_id = name.removeprefix(NODE_ID_PREFIX)[:40].decode("latin-1")
        elif name.startswith(RUN_ID_PREFIX):
            self.run_id = number
        elif name.startswith(SOURCE_PORT_PREFIX):
            self.source_port = number
        elif name.startswith(HISTORY_PREFIX):
            self.history = parse_history(name.removeprefix(HISTORY_PREFIX).decode("latin-1"))
        self.has_data |= name == HAS_DATA
        self.skips_publish |= name == SKIPS_PUBLISH

    @property
    def is_reader(self) -> bool:
        """True if the connection only reads the stream, and so cannot be a replica that might be promoted.

        Every server that can load our snapshots announces a port, and names eof and psync2 in one REPLCONF. redis-cli
        announces no port, RedisShake no psync2, and redis-replicator sends a command for each capability.
        """
        return self.rdb_only or not (self.names_port and self.greets_like_a_server)

    @property
    def family(self) -> Family | None:
        """The only family whose data the replica reads. None for our own nodes, and for tools that name no port."""
        if self.reads_any_family or not (self.has_version or self.listening_port):
            return None
        return Family.VALKEY if self.has_version else Family.REDIS

    def snapshot_kind(self, settings: Settings) -> tuple[RdbRequirement, Family]:
        """Return what replicas must have in common to share a snapshot."""
        return self.requirement, self.family or settings.compat_mode.family


@attrs.define(eq=False)
class Replica:
    """A connection that has sent PSYNC or SYNC."""

    session: ReplicaSession
    announced: Announcement
    state: ReplicaState
    since_ms: int
    """The time of the request. The delay of a diskless snapshot begins here."""
    ack_ms: int
    """The time of the last sign of life that counts for lag and timeout."""
    acknowledged_offset: int = 0
    has_acknowledged: bool = False
    """True from the first ACK on. Until then the replica may still load its RDB, and the offset 0 proves nothing."""
    synced_offset: int = 0
    """The offset up to which the replica's append-only file is on its disk (FACK)."""
    incomplete_offset: int = 0
    """If a command has failed on the replica: the offset that it has applied without acknowledging it (APPLIED)."""
    initial_offset: int = 0
    """The offset in the replica's +FULLRESYNC."""
    cursor: int | None = None
    ends_in_order: bool | None = None
    """Whether a crash would end the connection with a FIN, and not a reset. None if nothing was promised about that."""
    is_reader: bool = False
    """True after the handshake of a tool. It gets the stream, but cannot be promoted, so it counts for nothing."""
    pre_psync: bool = False
    """True if the replica used SYNC. It knows no offsets and never acknowledges, so silence causes no timeout."""
    start_stream_on_ack: bool = False
    """True if the stream must wait for an ACK after a diskless snapshot. The replica can then find the snapshot's end
    more easily."""
    acknowledged_early: bool = False
    """True if the replica has loaded its snapshot before this master knew that the snapshot was complete."""
    soft_limit_since_ms: int | None = None
    partial_write_since_ms: int | None = None
    """For a diskless snapshot: the time since which the replica has not accepted data that delays all other
    replicas."""
    key: bytes = b""
    node_id: str = ""
    """In a durable shard: the key that the link has sent, and the node with its address (see identities.py)."""
    named_id: str = ""
    """In a durable shard: the node that the link's last acknowledgement has named, without a proof."""
    member_ip: str = ""
    """With ``cluster-members``: the address of the node that the link has named. A proxy can hide it on the link."""
    leaving: bool = False
    """True if the connection is being closed."""
    is_too_slow: bool = False
    """True if the connection is being closed because the replica exceeded client-output-buffer-limit."""

    @property
    def applied_offset(self) -> int:
        """The offset up to which the replica has run the stream, even if a command has failed."""
        return max(self.acknowledged_offset, self.incomplete_offset)

    @property
    def host(self) -> str:
        """The replica's address, as announced, as the cluster knows it, or else as connected."""
        return self.announced.ip or self.member_ip or peer_ip(self.session.address)

    @property
    def name(self) -> str:
        """The replica's name in log lines: ``ip:port``, with its listening port."""
        return replica_name(self.session, self.announced)

    @property
    def is_synchronising(self) -> bool:
        """True during a full synchronisation."""
        return self.state in (ReplicaState.WAIT_BGSAVE_START, ReplicaState.WAIT_BGSAVE_END, ReplicaState.SEND_BULK)


def peer_ip(address: str) -> str:
    """Return the host part of ``ip:port`` without the brackets of an IPv6 address, or the path of a Unix socket."""
    host, separator, port = address.rpartition(":")
    if not separator or not port.isdigit():
        return address
    return host.removeprefix("[").removesuffix("]")


def replica_name(session: ReplicaSession, announced: Announcement) -> str:
    """Return a connection's name for log lines, also before it is a replica."""
    host = announced.ip or peer_ip(session.address)
    if not host:
        return f"client id #{session.id}"
    if not announced.listening_port:
        return f"{host}:<unknown-replica-port>"
    return f"[{host}]:{announced.listening_port}" if ":" in host else f"{host}:{announced.listening_port}"
