"""A client as command handlers use it.

A handler gets the :class:`Session` as its first argument. It reaches everything else through ``client.db`` and through
the parts of ``client.server`` (cluster.node.server). The subclass in cluster/node adds the socket.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final, Protocol

from cluster.base.resp.encode import Encoder, encoders_of
from cluster.gossip.extensions.causes import Cause, Trigger
from cluster.store.keyspace.database import Database

if TYPE_CHECKING:
    from cluster.commands.large_values import PartialValue
    from cluster.node.server import Server
    from cluster.node.timers import Timer
    from cluster.store.acl.users import User
    from cluster.store.replication.replica import Replica
    from cluster.store.sessions.channels import Subscriptions
    from cluster.store.sessions.registry import Command
    from cluster.store.sessions.tracking import Tracking

REPLY_BUFFER_KEPT_MS: Final = 5000  # REPLY_BUFFER_DEFAULT_PEAK_RESET_TIME
"""Time without a request after which Redis shrinks a client's reply buffer."""


class DebugSettings:
    """The switches of DEBUG."""

    def __init__(self) -> None:
        self.active_expire = True
        """Set by DEBUG SET-ACTIVE-EXPIRE."""
        self.skip_checksum_validation = False
        """Set by DEBUG SET-SKIP-CHECKSUM-VALIDATION."""
        self.reply_buffer_kept_ms: int | None = REPLY_BUFFER_KEPT_MS
        """Time without a request after which a reply buffer counts as shrunk, as in Redis; None: never."""


_POINTER_BYTES: Final = 8


class ReplyMode:
    """The states of CLIENT REPLY."""

    ON: Final = 0
    OFF: Final = 1
    SKIP: Final = 2
    """The reply of the next command is dropped."""
    SKIPPING: Final = 3
    """That next command is running."""


class Transaction:
    """The commands queued since MULTI."""

    __slots__ = ("_counted", "_counted_bytes", "broken", "failures", "queue")

    def __init__(self) -> None:
        self.queue: list[tuple[Command, list[bytes]]] = []
        self.broken = False
        """True after a command was refused while queueing: EXEC replies EXECABORT (CLIENT_DIRTY_EXEC)."""
        self.failures: list[tuple[list[bytes], bytes]] = []
        """In a master's transaction: the commands that have failed in EXEC, with their errors."""
        self._counted = 0
        self._counted_bytes = 0

    def queued_bytes(self) -> int:
        """Return the memory of the queued commands. With ``maxmemory-clients``, the node asks after each command."""
        for index in range(self._counted, len(self.queue)):
            for word in self.queue[index][1]:
                self._counted_bytes += len(word) + _POINTER_BYTES
        self._counted = len(self.queue)
        return self._counted_bytes


class Watch:
    """A key that a client watches."""

    __slots__ = ("client", "database", "key", "was_expired")

    def __init__(self, client: Session, database: Database, key: bytes) -> None:
        self.client = client
        self.database = database
        self.key = key
        self.was_expired = database.is_expired(key)
        """True while the key is stored, but had expired before WATCH."""


CLIENT_UNBLOCK_KINDS: Final = frozenset({"wait", "list", "zset", "stream"})
"""The kinds of :class:`BlockedState` that CLIENT UNBLOCK may end, because their commands have a timeout reply."""


def _do_nothing() -> None:
    pass


