"""The state of a Sentinel: the monitored masters, their replicas, the other Sentinels, and the links to all of them.

This module holds only data and look-ups. The other modules of this package change it.

An *instance* is a monitored server or Sentinel. A *link* is the set of connections to one instance. If another Sentinel
monitors several of the same masters, they share one link to it.

Times are monotonic milliseconds; None means never.

See the structures at the head of sentinel.c.
"""

from __future__ import annotations

import enum
from typing import Final

import attrs

from cluster.gossip.extensions.persistence_levels import UNKNOWN
from cluster.store.replication.history import ReplicationHistory

ID_LENGTH: Final = 40
DEFAULT_PRIORITY: Final = 100


class Flag(enum.IntEnum):
    """The flags of an instance, in the order in which SENTINEL MASTER lists them.

    They are integers with one bit each, because each tick tests dozens, and the operators of ``enum.Flag`` are slow.
    """

    S_DOWN = 1 << 0
    """Subjectively down: the instance does not answer this Sentinel."""
    O_DOWN = 1 << 1
    """Objectively down: at least ``quorum`` Sentinels report the master as down."""
    MASTER_DOWN = 1 << 2
    """Set for a Sentinel whose last report says that the master is down."""
    FAILOVER_IN_PROGRESS = 1 << 3
    PROMOTED = 1 << 4
    """Set for the replica that was chosen as the new master."""
    RECONF_SENT = 1 << 5
    RECONF_INPROG = 1 << 6
    RECONF_DONE = 1 << 7
    FORCE_FAILOVER = 1 << 8
    """An operator requested the failover, so it needs no election."""
    SCRIPT_KILL_SENT = 1 << 9
    MASTER_REBOOT = 1 << 10
    """The master has restarted, as its new run id shows, and has not answered PING with PONG since."""


class FailoverState(enum.IntEnum):
    """Steps of a failover, in their order."""

    NONE = 0
    WAIT_START = 1
    SELECT_SLAVE = 2
    SEND_SLAVEOF_NOONE = 3
    WAIT_PROMOTION = 4
    RECONF_SLAVES = 5
    UPDATE_CONFIG = 6


@attrs.frozen
class Address:
    """The address of an instance. ``hostname`` is the configured text, ``ip`` its address, or empty if unresolved."""

    hostname: str
    ip: str
    port: int

    def is_same(self, other: Address) -> bool:
        """Return whether port and IP address are equal, or port and host name."""
        same_ip = self.ip == other.ip and bool(self.ip)
        return self.port == other.port and (same_ip or self.hostname.lower() == other.hostname.lower())


@attrs.define(eq=False)
class Connection:
    """One connection of a link. The record exists from the request to connect until the connection is closed."""

    link: Link
    opened_ms: int
    local_ip: str = ""
    """This Sentinel's address on the connection, or empty until the connection is up."""
    pending_commands: int = 0
    """The number of commands without an answer. Redis does not count SUBSCRIBE."""
    ignored_commands: int = 0
    """The number of pending commands whose answers are ignored."""
    has_info: bool = False
    """True after the first answer to INFO."""
    run_id: str | None = None
    """The answer of another Sentinel to SENTINEL MYID."""
    waiting_hellos: list[Instance] = attrs.field(factory=list)
    """The instances to which hello messages are sent as soon as ``local_ip`` is known."""


@attrs.define(eq=False)
class Link:
    """The connections to one instance, and the times of its last answers."""

    owners: list[Instance]
    needs_pubsub: bool
    """True for masters and replicas, where Sentinels receive each other's hello messages."""
    active_ping_ms: int | None
    """When the oldest unanswered PING was sent. None: every PING was answered."""
    last_available_ms: int
    """When the last acceptable answer to PING came."""
    last_pong_ms: int
    """When the last answer to PING came, including errors."""
    lost_ms: int | None = None
    """When the connection for commands was lost. None: an acceptable answer to PING has come since."""
    last_ping_ms: int | None = None
    last_reconnect_ms: int | None = None
    pubsub_activity_ms: int | None = None
    has_hung_up: bool = False
    """True if the instance closed the Pub/Sub connection, and has accepted no new one."""
    refused_since_ms: int | None = None
    """The time since which the instance's port has refused connections. None: it has not."""
    refused_ms: int = 0
    """For how long it had refused connections at the last attempt."""
    lost_commands: int = 0
    """After a loss, the number of commands whose answers are missing. It stays until the next attempt to connect."""
    commands: Connection | None = None
    pubsub: Connection | None = None

    @classmethod
    def new(cls, owner: Instance, now_ms: int) -> Link:
        """Create a link without connections. The time without an answer counts from ``now_ms``."""
        return cls([owner], not isinstance(owner, OtherSentinel), now_ms, now_ms, now_ms)

    @property
    def pending_commands(self) -> int:
        """The number of commands without an answer."""
        open_connections = [each for each in (self.commands, self.pubsub) if each is not None]
        return self.lost_commands + sum(connection.pending_commands for connection in open_connections)

    @property
    def is_disconnected(self) -> bool:
        """True if a needed connection is missing."""
        return self.commands is None or (self.needs_pubsub and self.pubsub is None)


