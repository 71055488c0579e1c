"""The table of directives: a row for each directive of redis.conf and CONFIG.

A row holds the name, its legacy alias, the value type with its bounds, the flags, and the effect in this server. The
default and the description are in the field of the same name in cluster.settings. Bounds, flags and error texts follow
``static_configs`` in config.c of Redis 7.0.15.
"""

from __future__ import annotations

import enum
import socket
from typing import Final

import attrs

from cluster.base.compat.table import IN_ALL, IN_NEWER, IN_REDIS, IN_REDIS_7, IN_REDIS_8, IN_VALKEY, CompatModes
from cluster.base.net.hosts import MEMBERS_MAX
from cluster.node.config import checks
from cluster.node.config.compound_value_types import (
    Addresses,
    Directory,
    EventClasses,
    Master,
    Members,
    OomScores,
    OutputBufferLimits,
    Percentiles,
    SavePoints,
)
from cluster.node.config.token_types import TokenPath, Tokens
from cluster.node.config.value_types import (
    INT_MAX,
    INT_MIN,
    LONG_MAX,
    UINT_MAX,
    ULONG_MAX,
    Choice,
    Choices,
    ChoicesPerCompatMode,
    Notation,
    Number,
    PerCompatMode,
    ProtectedMode,
    Switch,
    Text,
    ValueType,
)


class Flag:
    """The restrictions on a directive. Without a flag, CONFIG SET may change it at any time.

    They are bare numbers, because testing a member of an enum is slow.
    """

    NONE: Final = 0
    IMMUTABLE: Final = 1  # Can only be set at the start.
    SENSITIVE: Final = 2  # Its value is not shown in logs, MONITOR and SLOWLOG.
    HIDDEN: Final = 4  # CONFIG GET shows it only by its full name.
    PROTECTED: Final = 8  # CONFIG SET needs enable-protected-configs.
    DENY_LOADING: Final = 16  # CONFIG SET refuses it while a data set is being loaded.
    VOLATILE: Final = 32  # Setting the same value again counts as a change: the file it names may have changed.
    OWN: Final = 64  # Unknown to Redis. CONFIG REWRITE leaves it out at its default, so that Redis can read the file.
    ASKED_BY_TOOLS: Final = 128  # CONFIG GET shows it by its full name in every compatibility mode.
    SET_FOR_TOOLS: Final = 256  # CONFIG SET takes it in every compatibility mode, except with strict-compatibility.


class Effect(enum.Enum):
    """The effect that a directive has in this server."""

    WORKS = "works"
    REMEMBERED = "remembered"  # Accepted, checked, shown and rewritten; it has no meaning in this server.
    REFUSED = "refused"  # Only the value that turns the feature off is accepted.


@attrs.frozen(eq=False, repr=False)
class Directive:
    """A row of the table."""

    name: str
    kind: ValueType
    flags: int = Flag.NONE
    effect: Effect = Effect.WORKS
    alias: str = ""
    """The old name, or "". CONFIG GET lists both names."""
    known: CompatModes = IN_ALL
    """The compatibility modes that have the directive."""
    attribute: str = attrs.field(default=attrs.Factory(lambda row: row.name.replace("-", "_"), takes_self=True))
    """The name of the field in Settings."""


NONE, IMMUTABLE, SENSITIVE, HIDDEN = Flag.NONE, Flag.IMMUTABLE, Flag.SENSITIVE, Flag.HIDDEN
PROTECTED, DENY_LOADING, VOLATILE = Flag.PROTECTED, Flag.DENY_LOADING, Flag.VOLATILE
REMEMBERED, REFUSED = Effect.REMEMBERED, Effect.REFUSED


# --- Shapes of rows ---------------------------------------------------------------------------------------------------


