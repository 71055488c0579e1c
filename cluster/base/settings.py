"""Every redis.conf directive of Redis 7.0.15 as one typed, live record.

A process has one ``Settings`` object. Any code may read it, but only cluster.node.config.live writes it, except that
replication sets ``replicaof`` after the REPLICAOF command.

A field has the directive's modern name, with ``_`` for ``-``. Legacy aliases (``slave-*``, ``*-ziplist-*``) exist only
in cluster.node.config.directives. The defaults are those used by CONFIG GET and CONFIG REWRITE, and follow
``static_configs`` in Redis's config.c and ``initServerConfig`` in its server.c.

A yes/no directive is a bool, and an enumeration is a str, spelled as CONFIG GET shows it. Text is a str that is empty
when unset; bytes that are not UTF-8 are kept as surrogates, which :func:`encode_text` converts back. Lists and
dictionaries are replaced, never changed in place, so a reader may keep a reference to one.

The comment behind each field, or above it, is its entry in docs/reference/directives.md; ``# --- title`` lines are
the headings of that page.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

import attrs

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, CompatMode


def decode_text(value: bytes) -> str:
    """Convert bytes to text as Settings holds it. Bytes that are not UTF-8 become surrogates."""
    return value.decode("utf-8", "surrogateescape")


def encode_text(value: str) -> bytes:
    """Convert text back to the bytes from which :func:`decode_text` made it."""
    return value.encode("utf-8", "surrogateescape")


# Classes of keyspace events (notify_keyspace_events), with the bits of server.h.
NOTIFY_KEYSPACE: Final = 1 << 0  # K: publish to __keyspace@<db>__:<key>
NOTIFY_KEYEVENT: Final = 1 << 1  # E: publish to __keyevent@<db>__:<event>
NOTIFY_GENERIC: Final = 1 << 2  # g
NOTIFY_STRING: Final = 1 << 3  # $
NOTIFY_LIST: Final = 1 << 4  # l
NOTIFY_SET: Final = 1 << 5  # s
NOTIFY_HASH: Final = 1 << 6  # h
NOTIFY_ZSET: Final = 1 << 7  # z
NOTIFY_EXPIRED: Final = 1 << 8  # x
NOTIFY_EVICTED: Final = 1 << 9  # e
NOTIFY_STREAM: Final = 1 << 10  # t
NOTIFY_KEY_MISS: Final = 1 << 11  # m: not part of A
NOTIFY_MODULE: Final = 1 << 13  # d
NOTIFY_NEW: Final = 1 << 14  # n: not part of A
NOTIFY_ALL: Final = 0b10_0111_1111_1100  # A: g$lshzxetd
EVENT_CLASSES: Final = {
    "g": NOTIFY_GENERIC,
    "$": NOTIFY_STRING,
    "l": NOTIFY_LIST,
    "s": NOTIFY_SET,
    "h": NOTIFY_HASH,
    "z": NOTIFY_ZSET,
    "x": NOTIFY_EXPIRED,
    "e": NOTIFY_EVICTED,
    "t": NOTIFY_STREAM,
    "d": NOTIFY_MODULE,
    "n": NOTIFY_NEW,
    "m": NOTIFY_KEY_MISS,
}
"""The letters of the classes of keyspace events, in the order in which notify-keyspace-events shows them."""


@attrs.frozen
class SavePoint:
    """A condition for a snapshot: ``changes`` writes and ``seconds`` since the last one."""

    seconds: int
    changes: int


@attrs.frozen
class OutputBufferLimit:
    """The limits of a client class. 0 means no limit.

    A client is disconnected when its output exceeds ``hard_bytes``, or ``soft_bytes`` for ``soft_seconds``.
    """

    hard_bytes: int
    soft_bytes: int
    soft_seconds: int


@attrs.frozen
class MasterAddress:
    """The master that ``replicaof`` names."""

    host: str
    port: int


NO_TOKEN: Final = b"none"
"""The word in a list of tokens that admits links without a token."""
TOKENS_MAX: Final = 2


@attrs.frozen(repr=False)
class TokenFile:
    """The file that ``cluster-token-file`` names, as it was when the directive was set."""

    path: str
    tokens: tuple[bytes, ...]


def _default_output_buffer_limits() -> dict[str, OutputBufferLimit]:
    return {
        "normal": OutputBufferLimit(0, 0, 0),
        "replica": OutputBufferLimit(256 << 20, 64 << 20, 60),
        "pubsub": OutputBufferLimit(32 << 20, 8 << 20, 60),
    }


# A generated __repr__ would print passwords.
@attrs.define(eq=False, repr=False)
class Settings:
    """The current configuration, with an attribute for each directive."""

    # --- Network
    bind: list[str] = attrs.field(
        factory=lambda: ["*", "-::*"]
    )  # addresses to listen on; a `-` prefix makes one optional
    bind_source_addr: str = ""  # source address of outgoing connections, if the machine has that address
    port: int = 6379  # TCP port for clients; 0: none
    metrics_port: int = 0  # HTTP port for /metrics, /live and /ready; 0: off; see monitoring.md
    protected_mode: bool | None = True  # refuse clients from other machines while there is no password
    tcp_backlog: int = 511  # length of the listen queue
    unixsocket: str = ""  # path of a Unix socket for clients
    unixsocketperm: int = 0  # octal permissions of the Unix socket; 0: set by the umask
    unixsocketgroup: str = ""  # group of the Unix socket
    timeout: int = 0  # seconds after which an idle client is disconnected; 0: never
    tcp_keepalive: int = 300  # seconds between TCP keepalive probes; 0: none
    socket_mark_id: int = 0  # mark of the listening sockets for policy routing (Linux)
    maxclients: int = 10_000  # maximum number of connections, including the cluster bus
    max_new_connections_per_cycle: int = 10  # connections accepted at once
    max_new_tls_connections_per_cycle: int = 1  # the same for TLS
    mptcp: bool = False  # Multipath TCP for clients
    rdma_port: int = 0  # port for RDMA; 0: none
    rdma_bind: str = ""  # address for RDMA
    rdma_rx_size: int = 1 << 20  # bytes of its buffer
    rdma_completion_vector: int = -1  # its completion vector

    # --- TLS
    tls_port: int = 0  # TCP port for clients that use TLS; 0: none
    tls_cert_file: str = ""  # server certificate (PEM)
    tls_key_file: str = ""  # private key of the server certificate (PEM)
    tls_key_file_pass: str = ""  # passphrase of that key
    tls_client_cert_file: str = ""  # certificate for outgoing connections; if unset, `tls-cert-file` is used
    tls_client_key_file: str = ""  # private key of the certificate for outgoing connections
    tls_client_key_file_pass: str = ""  # passphrase of that key
    tls_dh_params_file: str = ""  # Diffie-Hellman parameters, for clients without elliptic curves
    tls_ca_cert_file: str = ""  # file of trusted CA certificates
    tls_ca_cert_dir: str = ""  # directory of trusted CA certificates
    tls_auth_clients: str = "yes"  # whether clients must present a certificate
    tls_auth_clients_user: str = "off"  # field of a client's certificate that names its ACL user
    tls_auto_reload_interval: int = 0  # seconds between checks for changed certificates; 0: never
    tls_replication: bool = False  # TLS on the link to the master, and from a Sentinel to its instances
    tls_cluster: bool = False  # TLS on the cluster bus and for MIGRATE
    tls_protocols: str = ""  # accepted protocol versions
    tls_ciphers: str = ""  # ciphers up to TLS 1.2
    tls_ciphersuites: str = ""  # cipher suites of TLS 1.3; see tls.md
    tls_prefer_server_ciphers: bool = False  # choose the cipher by the server's order of preference, not the client's
    tls_session_caching: bool = True  # let clients resume sessions
    tls_session_cache_size: int = 20_480  # sessions kept (here always 20480)
    tls_session_cache_timeout: int = 300  # maximum time in seconds for which a session can be resumed

    # --- General
    compatible_with: str = REDIS_7_0  # compatibility mode; see compatibility-modes.md
    # refuse the commands and options that the real server named in `compatible-with` does not have
    strict_compatibility: bool = False
    # when a replica replaces its master. `redis`: only when Redis would do so. `no-handover`: also when the master
    # cannot write to its disk, or cannot reach the other masters. `hashslot`: also when the master shuts down, and soon
    # after it crashes. A node with `cluster-members` or `durable-writes` always uses `hashslot`
    failover_behavior: str = ""
    extended_redis_compatibility: bool = False  # identify as Redis in HELLO, INFO and errors
    daemonize: bool = False  # run in the background; the command returns when the server is ready
    supervised: str = "no"  # tell upstart or systemd when the server is ready
    pidfile: str = ""  # file for the process id; when daemonized and unset, /var/run/redis.pid
    loglevel: str = "notice"  # least severe level that is logged
    logfile: str = ""  # file to log to, opened for each line; empty: standard output
    log_format: str = "legacy"  # log line format
    log_timestamp_format: str = "legacy"  # log timestamp format
    hide_user_data_from_log: bool = False  # leave keys and arguments out of the log
    syslog_enabled: bool = False  # log to the system logger as well
    syslog_ident: str = "redis"  # program name in the system log
    syslog_facility: str = "local0"  # facility in the system log
    crash_log_enabled: bool = True  # log a report when the process crashes
    crash_memcheck_enabled: bool = True  # test the memory as part of that report (not done here)
    use_exit_on_panic: bool = False  # exit instead of abort after a panic
    databases: int = 16  # number of databases
    locale_collate: str = ""  # locale of SORT ALPHA; empty: that of the environment
    hash_seed: str = ""  # seed for the order of SCAN
    always_show_logo: bool = False  # draw the logo also when the log is not a terminal
    set_proc_title: bool = True  # set the process title, which `ps` shows, from `proc-title-template`
    # the process title; `{title}` stands for the program's name
    proc_title_template: str = "{title} {listen-addr} {server-mode}"
    disable_thp: bool = True  # turn transparent huge pages off for the process
    ignore_warnings: str = ""  # names of start-up warnings that are not fatal (no warning is fatal here)
    enable_protected_configs: str = "no"  # allow changes of dir and dbfilename: no, yes, local
    enable_debug_command: str = "no"  # allow DEBUG: no, yes, local
    enable_debug_assert: bool = False  # make expensive checks of the server itself
    enable_module_command: str = "no"  # allow MODULE: no, yes, local
    loadmodule: list[list[bytes]] = attrs.field(factory=list)  # modules to load. Hashslot loads none
    # gives a command another name; an empty new name disables the command
    rename_command: list[tuple[bytes, bytes]] = attrs.field(factory=list)
    # seconds for which a master that shuts down waits for its replicas to catch up or, in a cluster, to take over
    shutdown_timeout: int = 10
    # options of SHUTDOWN that apply on SIGINT; `default`: save a snapshot if there are save points
    shutdown_on_sigint: tuple[str, ...] = ()
    shutdown_on_sigterm: tuple[str, ...] = ()  # the same for SIGTERM

    # --- Snapshots
    save: list[SavePoint] = attrs.field(
        factory=lambda: [SavePoint(3600, 1), SavePoint(300, 100), SavePoint(60, 10_000)]
    )  # when to snapshot: pairs of seconds and changes
    stop_writes_on_bgsave_error: bool = True  # refuse writes after a failed snapshot
    rdbcompression: bool = True  # compress strings in snapshots
    rdbchecksum: bool = True  # CRC64 at the end of snapshots
    rdb_version_check: str = "strict"  # relaxed: try files of newer versions (here always)
    # whether to refuse a corrupt value instead of repairing it. `clients`: refuse it in RESTORE; `yes`: also in files
    sanitize_dump_payload: str = "clients"
    dbfilename: str = "dump.rdb"  # file name of the snapshot, in dir
    rdb_del_sync_files: bool = False  # remove snapshots made only for replication
    rdb_save_incremental_fsync: bool = True  # fsync every 4 MB while saving
    # for tests: microseconds to sleep after each saved key; -N: one microsecond for every N keys
    rdb_key_save_delay: int = 0
    dir: str = ""  # working directory; by default, the one the process was started in

    # --- Replication
    replicaof: MasterAddress | None = None  # the master to replicate
    masterauth: str = ""  # password to authenticate to the master
    masteruser: str = ""  # user for the master
    replica_serve_stale_data: bool = True  # a replica serves possibly stale data while the link to its master is down
    replica_read_only: bool = True  # refuse writes on a replica
    replica_ignore_disk_write_errors: bool = False  # a replica continues when it cannot write its own files
    repl_diskless_sync: bool = True  # send snapshots to replicas straight from memory
    repl_diskless_sync_delay: int = 5  # seconds to wait for more replicas before a diskless sync begins
    # a diskless sync begins without further delay once this many replicas wait; 0: no such limit
    repl_diskless_sync_max_replicas: int = 0
    # whether a replica loads a snapshot straight from the link, without a file: disabled, on-empty-db, swapdb
    repl_diskless_load: str = "disabled"
    repl_ping_replica_period: int = 10  # seconds between a master's pings to its replicas
    repl_timeout: int = 60  # seconds of silence after which a replication link times out
    repl_mptcp: bool = False  # Multipath TCP to the master
    repl_rdb_channel: bool = True  # send snapshots on a second connection (here never)
    dual_channel_replication_enabled: bool = False  # the same in Valkey
    replica_full_sync_buffer_limit: int = 0  # bytes of the stream that a replica keeps meanwhile
    repl_disable_tcp_nodelay: bool = False  # send fewer packets at the cost of latency
    repl_backlog_size: int = 1 << 20  # bytes of the command stream kept for partial resynchronisation
    repl_backlog_ttl: int = 3600  # seconds for which a master without replicas keeps the backlog; 0: for ever
    # a list of data types, such as `ReJSON-RL` for JSON. A master asks each Redis or Valkey replica which types it
    # supports. If the replica does not answer, this list counts as its answer
    replica_types: str = ""
    replica_priority: int = 100  # Sentinel promotes the replica with the lowest value; 0: never promote this replica
    # save the writes that a failover loses, and write a snapshot before discarding keys that no other node is known to
    # have; see replication.md
    save_lost_writes: bool = True
    replica_announced: bool = True  # let Sentinel list this replica to clients
    replica_announce_ip: str = ""  # address announced to the master
    replica_announce_port: int = 0  # port announced to the master; 0: the real port
    replica_lazy_flush: bool = False  # drop the old data set in the background (here always)
    # refuse writes if fewer replicas than this have answered within `min-replicas-max-lag`
    min_replicas_to_write: int = 0
    # seconds of silence after which a replica no longer counts for `min-replicas-to-write`
    min_replicas_max_lag: int = 10
    # what to do when a replicated command fails: ignore, panic, panic-on-replicas
    propagation_error_behavior: str = "ignore"
    # for tests: microseconds to sleep after each loaded key; -N: one microsecond for every N keys
    key_load_delay: int = 0
    # bytes of its data that a loading node reads before it begins to answer clients with LOADING
    loading_process_events_interval_bytes: int = 2 << 20

    # --- Security
    requirepass: str = ""  # password of the default user
    aclfile: str = ""  # file of ACL users; cannot be combined with `user` lines
    acllog_max_len: int = 128  # entries kept by ACL LOG
    acl_pubsub_default: str = "resetchannels"  # channels a new user may use: allchannels, resetchannels
    user: list[list[bytes]] = attrs.field(factory=list)  # defines an ACL user
    tracking_table_max_keys: int = 1_000_000  # keys remembered for client-side caching; 0: no limit

    # --- Memory
    maxmemory: int = 0  # bytes for the data set; 0: no limit
    maxmemory_policy: str = "noeviction"  # eviction policy
    maxmemory_samples: int = 5  # keys compared per eviction
    maxmemory_eviction_tenacity: int = 10  # effort per eviction, 0 to 100
    maxmemory_clients: int = 0  # bytes for all clients together, or a share of maxmemory such as 10%; 0: no limit
    replica_ignore_maxmemory: bool = True  # a replica leaves eviction to its master
    import_mode: bool = False  # keep expired keys and evict none, while a tool copies data to this master
    active_expire_effort: int = 1  # effort to find expired keys, 1 to 10
    lfu_log_factor: int = 10  # how slowly the access counter grows
    lfu_decay_time: int = 1  # minutes without an access after which the access counter shrinks
    lazyfree_lazy_eviction: bool = False  # free evicted values in the background
    # free the large values of expired keys in the background, and replicate each expiry as UNLINK
    lazyfree_lazy_expire: bool = False
    # replicate UNLINK instead of DEL when SPOP empties a set, or RESTORE replaces a key with an expired one. Has no
    # effect in the mode `redis-7.0`. Values are freed in the background with either setting
    lazyfree_lazy_server_del: bool = False
    lazyfree_lazy_user_del: bool = False  # DEL works like UNLINK
    lazyfree_lazy_user_flush: bool = False  # FLUSHALL works like FLUSHALL ASYNC
    oom_score_adj: str = "no"  # adjust the score by which Linux's OOM killer chooses a process; `yes` means `relative`
    # the adjustments for a master, a replica and a child process
    oom_score_adj_values: tuple[int, int, int] = (0, 200, 800)
    activedefrag: bool = False  # defragment memory
    active_defrag_ignore_bytes: int = 100 << 20  # bytes of fragmentation left alone
    active_defrag_threshold_lower: int = 10  # percent of fragmentation to start at
    active_defrag_threshold_upper: int = 100  # percent of fragmentation for full effort
    active_defrag_cycle_min: int = 1  # minimum percent of CPU for it
    active_defrag_cycle_max: int = 25  # maximum percent of CPU for it
    active_defrag_cycle_us: int = 500  # microseconds of one step
    active_defrag_max_scan_fields: int = 1000  # elements handled without a pause
    jemalloc_bg_thread: bool = True  # let jemalloc purge in the background (there is none)

    # --- Append-only file
    appendonly: bool = False  # enable the append-only file (AOF)
    appendfilename: str = "appendonly.aof"  # prefix of the AOF file names
    appenddirname: str = "appendonlydir"  # AOF directory, in dir
    appendfsync: str = "everysec"  # when to fsync the AOF: everysec, always, no
    no_appendfsync_on_rewrite: bool = False  # do not fsync the AOF while a child process saves or rewrites
    auto_aof_rewrite_percentage: int = 100  # growth of the AOF, in percent, that starts a rewrite; 0: never
    auto_aof_rewrite_min_size: int = 64 << 20  # size of the AOF in bytes below which no automatic rewrite starts
    aof_load_truncated: bool = True  # load a truncated AOF
    aof_use_rdb_preamble: bool = True  # rewritten AOFs begin with a snapshot
    aof_timestamp_enabled: bool = False  # write timestamps to the AOF
    aof_rewrite_incremental_fsync: bool = True  # fsync every 4 MB while rewriting
    aof_disable_auto_gc: bool = False  # for tests: keep the AOF files that a rewrite has replaced

    # --- Cluster
    cluster_enabled: bool = False  # enable cluster mode
    cluster_config_file: str = "nodes.conf"  # file of the cluster's state, kept by the node itself
    cluster_port: int = 0  # port of the bus; 0: port + 10000
    # shared secret for the cluster bus; the word `none` means that there is no token; see cluster-token.md
    cluster_token: tuple[bytes, ...] = ()
    cluster_token_file: TokenFile | None = None  # file that contains the cluster token; CONFIG SET reads the file again
    # `no` lets nodes on other machines connect to the bus of a node that has no password
    cluster_bus_port_protected_mode: bool = True
    # admit a node to the bus even if it cannot prove that it knows a password. Set this before you switch back to Redis
    # or Valkey. If `cluster-token` is set, nodes still need the token
    cluster_bus_open: bool = False
    cluster_members: tuple[str, ...] = ()  # addresses of the nodes that form a cluster by themselves; see bootstrap.md
    cluster_replicas: int = 0  # replicas per master in the shards that are formed from `cluster-members`
    # with `cluster-members`: a replica that has just started takes over from its master if that spreads the masters
    # more evenly across zones
    cluster_even_zones: bool = True
    # with `cluster-members`: maximum number of seconds for which a node keeps serving after SIGTERM because its shard
    # still needs it; -1: 7 seconds if the node has an AOF, and otherwise no delay
    cluster_stop_wait: int = -1
    # the *plain port*, on which a durable shard serves clients that lack cluster support; 0: off; see plain-port.md
    cluster_plain_port: int = 0
    cluster_plain_name: str = "mymaster"  # name of the master for Sentinel clients on the plain port
    # let clients send Sentinel queries to the plain port without a login. Such clients get only the addresses of the
    # nodes
    cluster_plain_open_sentinel: bool = False
    # role that a replica reports on its plain port. With either value, the requests run on the master
    cluster_plain_replica_role: str = "master"
    cluster_announce_plain_port: int = 0  # plain port announced to Sentinel clients, behind NAT; 0: the real one
    # keep the ACL users the same on all nodes; `auto`: only if `cluster-members` is set; see shared-users.md
    cluster_share_users: str = "auto"
    cluster_share_functions: str = "auto"  # the same for function libraries
    cluster_node_timeout: int = 15_000  # ms of silence after which a node is suspected to have failed
    # ms after which a master is suspected to have failed if its process has crashed; 0: off; -1: 500 ms with
    # `failover-behavior hashslot`, and otherwise off
    cluster_crash_timeout: int = -1
    # ms after which a master is suspected to have failed if even the kernel of its host does not respond; 0: off; -1:
    # 1000 ms in a durable shard, and otherwise off
    cluster_silence_timeout: int = -1
    # make the shard *durable*: reply to a write only when a majority of the shard's nodes has it; `on-request`: only
    # for clients that send CLIENT DURABLE ON; see durable-shards.md
    durable_writes: str = "no"
    # a replica is not elected if its data is older than about this many node timeouts; 0: no limit
    cluster_replica_validity_factor: int = 10
    # a replica migrates to a master without replicas only if its own master keeps at least this many replicas
    cluster_migration_barrier: int = 1
    cluster_allow_replica_migration: bool = True  # enable replica migration
    cluster_require_full_coverage: bool = True  # serve nothing while a slot has no owner
    cluster_replica_no_failover: bool = False  # never stand for election
    cluster_replica_priority: int = 0  # if replicas have the same data, the one with the lowest value is promoted
    cluster_allow_reads_when_down: bool = False  # serve reads while the cluster is down
    cluster_allow_pubsubshard_when_down: bool = True  # serve shard channels while the cluster is down
    cluster_link_sendbuf_limit: int = 0  # bytes queued for a bus link before it is closed; 0: no limit
    cluster_announce_ip: str = ""  # address announced to other nodes
    cluster_announce_hostname: str = ""  # hostname announced to other nodes
    cluster_announce_port: int = 0  # client port announced to other nodes; 0: the real port
    cluster_announce_tls_port: int = 0  # TLS port announced to other nodes; 0: the real port
    cluster_announce_bus_port: int = 0  # bus port announced to other nodes; 0: the real port
    cluster_preferred_endpoint_type: str = "ip"  # how a redirection identifies its node: ip, hostname, unknown-endpoint
    cluster_announce_human_nodename: str = ""  # name for this node in the logs of Redis 8 and Valkey
    # address announced to IPv4 clients, if it differs from the address on the bus
    cluster_announce_client_ipv4: str = ""
    cluster_announce_client_ipv6: str = ""  # the same for clients with IPv6
    cluster_announce_client_port: int = 0  # port announced to clients; 0: the port that is announced to other nodes
    cluster_announce_client_tls_port: int = 0  # the same for clients with TLS
    availability_zone: str = ""  # zone of this node; a master and its replicas are placed in different zones
    cluster_databases: int = 1  # number of databases in cluster mode
    cluster_slot_stats_enabled: bool = False  # count the CPU time and traffic of each slot, for CLUSTER SLOT-STATS
    cluster_ping_interval: int = 0  # ms between pings to a node, at least 1000; 0: derived from `cluster-node-timeout`
    cluster_blacklist_ttl: int = 60  # seconds after CLUSTER FORGET in which gossip does not add the node again
    cluster_manual_failover_timeout: int = 5000  # ms after which CLUSTER FAILOVER times out
    cluster_config_save_behavior: str = "sync"  # whether Valkey exits if it cannot save nodes.conf
    # finished slot migrations that CLUSTER GETSLOTMIGRATIONS lists, up to 1000
    cluster_slot_migration_log_max_len: int = 1000
    # the source of an atomic slot migration pauses writes for the final step. It begins that pause when no more than
    # this many bytes remain to be sent. A value below 64 KB counts as 64 KB; -1: no limit
    slot_migration_max_failover_repl_bytes: int = 0
    cluster_compatibility_sample_ratio: int = 0  # percent of commands that Redis 8 checks for use in a cluster

    # --- Clients and protocol
    client_output_buffer_limit: dict[str, OutputBufferLimit] = attrs.field(
        factory=_default_output_buffer_limits
    )  # per class (normal, replica, pubsub): hard bytes, soft bytes, soft seconds
    client_query_buffer_limit: int = 1 << 30  # maximum size of the query buffer
    proto_max_bulk_len: int = 512 << 20  # maximum size of one argument
    busy_reply_threshold: int = 5000  # ms after which clients get BUSY while a script runs; 0: never
    notify_keyspace_events: int = 0  # classes of keyspace events to publish

    # --- Observability
    slowlog_log_slower_than: int = 10_000  # SLOWLOG records commands that take this many µs or more; negative: off
    slowlog_max_len: int = 128  # entries kept by SLOWLOG
    # COMMANDLOG records requests of this many bytes or more; -1: off
    commandlog_request_larger_than: int = 1024 * 1024
    commandlog_reply_larger_than: int = 1024 * 1024  # COMMANDLOG records replies of this many bytes or more; -1: off
    commandlog_large_request_max_len: int = 128  # large requests kept by COMMANDLOG
    commandlog_large_reply_max_len: int = 128  # large replies kept by COMMANDLOG
    latency_monitor_threshold: int = 0  # LATENCY records events that take this many ms or more; 0: off
    latency_tracking: bool = True  # keep a histogram of each command's duration
    latency_tracking_info_percentiles: tuple[float, ...] = (50.0, 99.0, 99.9)  # percentiles shown by INFO
    watchdog_period: int = 0  # ms after which a stuck main loop is logged; 0: never

    # --- Encodings
    hash_max_listpack_entries: int = 512  # maximum number of fields in a compact hash
    hash_max_listpack_value: int = 64  # maximum size in bytes of a field or value in a compact hash
    # maximum number of elements of a list node in snapshots and DUMP; -1 to -5 limit the node's size instead, to
    # between 4 KB and 64 KB
    list_max_listpack_size: int = -2
    list_compress_depth: int = 0  # nodes left uncompressed at either end of a list; 0: all (here always all)
    set_max_intset_entries: int = 512  # maximum number of members in a compact set of integers
    set_max_listpack_entries: int = 128  # OBJECT ENCODING reports `listpack` for a set of up to this many members
    set_max_listpack_value: int = 64  # maximum size in bytes of a member in such a set
    zset_max_listpack_entries: int = 128  # maximum number of members in a compact sorted set
    zset_max_listpack_value: int = 64  # maximum size in bytes of a member in a compact sorted set
    hll_sparse_max_bytes: int = 3000  # maximum size in bytes of a sparse HyperLogLog
    stream_node_max_bytes: int = 4096  # maximum size in bytes of a stream node; 0: no limit
    stream_node_max_entries: int = 100  # maximum number of entries in a stream node; 0: no limit
    # seconds for which `XADD … IDMP` remembers a message, to detect a duplicate; as in Redis 8.8
    stream_idmp_duration: int = 100
    stream_idmp_maxsize: int = 100  # messages of each producer that `XADD … IDMP` remembers; as in Redis 8.8

    # --- Search
    search_default_dialect: int = 1  # dialect of a query without DIALECT; as in Redis 8
    search_default_scorer: str = "bm25std"  # scorer of a query without SCORER; as in Redis 8.4
    search_timeout: int = 500  # milliseconds for a query in Redis 8 (here only the query's TIMEOUT counts)
    search_on_timeout: str = "fail"  # reply to a query past its time in Redis 8 (here it always fails)

    # --- Scheduling
    hz: int = 10  # housekeeping rounds per second, 1 to 500
    dynamic_hz: bool = True  # more rounds with more clients (here each round checks all clients)
    activerehashing: bool = True  # adapt the tables of keys in the background (here each new key does it)
    io_threads: int = 1  # threads for reading and writing sockets (here always one)
    io_threads_do_reads: bool = False  # use them for reading, too
    prefetch_batch_max_size: int = 16  # requests whose keys are fetched into the cache together
    server_cpulist: str = ""  # CPUs for the main thread, as for taskset: 0,2-4,8-15:2
    bio_cpulist: str = ""  # CPUs for threads that fsync
    aof_rewrite_cpulist: str = ""  # CPUs for AOF rewrites
    bgsave_cpulist: str = ""  # CPUs for snapshots

    compat_mode: CompatMode = attrs.field(init=False)
    """The behaviour of the server that ``compatible_with`` names. This field is no directive."""

    def __attrs_post_init__(self) -> None:
        self.compat_mode = COMPAT_MODES[self.compatible_with]

    if not TYPE_CHECKING:  # mypy would accept assignments to any name.

        def __setattr__(self, name, value):
            object.__setattr__(self, name, value)
            if name == "compatible_with":
                self.__attrs_post_init__()

    def fit_watchdog_period(self) -> None:
        """Lengthen the watchdog's period to two periods of the cron, which resets its alarm."""
        self.watchdog_period = max(self.watchdog_period, 2 * (1000 // max(self.hz, 1)))

    def database_count(self) -> int:
        """Return the number of databases. The plain port never takes away one that cluster-databases gives."""
        if not self.cluster_enabled:
            return self.databases
        return max(self.databases, self.cluster_databases) if self.cluster_plain_port else self.cluster_databases

    @property
    def fails_over_like_redis(self) -> bool:
        """True if ``failover-behavior`` turns off the failovers that Redis lacks, and all that speeds up the others."""
        return self.failover_behavior == "redis"

    @property
    def crash_timeout_ms(self) -> int:
        """The crash timeout for the masters to which it applies (crashes.py); 0: off."""
        return 500 if self.cluster_crash_timeout < 0 else self.cluster_crash_timeout

    @property
    def failover_behavior_in_effect(self) -> str:
        """The value of ``failover-behavior``. If it is unset, cluster-members and durable writes imply ``hashslot``."""
        is_implied = self.cluster_members or self.durable_writes != "no"
        return self.failover_behavior or ("hashslot" if is_implied else "no-handover")

    @property
    def asks_for_early_failover(self) -> bool:
        """True if this cluster node is to be replaced before the node timeout when it crashes as a master."""
        is_implied = self.cluster_crash_timeout < 0 and self.failover_behavior_in_effect == "hashslot"
        return self.cluster_enabled and (self.cluster_crash_timeout > 0 or is_implied)

    @property
    def forbids_handover(self) -> bool:
        """True if an explicit ``failover-behavior`` rules out durable shards and ``cluster-members``."""
        return self.failover_behavior not in ("", "hashslot")

    @property
    def shares_users(self) -> bool:
        return self._is_on(self.cluster_share_users)

    @property
    def shares_functions(self) -> bool:
        return self._is_on(self.cluster_share_functions)

    def _is_on(self, choice: str) -> bool:
        return choice == "yes" or (choice == "auto" and bool(self.cluster_members))

    def refuses(self, exists: bool) -> bool:
        """Return whether ``strict-compatibility`` takes an option away. ``exists`` is its row in the dialect."""
        return self.strict_compatibility and not exists


def bus_tokens(settings: Settings) -> tuple[bytes, ...]:
    """Return the tokens of which a link of the bus needs one. NO_TOKEN is among them if a link may have none."""
    file = settings.cluster_token_file
    return (file.tokens if file else settings.cluster_token) or (NO_TOKEN,)