@attrs.define(eq=False)
class Instance:
    """A monitored server or Sentinel."""

    name: str
    address: Address
    down_after_ms: int
    last_publish_ms: int
    """When the last answer to a hello message came, including errors."""
    run_id: str | None = None
    flags: int = 0
    """The flags that are set: the sum of members of :class:`Flag`."""
    s_down_since_ms: int | None = None
    hello_is_pending: bool = False
    """A hello message has no answer yet."""
    link: Link = attrs.field(init=False)

    @property
    def is_down(self) -> bool:
        """True if the instance is subjectively or objectively down."""
        return bool(self.flags & (Flag.S_DOWN | Flag.O_DOWN))


@attrs.define(eq=False)
class DataInstance(Instance):
    """A master or replica, with the contents of its last INFO."""

    info: bytes | None = None
    info_refresh_ms: int | None = None
    info_is_pending: bool = False
    """An INFO is unanswered. No second one is sent, because the same corrections would be made twice."""
    reports_master: bool = True
    role_reported_ms: int = 0
    replid: str = ""
    offset: int = 0
    """The server's position in the replication stream."""
    history: ReplicationHistory = attrs.field(factory=ReplicationHistory)
    """The replication history in the last INFO. It is empty for Redis, and for a server that acts as a master."""
    persistence_level: int = UNKNOWN
    """See persistence_levels.py. Redis reports none."""
    is_hashslot: bool = False
    maxmemory: int = 0
    source_host: str | None = None
    """The master that the server reports in INFO."""
    source_port: int = 0
    source_changed_ms: int = 0
    source_link_is_up: bool = False
    source_link_up_ms: int | None = None
    """When INFO reported that the link came up."""

    @property
    def is_identified(self) -> bool:
        """True if the last INFO, with the run id, came on the present connection."""
        return self.link.commands is not None and self.link.commands.has_info


@attrs.define(eq=False)
class Master(DataInstance):
    """A monitored master, with its replicas and the other Sentinels that monitor it."""

    quorum: int = 1
    parallel_syncs: int = 1
    auth_user: str | None = None
    auth_pass: str | None = None
    has_unconfirmed_address: bool = False
    """True once the log has told of a hello message that names an unknown server as the master."""
    notification_script: str | None = None
    client_reconfig_script: str | None = None
    renamed_commands: dict[str, tuple[str, str]] = attrs.field(factory=dict)
    """(old, new) name by the old name in lower case; see :func:`renamed`."""
    replicas: dict[str, Replica] = attrs.field(factory=dict)
    sentinels: dict[str, OtherSentinel] = attrs.field(factory=dict)
    config_epoch: int = 0
    o_down_since_ms: int | None = None
    reboot_down_after_ms: int = 0
    reboot_since_ms: int = 0
    is_loading: bool = False
    saves_nothing: bool = False
    """True if the master's INFO has shown that it would restart without data."""
    relieved_run_id: str | None = None
    """The run id of the previous master, if it was healthy when this Sentinel replaced it in a manual failover."""

    leader: str | None = None
    """The id of the Sentinel that this one voted for."""
    leader_epoch: int = 0
    failover_epoch: int = 0
    failover_state: FailoverState = FailoverState.NONE
    failover_state_ms: int = 0
    failover_start_ms: int | None = None
    failover_timeout_ms: int = 180_000
    crash_timeout_ms: int = 0
    failover_delay_logged_ms: int | None = None
    next_election_ms: int | None = None
    """When this Sentinel asks for votes again, because the votes were split."""
    promoted: Replica | None = None
    is_coordinated: bool = False
    """The old master sends its last writes before the promotion."""
    plain_request_ms: int | None = None
    """The time of a SENTINEL FAILOVER that is coordinated only if the master can take part."""

    def current_address(self) -> Address:
        """Return the master's address for clients: after the promotion, that of the promoted replica."""
        if (
            self.flags & Flag.FAILOVER_IN_PROGRESS
            and self.promoted is not None
            and self.failover_state >= FailoverState.RECONF_SLAVES
        ):
            return self.promoted.address
        return self.address