_row = Directive
_SWITCH = Switch()
_TEXT = Text()
_OPTIONAL_TEXT = Text(unset_when_empty=True)
_SECRET = Text(unset_when_empty=True, binary=True)
_COUNT = Number(0, INT_MAX)
_POSITIVE = Number(1, INT_MAX)
_ANY_INT = Number(INT_MIN, INT_MAX)
_PORT = Number(0, 65535)
_PERCENTAGE = Number(0, 1000)
_CPU_SHARE = Number(1, 99)
_LONG = Number(0, LONG_MAX)
_SIZE = Number(0, LONG_MAX, unsigned=True)
_SIZE_BYTES = Number(0, LONG_MAX, Notation.MEMORY, unsigned=True)
_UNLIMITED_BYTES = Number(0, ULONG_MAX, Notation.MEMORY, unsigned=True)
_SCORER = Choice(("bm25std", "bm25std.norm", "bm25std.tanh", "bm25", "tfidf", "tfidf.docnorm", "dismax", "docscore"))
_PERMISSION = Choice(("no", "yes", "local"))
_REDIS_SHUTDOWN = ("default", "save", "nosave", "now", "force")
_VALKEY_SHUTDOWN = (*_REDIS_SHUTDOWN, "safe", "failover")
_SHUTDOWN = ChoicesPerCompatMode(
    Choices((*_REDIS_SHUTDOWN, "failover"), checks.shutdown_words, _REDIS_SHUTDOWN),
    IN_VALKEY,
    Choices(_VALKEY_SHUTDOWN, checks.shutdown_words, _VALKEY_SHUTDOWN),
)
_MIB = 1 << 20
_LOG_LEVELS = ("debug", "verbose", "notice", "warning")
_LOADS = ("disabled", "on-empty-db", "swapdb")
_DISKLESS_LOAD = PerCompatMode(Choice(_LOADS), IN_VALKEY, Choice((*_LOADS, "flush-before-load")))