class BlockedState:
    """The reason why a client is blocked, and the ways to unblock it.

    ``on_timeout`` returns the encoded reply when ``deadline_ms`` (monotonic, None: never) passes. ``on_cancel`` is
    called when the client is unblocked for another reason: it disconnected, CLIENT UNBLOCK or a failover. It must
    remove the client from all queues.
    """

    def __init__(
        self,
        kind: str,
        deadline_ms: int | None,
        on_timeout: Callable[[], bytes | None],
        on_cancel: Callable[[], None] = _do_nothing,
        keys: tuple[bytes, ...] = (),
    ) -> None:
        self.kind = kind
        """The reason for the wait, one of these.

        ``wait``, ``list``, ``zset``, ``stream`` (CLIENT_UNBLOCK_KINDS); ``shutdown``; ``migrate`` (until the target has
        loaded large values); ``postponed`` (until CLIENT PAUSE or a MIGRATE ends); ``resuming`` (unblocked or deferred:
        its queued requests run before the loop sleeps); ``late reply`` (DEBUG FAULT); ``import`` (the connection is the
        link of an atomic slot migration); ``backup`` (until a child has written more of its snapshot); ``sharing``
        (until other nodes have a change of users, functions or indexes); ``shards`` (until the other masters have
        answered a query); ``query``, ``cursor`` (until the last time slice of a long query or cursor read).
        """
        self.deadline_ms = deadline_ms
        self.on_timeout = on_timeout
        self.on_cancel = on_cancel
        self.keys = keys
        self.timer: Timer | None = None
        """The timer for ``deadline_ms``; set by ``Sessions.block``."""
        self.uncounted: tuple[Command, int] | None = None
        """The command and its nanoseconds, in the compatibility modes whose statistics count a call when its wait
        ends.
        """
        self.on_reply: Callable[[bytes | None], None] | None = None
        """The function that counts such a call and its reply for CLUSTER SLOT-STATS."""

    def cancel(self) -> None:
        """End the wait for a reason other than its timeout."""
        if self.timer is not None:
            self.timer.cancel()
        self.on_cancel()