@attrs.define(eq=False)
class Replica(DataInstance):
    """A replica of a monitored master."""

    master: Master = attrs.field(kw_only=True)
    priority: int = DEFAULT_PRIORITY
    has_whole_stream: bool = False
    has_missed_command: bool = False
    """True if the replica's INFO names a command of its master that failed."""
    exceeds_maxmemory: bool = False
    is_announced: bool = True
    is_listed: bool = False
    """True if the master's last INFO names this address."""
    online_host: str = ""
    """The host by which it does so, if the replica is online. FAILOVER needs the same spelling."""
    source_down_ms: int = 0
    """The time for which the replica has had no link to its master."""
    is_without_data: bool = False
    """True if the replica has no keys, and is still a master or has had no link since its start."""
    reconf_sent_ms: int = 0


@attrs.define(eq=False)
class OtherSentinel(Instance):
    """Another Sentinel that monitors the same master. There is one record for each master."""

    master: Master = attrs.field(kw_only=True)
    last_hello_ms: int = 0
    last_answer_ms: int = 0
    """When the Sentinel last reported whether the master is down."""
    leader: str | None = None
    leader_epoch: int = 0


@attrs.define
class Timings:
    """Periods and limits in milliseconds. SENTINEL DEBUG shows and changes them under these names, with hyphens."""

    info_period: int = 10_000
    ping_period: int = 1000
    ask_period: int = 1000
    publish_period: int = 2000
    default_down_after: int = 30_000
    default_failover_timeout: int = 180_000
    tilt_trigger: int = 2000
    tilt_period: int = 30_000
    slave_reconf_timeout: int = 10_000
    min_link_reconnect_period: int = 15_000
    election_timeout: int = 10_000
    script_max_runtime: int = 60_000
    script_retry_delay: int = 30_000


@attrs.define
class SentinelState:
    my_id: str = ""
    current_epoch: int = 0
    masters: dict[str, Master] = attrs.field(factory=dict)
    timings: Timings = attrs.field(factory=Timings)
    tilt_count: int = 0
    tilt_since_ms: int | None = None
    """When TILT began, after a stall of the process or a jump of the clock. None: this Sentinel is not in TILT."""
    announce_ip: str = ""
    announce_port: int = 0
    auth_user: str = ""
    """With ``auth_pass``, the credentials for the other Sentinels."""
    auth_pass: str = ""
    denies_script_changes: bool = True
    resolves_hostnames: bool = False
    announces_hostnames: bool = False
    is_saved: bool = True
    """The last attempt to save this state succeeded."""
    forgotten_epoch: int | None = 0
    """The last epoch in which this Sentinel may have voted without knowing it now. None: not known yet, so it does not
    vote. See :func:`cluster.sentinel.election.vote`."""
    crashes_after_election: bool = False
    crashes_after_promotion: bool = False
    names: dict[str, str] = attrs.field(factory=dict)
    """The IP addresses of host names, or empty strings after a failed look-up."""

    def shown(self, address: Address) -> str:
        """Return the host for clients and Sentinels: its address, or its name if that is announced or unresolved."""
        return address.hostname if self.announces_hostnames or not address.ip else address.ip

    def shown_with_port(self, address: Address) -> str:
        """Return ``host:port``, which is a replica's name."""
        host = self.shown(address)
        return f"[{host}]:{address.port}" if ":" in host else f"{host}:{address.port}"


def master_of(instance: Instance) -> Master:
    """Return the master that an instance belongs to. For a master, that is itself."""
    if isinstance(instance, Replica | OtherSentinel):
        return instance.master
    assert isinstance(instance, Master)
    return instance


def type_name(instance: Instance) -> str:
    """Return the type of an instance as events show it."""
    if isinstance(instance, Master):
        return "master"
    return "slave" if isinstance(instance, Replica) else "sentinel"


def renamed(instance: Instance, command: str) -> str:
    """Return the name of a command at an instance (``rename-command``)."""
    return master_of(instance).renamed_commands.get(command.lower(), (command, command))[1]