TABLE: Final[tuple[Directive, ...]] = (
    # Network
    _row("bind", Addresses()),
    _row("bind-source-addr", _OPTIONAL_TEXT),
    _row("port", _PORT),
    _row("protected-mode", ProtectedMode()),
    _row("tcp-backlog", _COUNT, IMMUTABLE),
    _row("unixsocket", _OPTIONAL_TEXT, IMMUTABLE),
    _row("unixsocketperm", Number(0, 0o777, Notation.OCTAL, unsigned=True), IMMUTABLE),
    _row("unixsocketgroup", _OPTIONAL_TEXT, IMMUTABLE, known=IN_VALKEY),
    _row("timeout", _COUNT),
    _row("tcp-keepalive", _COUNT),
    _row("socket-mark-id", Number(0, UINT_MAX, unsigned=True), IMMUTABLE),
    _row("maxclients", Number(1, UINT_MAX, unsigned=True)),
    _row("max-new-connections-per-cycle", Number(1, 1000, unsigned=True), NONE, REMEMBERED, known=IN_NEWER),
    _row("max-new-tls-connections-per-cycle", Number(1, 1000, unsigned=True), NONE, REMEMBERED, known=IN_NEWER),
    _row("mptcp", _SWITCH, IMMUTABLE, REMEMBERED, known=IN_VALKEY),
    _row("rdma-port", Number(0, 0), NONE, REFUSED, known=IN_VALKEY),
    _row("rdma-bind", _OPTIONAL_TEXT, NONE, REMEMBERED, known=IN_VALKEY),
    _row("rdma-rx-size", Number(64 << 10, 16 * _MIB), IMMUTABLE, REMEMBERED, known=IN_VALKEY),
    _row("rdma-completion-vector", Number(-1, 1024), IMMUTABLE, REMEMBERED, known=IN_VALKEY),
    # TLS
    _row("tls-port", _PORT),
    _row("tls-cert-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-key-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-key-file-pass", _OPTIONAL_TEXT, SENSITIVE),
    _row("tls-client-cert-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-client-key-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-client-key-file-pass", _OPTIONAL_TEXT, SENSITIVE),
    _row("tls-dh-params-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-ca-cert-file", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-ca-cert-dir", _OPTIONAL_TEXT, VOLATILE),
    _row("tls-auth-clients", Choice(("no", "yes", "optional"))),
    _row(
        "tls-auth-clients-user", Choice(("CN", "URI", "off")), Flag.ASKED_BY_TOOLS | Flag.SET_FOR_TOOLS, known=IN_VALKEY
    ),
    _row("tls-auto-reload-interval", _COUNT, Flag.ASKED_BY_TOOLS | Flag.SET_FOR_TOOLS, known=IN_VALKEY),
    _row("tls-replication", _SWITCH),
    _row("tls-cluster", _SWITCH),
    _row("tls-protocols", _OPTIONAL_TEXT),
    _row("tls-ciphers", _OPTIONAL_TEXT),
    _row("tls-ciphersuites", _OPTIONAL_TEXT),
    _row("tls-prefer-server-ciphers", _SWITCH),
    _row("tls-session-caching", _SWITCH),
    _row("tls-session-cache-size", _COUNT, NONE, REMEMBERED),
    _row("tls-session-cache-timeout", _COUNT),
    # General
    _row("compatible-with", Choice(IN_ALL), IMMUTABLE | HIDDEN | Flag.OWN),
    _row("strict-compatibility", _SWITCH, IMMUTABLE | HIDDEN | Flag.OWN),
    _row("failover-behavior", Choice(("hashslot", "no-handover", "redis")), IMMUTABLE | HIDDEN | Flag.OWN),
    _row("extended-redis-compatibility", _SWITCH, known=IN_VALKEY),
    _row("daemonize", _SWITCH, IMMUTABLE),
    _row("supervised", Choice(("upstart", "systemd", "auto", "no")), IMMUTABLE),
    _row("pidfile", _OPTIONAL_TEXT, IMMUTABLE),
    _row("loglevel", PerCompatMode(Choice(_LOG_LEVELS), IN_NEWER, Choice((*_LOG_LEVELS, "nothing")))),
    _row("logfile", _TEXT, IMMUTABLE),
    _row("log-format", Choice(("legacy", "logfmt", "json")), known=IN_VALKEY),
    _row("log-timestamp-format", Choice(("legacy", "iso8601", "milliseconds")), known=IN_VALKEY),
    _row("hide-user-data-from-log", _SWITCH, NONE, REMEMBERED, known=IN_NEWER),
    _row("syslog-enabled", _SWITCH, IMMUTABLE),
    _row("syslog-ident", _TEXT, IMMUTABLE),
    _row(
        "syslog-facility",
        Choice(("user", "local0", "local1", "local2", "local3", "local4", "local5", "local6", "local7")),
        IMMUTABLE,
    ),
    _row("crash-log-enabled", _SWITCH),
    _row("crash-memcheck-enabled", _SWITCH, NONE, REMEMBERED),
    _row("use-exit-on-panic", _SWITCH, HIDDEN),
    _row("databases", _POSITIVE, IMMUTABLE),
    _row("locale-collate", Text(check=checks.locale_name), known=IN_NEWER),
    _row("hash-seed", _OPTIONAL_TEXT, IMMUTABLE, REMEMBERED, known=IN_VALKEY),
    _row("always-show-logo", _SWITCH, IMMUTABLE),
    _row("set-proc-title", _SWITCH, IMMUTABLE),
    _row("proc-title-template", Text(check=checks.title_template)),
    _row("disable-thp", _SWITCH, IMMUTABLE),
    _row("ignore-warnings", _TEXT, NONE, REMEMBERED),
    _row("enable-protected-configs", _PERMISSION, IMMUTABLE),
    _row("enable-debug-command", _PERMISSION, IMMUTABLE),
    _row("enable-debug-assert", _SWITCH, IMMUTABLE | HIDDEN, REMEMBERED, known=IN_VALKEY),
    _row("enable-module-command", _PERMISSION, IMMUTABLE),
    _row("shutdown-timeout", _COUNT),
    _row("shutdown-on-sigint", _SHUTDOWN),
    _row("shutdown-on-sigterm", _SHUTDOWN),
    # Snapshots
    _row("save", SavePoints()),
    _row("stop-writes-on-bgsave-error", _SWITCH),
    _row("rdbcompression", _SWITCH),
    _row("rdbchecksum", _SWITCH, IMMUTABLE),
    _row("rdb-version-check", Choice(("strict", "relaxed")), NONE, REMEMBERED, known=IN_VALKEY),
    _row("sanitize-dump-payload", Choice(("no", "yes", "clients")), known=IN_REDIS),
    _row("dbfilename", checks.bare_name("dbfilename", "filename", reserved=(".", "..")), PROTECTED),
    _row("rdb-del-sync-files", _SWITCH),
    _row("rdb-save-incremental-fsync", _SWITCH),
    _row("rdb-key-save-delay", _ANY_INT, HIDDEN),
    _row("dir", Directory(), PROTECTED | DENY_LOADING),
    # Replication
    _row("replicaof", Master(), IMMUTABLE, alias="slaveof"),
    _row("masterauth", _SECRET, SENSITIVE),
    _row("masteruser", _OPTIONAL_TEXT, SENSITIVE),
    _row("replica-serve-stale-data", _SWITCH, alias="slave-serve-stale-data"),
    _row("replica-read-only", _SWITCH, alias="slave-read-only"),
    _row("replica-ignore-disk-write-errors", _SWITCH),
    _row("repl-diskless-sync", _SWITCH),
    _row("repl-diskless-sync-delay", _COUNT),
    _row("repl-diskless-sync-max-replicas", _COUNT),
    _row("repl-diskless-load", _DISKLESS_LOAD, DENY_LOADING),
    _row("repl-ping-replica-period", _POSITIVE, alias="repl-ping-slave-period"),
    _row("repl-timeout", _POSITIVE),
    _row("repl-mptcp", _SWITCH, IMMUTABLE, REMEMBERED, known=IN_VALKEY),
    _row("repl-rdb-channel", _SWITCH, HIDDEN, REMEMBERED, known=IN_REDIS_8),
    _row("dual-channel-replication-enabled", _SWITCH, NONE, REMEMBERED, known=IN_VALKEY),
    _row("replica-full-sync-buffer-limit", Number(0, LONG_MAX, Notation.MEMORY), NONE, REMEMBERED, known=IN_REDIS_8),
    _row("repl-disable-tcp-nodelay", _SWITCH),
    # Redis applies the minimum of 16 kB in CONFIG SET only. With less in a file, its backlog can hold nothing.
    _row("repl-backlog-size", Number(1, LONG_MAX, Notation.MEMORY, clamp=(16 << 10, LONG_MAX))),
    _row("repl-backlog-ttl", _LONG),
    _row("save-lost-writes", _SWITCH, HIDDEN | Flag.OWN),
    _row("replica-types", _TEXT, HIDDEN | Flag.OWN),
    _row("replica-priority", _COUNT, alias="slave-priority"),
    _row("replica-announced", _SWITCH),
    _row("replica-announce-ip", Text(unset_when_empty=True, check=checks.replica_address), alias="slave-announce-ip"),
    _row("replica-announce-port", _PORT, alias="slave-announce-port"),
    _row("replica-lazy-flush", _SWITCH, NONE, REMEMBERED, alias="slave-lazy-flush"),
    _row("min-replicas-to-write", _COUNT, alias="min-slaves-to-write"),
    _row("min-replicas-max-lag", _COUNT, alias="min-slaves-max-lag"),
    _row("propagation-error-behavior", Choice(("ignore", "panic", "panic-on-replicas"))),
    _row("key-load-delay", _ANY_INT, HIDDEN),
    _row("loading-process-events-interval-bytes", Number(1024, INT_MAX), HIDDEN),
    # Security
    _row("requirepass", _SECRET, SENSITIVE),
    _row("aclfile", _TEXT, IMMUTABLE),
    _row("acllog-max-len", _LONG),
    _row("acl-pubsub-default", Choice(("allchannels", "resetchannels"))),
    _row("tracking-table-max-keys", _SIZE),
    # Memory
    _row("maxmemory", _UNLIMITED_BYTES),
    _row(
        "maxmemory-policy",
        Choice(
            (
                "volatile-lru",
                "volatile-lfu",
                "volatile-random",
                "volatile-ttl",
                "allkeys-lru",
                "allkeys-lfu",
                "allkeys-random",
                "noeviction",
            )
        ),
    ),
    _row("maxmemory-samples", PerCompatMode(_POSITIVE, IN_NEWER, Number(1, 64))),
    _row("maxmemory-eviction-tenacity", Number(0, 100)),
    _row("maxmemory-clients", Number(-100, LONG_MAX, Notation.MEMORY_OR_PERCENT)),
    _row("replica-ignore-maxmemory", _SWITCH, alias="slave-ignore-maxmemory"),
    _row("import-mode", _SWITCH, known=IN_VALKEY),
    _row("active-expire-effort", Number(1, 10)),
    _row("lfu-log-factor", _COUNT),
    _row("lfu-decay-time", _COUNT),
    _row("lazyfree-lazy-eviction", _SWITCH),
    _row("lazyfree-lazy-expire", _SWITCH),
    _row("lazyfree-lazy-server-del", _SWITCH),
    _row("lazyfree-lazy-user-del", _SWITCH),
    _row("lazyfree-lazy-user-flush", _SWITCH),
    _row("oom-score-adj", Choice(("no", "yes", "relative", "absolute"), {"relative": "yes"})),
    _row("oom-score-adj-values", OomScores()),
    _row("activedefrag", _SWITCH, NONE, REMEMBERED),
    _row("active-defrag-ignore-bytes", Number(1, LONG_MAX, Notation.MEMORY, unsigned=True), NONE, REMEMBERED),
    _row("active-defrag-threshold-lower", _PERCENTAGE, NONE, REMEMBERED),
    _row("active-defrag-threshold-upper", _PERCENTAGE, NONE, REMEMBERED),
    _row("active-defrag-cycle-min", _CPU_SHARE, NONE, REMEMBERED),
    _row("active-defrag-cycle-max", _CPU_SHARE, NONE, REMEMBERED),
    _row("active-defrag-cycle-us", Number(0, 100_000), NONE, REMEMBERED, known=IN_VALKEY),
    _row("active-defrag-max-scan-fields", Number(1, LONG_MAX), NONE, REMEMBERED),
    _row("jemalloc-bg-thread", _SWITCH, NONE, REMEMBERED),
    # Append-only file
    _row("appendonly", _SWITCH, DENY_LOADING),
    _row("appendfilename", checks.bare_name("appendfilename", "filename"), IMMUTABLE),
    _row("appenddirname", checks.bare_name("appenddirname", "dirname"), IMMUTABLE),
    _row("appendfsync", Choice(("everysec", "always", "no"))),
    _row("no-appendfsync-on-rewrite", _SWITCH),
    _row("auto-aof-rewrite-percentage", _COUNT),
    _row("auto-aof-rewrite-min-size", Number(0, LONG_MAX, Notation.MEMORY)),
    _row("aof-load-truncated", _SWITCH),
    _row("aof-use-rdb-preamble", _SWITCH),
    _row("aof-timestamp-enabled", _SWITCH),
    _row("aof-rewrite-incremental-fsync", _SWITCH),
    _row("aof-disable-auto-gc", _SWITCH),
    # Cluster
    _row("cluster-enabled", _SWITCH, IMMUTABLE),
    _row("cluster-config-file", Text(check=checks.cluster_file_name), IMMUTABLE),
    _row("cluster-port", _PORT, IMMUTABLE),
    _row("cluster-token", Tokens(), SENSITIVE | HIDDEN | Flag.OWN),
    _row("cluster-token-file", TokenPath(), HIDDEN | Flag.OWN),
    _row("cluster-bus-port-protected-mode", _SWITCH, HIDDEN | Flag.OWN),
    _row("cluster-bus-open", _SWITCH, HIDDEN | Flag.OWN),
    _row("cluster-members", Members(), HIDDEN | Flag.OWN),
    _row("cluster-replicas", Number(0, MEMBERS_MAX - 1), HIDDEN | Flag.OWN),
    _row("cluster-even-zones", _SWITCH, HIDDEN | Flag.OWN),
    _row("cluster-stop-wait", Number(-1, INT_MAX), HIDDEN | Flag.OWN),
    _row("metrics-port", _PORT, IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-share-users", Choice(("auto", "yes", "no")), IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-share-functions", Choice(("auto", "yes", "no")), IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-plain-port", _PORT, IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-plain-name", Text(check=checks.plain_name), IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-plain-open-sentinel", _SWITCH, HIDDEN | Flag.OWN),
    _row("cluster-plain-replica-role", Choice(("master", "replica")), HIDDEN | Flag.OWN),
    _row("cluster-announce-plain-port", _PORT, IMMUTABLE | HIDDEN | Flag.OWN),
    _row("cluster-node-timeout", _LONG),
    _row("cluster-crash-timeout", Number(-1, INT_MAX), HIDDEN | Flag.OWN),
    _row("cluster-silence-timeout", Number(-1, INT_MAX), HIDDEN | Flag.OWN),
    _row("durable-writes", Choice(("no", "on-request", "yes")), HIDDEN | Flag.OWN),
    _row("cluster-replica-validity-factor", _COUNT, alias="cluster-slave-validity-factor"),
    _row("cluster-migration-barrier", _COUNT),
    _row("cluster-allow-replica-migration", _SWITCH),
    _row("cluster-require-full-coverage", _SWITCH),
    _row("cluster-replica-no-failover", _SWITCH, alias="cluster-slave-no-failover"),
    _row("cluster-replica-priority", _COUNT, HIDDEN | Flag.OWN),
    _row("cluster-allow-reads-when-down", _SWITCH),
    _row("cluster-allow-pubsubshard-when-down", _SWITCH),
    _row("cluster-link-sendbuf-limit", _UNLIMITED_BYTES),
    _row("cluster-announce-ip", Text(unset_when_empty=True, check=checks.cluster_address)),
    _row("cluster-announce-hostname", Text(unset_when_empty=True, check=checks.hostname)),
    _row("cluster-announce-port", _PORT),
    _row("cluster-announce-tls-port", _PORT),
    _row("cluster-announce-bus-port", _PORT),
    _row("cluster-preferred-endpoint-type", Choice(("ip", "hostname", "unknown-endpoint"))),
    _row("cluster-announce-human-nodename", Text(unset_when_empty=True, check=checks.nodename), known=IN_NEWER),
    _row("cluster-announce-client-ipv4", checks.ip_address(socket.AF_INET, "IPv4"), known=IN_VALKEY),
    _row("cluster-announce-client-ipv6", checks.ip_address(socket.AF_INET6, "IPv6"), known=IN_VALKEY),
    _row("cluster-announce-client-port", _PORT, known=IN_VALKEY),
    _row("cluster-announce-client-tls-port", _PORT, known=IN_VALKEY),
    _row("availability-zone", _TEXT, Flag.ASKED_BY_TOOLS | Flag.SET_FOR_TOOLS, known=IN_VALKEY),
    _row("cluster-databases", _POSITIVE, IMMUTABLE | Flag.ASKED_BY_TOOLS, known=IN_VALKEY),
    _row("cluster-slot-stats-enabled", _SWITCH, Flag.ASKED_BY_TOOLS | Flag.SET_FOR_TOOLS, known=IN_VALKEY),
    _row("cluster-ping-interval", _LONG, HIDDEN, known=IN_NEWER),
    _row("cluster-blacklist-ttl", _LONG, known=IN_VALKEY),
    _row("cluster-manual-failover-timeout", Number(1, INT_MAX), known=IN_VALKEY),
    _row("cluster-config-save-behavior", Choice(("sync", "best-effort")), NONE, REMEMBERED, known=IN_VALKEY),
    _row("cluster-slot-migration-log-max-len", _LONG, known=IN_VALKEY),
    _row("slot-migration-max-failover-repl-bytes", Number(-1, LONG_MAX), known=IN_VALKEY),
    _row("cluster-compatibility-sample-ratio", Number(0, 100), NONE, REMEMBERED, known=IN_REDIS_8),
    # Clients and protocol
    _row("client-output-buffer-limit", OutputBufferLimits()),
    _row("client-query-buffer-limit", Number(_MIB, LONG_MAX, Notation.MEMORY, unsigned=True)),
    _row("proto-max-bulk-len", Number(_MIB, LONG_MAX, Notation.MEMORY)),
    _row("busy-reply-threshold", _LONG, alias="lua-time-limit"),
    _row("notify-keyspace-events", EventClasses()),
    # Observability
    _row("slowlog-log-slower-than", Number(-1, LONG_MAX)),
    _row("slowlog-max-len", _LONG),
    _row("commandlog-request-larger-than", Number(-1, LONG_MAX), known=IN_VALKEY),
    _row("commandlog-reply-larger-than", Number(-1, LONG_MAX), known=IN_VALKEY),
    _row("commandlog-large-request-max-len", _LONG, known=IN_VALKEY),
    _row("commandlog-large-reply-max-len", _LONG, known=IN_VALKEY),
    _row("latency-monitor-threshold", _LONG),
    _row("latency-tracking", _SWITCH),
    _row("latency-tracking-info-percentiles", Percentiles()),
    _row("watchdog-period", _COUNT, HIDDEN),
    # Encodings
    _row("hash-max-listpack-entries", _SIZE, alias="hash-max-ziplist-entries"),
    _row("hash-max-listpack-value", _SIZE_BYTES, alias="hash-max-ziplist-value"),
    _row("list-max-listpack-size", _ANY_INT, alias="list-max-ziplist-size"),
    _row("list-compress-depth", _COUNT, NONE, REMEMBERED),
    _row("set-max-intset-entries", _SIZE),
    _row("set-max-listpack-entries", _SIZE, known=IN_NEWER),
    _row("set-max-listpack-value", _SIZE, known=IN_NEWER),
    _row("zset-max-listpack-entries", _SIZE, alias="zset-max-ziplist-entries"),
    _row("zset-max-listpack-value", _SIZE_BYTES, alias="zset-max-ziplist-value"),
    _row("hll-sparse-max-bytes", _SIZE_BYTES),
    _row("stream-node-max-bytes", _SIZE_BYTES),
    _row("stream-node-max-entries", _LONG),
    _row("stream-idmp-duration", Number(1, 86_400), HIDDEN | Flag.OWN),
    _row("stream-idmp-maxsize", Number(1, 10_000), HIDDEN | Flag.OWN),
    # Search
    _row("search-default-dialect", Number(1, 4), HIDDEN | Flag.OWN),
    _row("search-default-scorer", _SCORER, HIDDEN | Flag.OWN),
    _row("search-timeout", _LONG, HIDDEN | Flag.OWN, REMEMBERED),
    _row("search-on-timeout", Choice(("return", "fail")), HIDDEN | Flag.OWN, REMEMBERED),
    # Scheduling
    _row("hz", Number(0, INT_MAX, clamp=(1, 500))),
    _row("dynamic-hz", _SWITCH, NONE, REMEMBERED, known=IN_REDIS),
    _row("activerehashing", _SWITCH, NONE, REMEMBERED),
    _row("io-threads", PerCompatMode(Number(1, 128), IN_VALKEY, Number(1, 256)), IMMUTABLE, REMEMBERED),
    _row("io-threads-do-reads", _SWITCH, IMMUTABLE, REMEMBERED, known=IN_REDIS_7),
    _row("prefetch-batch-max-size", Number(0, 128), NONE, REMEMBERED, known=IN_VALKEY),
    _row("server_cpulist", _OPTIONAL_TEXT, IMMUTABLE),
    _row("bio_cpulist", _OPTIONAL_TEXT, IMMUTABLE),
    _row("aof_rewrite_cpulist", _OPTIONAL_TEXT, IMMUTABLE),
    _row("bgsave_cpulist", _OPTIONAL_TEXT, IMMUTABLE),
)

BY_NAME: Final[dict[bytes, Directive]] = {row.name.encode(): row for row in TABLE} | {
    row.alias.encode(): row for row in TABLE if row.alias
}
"""The row of each name, old or new, in lower case."""

LATER_NAMES: Final[dict[bytes, tuple[bytes, CompatModes]]] = {
    b"primaryauth": (b"masterauth", IN_VALKEY),
    b"primaryuser": (b"masteruser", IN_VALKEY),
    b"commandlog-execution-slower-than": (b"slowlog-log-slower-than", IN_VALKEY),
    b"commandlog-slow-execution-max-len": (b"slowlog-max-len", IN_VALKEY),
    b"server-cpulist": (b"server_cpulist", IN_NEWER),
    b"bio-cpulist": (b"bio_cpulist", IN_NEWER),
    b"aof-rewrite-cpulist": (b"aof_rewrite_cpulist", IN_NEWER),
    b"bgsave-cpulist": (b"bgsave_cpulist", IN_NEWER),
}
"""Further names of directives, and the compatibility modes that have them."""
BY_NAME.update({later: BY_NAME[name] for later, (name, _known) in LATER_NAMES.items()})

VALKEY_DEFAULTS: Final[dict[str, object]] = {
    **dict.fromkeys(("lazyfree_lazy_eviction", "lazyfree_lazy_expire", "lazyfree_lazy_server_del"), True),
    **dict.fromkeys(("lazyfree_lazy_user_del", "lazyfree_lazy_user_flush", "replica_lazy_flush"), True),
    "hide_user_data_from_log": True,
    "repl_backlog_size": 10 * _MIB,
    "syslog_ident": "valkey",
}
DURABLE_SETTINGS: Final = {"appendonly": True, "appendfsync": "always", "no-appendfsync-on-rewrite": False}
"""The values that these directives have while a node is in a durable shard."""
REDIS_FAILOVER_DEFAULTS: Final[dict[str, object]] = {"cluster_crash_timeout": 0}
"""The defaults under ``failover-behavior redis``. Failovers without a directive read Settings.fails_over_like_redis."""
REDIS_IMAGE_DEFAULTS: Final[dict[str, object]] = {
    "shutdown_timeout": 5,  # The final save must begin before Docker sends SIGKILL, after 10 seconds.
    "protected_mode": None,  # Clients are in other containers, so private addresses are accepted.
}
"""The defaults of ``redis-server`` and ``redis-sentinel`` in the image ``hashslot-redis``."""

RETIRED: Final = frozenset((b"list-max-ziplist-entries", b"list-max-ziplist-value", b"lua-replicate-commands"))
"""Directives of old versions. A file may contain them, with one argument, but they have no effect."""