class Session:
    """A client as command handlers use it. The connection itself is cluster.node.clients.connection.Client."""

    __slots__ = (
        "address",
        "aof_position",
        "asking",
        "authenticated",
        "blocked",
        "certificate_names",
        "close_after_reply",
        "commands_run",
        "created_ms",
        "db",
        "deferred_messages",
        "defers_messages",
        "encoder",
        "executing",
        "follows_redirects",
        "has_asked_sentinel",
        "has_failed",
        "id",
        "imported_slots",
        "in_exec",
        "is_durable",
        "is_durable_once",
        "is_import_source",
        "is_master_link",
        "is_monitor",
        "is_plain",
        "is_script",
        "last_active_ms",
        "last_command",
        "lib_name",
        "lib_version",
        "listed_database",
        "local_address",
        "must_queue_output",
        "name",
        "no_evict",
        "no_touch",
        "out",
        "partial_value",
        "password_hash",
        "prevent_propagation",
        "propagated_commands",
        "queued",
        "readonly",
        "redacted",
        "replica",
        "reply_mode",
        "request",
        "seen_offset",
        "server",
        "shows_data",
        "subscriptions",
        "suits_sentinel",
        "tracking",
        "transaction",
        "user",
        "uses_tls",
        "watch_broken",
        "watched_bytes",
        "watching",
        "write_offset",
    )

    def __init__(self, server: Server, session_id: int) -> None:
        self.server = server
        self.id = session_id
        self.db: Database = server.keyspace.databases[0]
        self.encoder: Encoder = encoders_of(server.settings.compat_mode)[2]
        self.out: list[bytes] = []
        """Encoded replies since the last write; the reactor sends them together."""
        self.defers_messages = False
        """True while the client's own command runs, in the compatibility modes that send its reply before any
        message.
        """
        self.deferred_messages: list[bytes] | None = None
        self.uses_tls = False
        self.must_queue_output = False
        """True if replies cannot leave in one ordinary write.

        ``out`` holds large values of the keyspace, which are sent without a copy, or the client uses TLS.
        """
        self.name = b""
        self.lib_name = b""
        self.lib_version = b""
        self.user: User = server.acl.default
        self.authenticated = False
        self.password_hash = b""
        """The hash of the password of its login, if users are shared."""
        self.certificate_names: tuple[bytes, ...] = ()
        """The user names in the client's certificate, until AUTH or RESET overrides them."""
        self.asking = False
        self.readonly = False
        self.in_exec = False
        self.transaction: Transaction | None = None
        self.executing: Transaction | None = None
        """The transaction that EXEC is running. CLIENT LIST and ACL LOG show it as still open."""
        self.watching: list[Watch] = []
        self.watched_bytes = 0
        """The length of all watched keys together."""
        self.watch_broken = False
        """True after a watched key changed: EXEC replies null (CLIENT_DIRTY_CAS)."""
        self.propagated_commands: list[list[bytes]] | None = None
        """Commands to replicate instead of the request. None: the request itself; []: nothing. Reset per command."""
        self.prevent_propagation = False
        self.partial_value: PartialValue | None = None
        """The large value that a MIGRATE of another node is sending on this connection."""
        self.imported_slots: bytes | None = None
        """On the link of an atomic slot migration: a byte for each slot, which is 1 if the link carries it."""
        self.has_failed = False
        """True if the handler of the last command refused it or raised an unexpected exception."""
        self.request: list[bytes] | None = None
        """The request that runs or is blocked. None between requests."""
        self.redacted: list[bytes] | None = None
        """The running command for MONITOR and SLOWLOG if it contains a secret, with the secret replaced."""
        self.reply_mode: int = ReplyMode.ON
        self.replica: Replica | None = None
        """The replica's record after PSYNC or SYNC; None for ordinary clients."""
        self.is_master_link = False
        self.is_monitor = False
        self.is_plain = False
        """True for a client of the plain port, which sees a server without cluster mode. RESET keeps it."""
        self.suits_sentinel = False
        """True for a client of the plain port that has sent only requests which a Sentinel answers too."""
        self.has_asked_sentinel = False
        self.is_script = False
        """True for the session that runs the commands of scripts."""
        self.subscriptions: Subscriptions | None = None
        """Channels and patterns that the client is subscribed to; None without subscriptions."""
        self.tracking: Tracking | None = None
        """The options of CLIENT TRACKING; None while it is off."""
        self.no_evict = False
        self.no_touch = False
        self.follows_redirects = False
        """True after CLIENT CAPA redirect: a replica outside of a cluster sends this client to its master."""
        self.is_import_source = False
        """True after CLIENT IMPORT-SOURCE ON: in import-mode, this client sees expired keys."""
        self.commands_run = 0
        self.is_durable = False
        """True after CLIENT DURABLE ON."""
        self.listed_database: int | None = 0
        """The database whose keys CLUSTER GETKEYSINSLOT has listed, and from which MIGRATE therefore moves them.

        None after SELECT or CONFIG GET cluster-databases, which a tool sends if it migrates each database itself.
        """
        self.is_durable_once = False
        """True if the replies of this event-loop iteration are treated like those of a durable client."""
        self.shows_data = False
        """True if a reply in ``out``, or that of the running command, depends on the data set."""
        self.blocked: BlockedState | None = None
        self.queued: deque[list[bytes]] = deque()
        """Requests that were read while the client is blocked. They run after it is unblocked."""
        self.close_after_reply = False
        self.write_offset = 0
        """Replication offset after this client's last write. WAIT waits until replicas have reached it."""
        self.seen_offset = 0
        """Replication offset at the end of this client's last request. Redis 7.0's WAIT waits for that too."""
        self.aof_position = 0
        """The position of the append-only file after this client's last write, for WAITAOF."""
        self.last_command = b"NULL"
        self.created_ms = 0
        self.last_active_ms = 0
        self.address = ""
        self.local_address = ""

    def write(self, data: bytes) -> None:
        """Add encoded bytes to the output, unless CLIENT REPLY turned replies off."""
        if self.reply_mode == ReplyMode.ON:
            self.out.append(data)
            self.server.reactor.output.schedule_write(self)  # type: ignore[arg-type]

    def push(self, data: bytes) -> None:
        """Add an out-of-band message to the output, even if CLIENT REPLY turned replies off."""
        if not self.defers_messages:
            self.out.append(data)
            self.server.reactor.output.schedule_write(self)  # type: ignore[arg-type]
        elif self.deferred_messages is None:
            self.deferred_messages = [data]
        else:
            self.deferred_messages.append(data)

    def push_deferred(self) -> None:
        """Add the messages that the client's command caused for the client itself. Call it after the reply."""
        self.defers_messages = False
        messages = self.deferred_messages
        if messages is not None:
            self.deferred_messages = None
            self.push(b"".join(messages))

    def begin_command(self) -> None:
        """Reset the replication fields that the previous command set, and what it has counted as used."""
        keyspace = self.db.keyspace
        if keyspace.counts_uses:
            keyspace.clock.begin_command()
        keyspace.has_begun_write = False
        self.propagated_commands = None
        self.prevent_propagation = False

    def redact(self, argv: list[bytes], *positions: int) -> None:
        """Replace the arguments at ``positions`` of the running command for MONITOR and SLOWLOG."""
        if self.redacted is None:
            self.redacted = list(argv)
        for position in positions:
            self.redacted[position] = b"(redacted)"

    def redact_after(self, argv: list[bytes], *names: bytes) -> None:
        """Redact all arguments after the first of these names, which are in lower case, behind the command's own.

        A refused command may hold a password that its handler did not reach.
        """
        for position, word in enumerate(argv):
            if position and word.lower() in names:
                self.redact(argv, *range(position + 1, len(argv)))
                break

    def trigger(self, cause: Cause, command: str) -> Trigger:
        """Return this client's command as the reason for an event."""
        return Trigger(cause, command, self.user.name.decode("utf-8", "surrogateescape"), self.address)

    def set_durable(self, is_durable: bool) -> None:
        """Apply CLIENT DURABLE. Replies to earlier requests keep their durability guarantee."""
        self.is_durable_once = self.is_durable_once or self.is_durable
        self.is_durable = is_durable

    def is_blocked(self) -> bool:
        """Return whether a command of this client is blocked."""
        return self.blocked is not None and self.blocked.kind != "resuming"

    def is_subscriber(self) -> bool:
        """Return whether this is a RESP2 client with subscriptions.

        Such a client may use the Pub/Sub commands only, and PING replies differently.
        """
        return self.subscriptions is not None and self.encoder.version == 2

    def is_local(self) -> bool:
        """Return whether the client is on this machine, as ``local`` in enable-debug-command means it."""
        return False

    def is_shown_replica(self) -> bool:
        """Return whether a replica proxies this client, and cluster-plain-replica-role lets the client know that."""
        return False

    def is_sentinel_client(self) -> bool:
        """Return whether the client uses the plain port only as a Sentinel (node/plain/sentinel_clients.py)."""
        return self.suits_sentinel and self.has_asked_sentinel

    def sees_cluster(self) -> bool:
        """Return whether the node is in cluster mode, and this client did not connect to the plain port."""
        return self.server.cluster is not None and not self.is_plain

    def uses_second_port(self) -> bool:
        """Return whether other nodes must be named by their second ports: client and bus differ in their use of TLS."""
        return self.server.settings.tls_cluster != self.uses_tls

    def may_use_redis_8_8(self) -> bool:
        """Return whether this client has the options of Redis 8.8. A master and an AOF always have them."""
        settings = self.server.settings
        return self.is_master_link or (
            settings.compat_mode.borrows_from_redis_8_8 and not settings.strict_compatibility
        )

    def is_already_expired(self, at_ms: int) -> bool:
        """Return whether a key that gets this expiry time is deleted at once (checkAlreadyExpired in expire.c)."""
        server = self.server
        return (
            at_ms <= server.keyspace.now_ms
            and not self.is_master_link
            and not server.loader.is_loading
            and not server.replication.state.is_replica
            and not server.settings.import_mode
        )

    def client_type(self) -> str:
        """Return normal, pubsub, replica or master.

        These are the classes of CLIENT LIST TYPE, CLIENT KILL TYPE and client-output-buffer-limit.
        """
        if self.is_master_link:
            return "master"
        if self.replica is not None:
            return "replica"
        return "normal" if self.subscriptions is None else "pubsub"

    def takes_reply_in_pieces(self) -> bool:
        """Return whether a handler may add its reply to ``out`` itself: no other code needs the reply."""
        return (
            not self.in_exec
            and self.reply_mode == ReplyMode.ON
            and self.replica is None
            and not self.is_master_link
            and self.server.conditions.is_ordinary
        )


class ExchangeListener(Protocol):
    """The receiver of the answers in an exchange with the target of MIGRATE."""

    def connected(self, selected_database: int | None) -> None:
        """Begin to send. Called a second time if the target had closed the first connection before."""

    def answered(self, lines: list[bytes]) -> None:
        """Take the next answers."""

    def failed(self, failure: bytes) -> None:
        """Handle an exchange that has ended early. ``failure`` is the error for the client."""
