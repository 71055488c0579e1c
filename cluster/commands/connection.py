"""Commands for the connection itself: HELLO, AUTH, SELECT, ASKING, RESET, CLIENT … (networking.c, acl.c, db.c).

CLIENT SETINFO and CLIENT NO-TOUCH come from Redis 7.2. Current client libraries send CLIENT SETINFO on every
connection.
"""

from __future__ import annotations

from typing import Final

from cluster.base import clock, errors
from cluster.base.compat.wording import name_and_version
from cluster.base.errors import CommandError
from cluster.base.resp.encode import EMPTY_ARRAY, OK, ONE, ZERO, bulk, encoders_of, error, integer, simple
from cluster.base.settings import encode_text
from cluster.commands.management.cluster_shared import check_plain_database, forbids_other_databases
from cluster.store.acl.access import DEFAULT_NAME
from cluster.store.acl.checks import Reason
from cluster.store.acl.passwords import hash_password
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_int32, parse_integer
from cluster.store.sessions.blocking import parse_timeout_ms
from cluster.store.sessions.metadata import Metadata
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import CLIENT_UNBLOCK_KINDS, ReplyMode, Session
from cluster.store.sessions.transactions import unwatch_all

_UNBLOCKED = b"UNBLOCKED client unblocked via CLIENT UNBLOCK"
_HINT_FOR_SENTINEL_CLIENTS: Final = b". Sentinel clients need the password too, or cluster-plain-open-sentinel yes"


@command("asking")
def asking(client: Session, argv: list[bytes]) -> bytes:
    """Allow the next command to use a slot that is being imported."""
    if not client.sees_cluster():
        raise CommandError(errors.CLUSTER_DISABLED)
    client.asking = True
    return OK


@command("select")
def select(client: Session, argv: list[bytes]) -> bytes:
    index = parse_int32(argv[1])
    if index != 0 and forbids_other_databases(client):
        raise CommandError(b"ERR SELECT is not allowed in cluster mode")
    databases = client.db.keyspace.databases
    if not 0 <= index < len(databases):
        raise CommandError(errors.DB_INDEX_OUT_OF_RANGE)
    check_plain_database(client, index)
    client.db, client.listed_database = databases[index], None
    return OK


@command("quit", Flag.ENDS_TRANSACTION, Flag.ALLOWED_WHEN_SUBSCRIBED)
def quit_(client: Session, argv: list[bytes]) -> bytes:
    """Close the connection after the reply.

    This also works after CLIENT REPLY OFF, where no reply is sent. Redis never closes such a connection, nor reads from
    it again.
    """
    client.server.sessions.close(client, after_reply=True)
    return OK


@command("reset", Flag.ENDS_TRANSACTION, Flag.ALLOWED_WHEN_SUBSCRIBED)
def reset(client: Session, argv: list[bytes]) -> bytes:
    """Reset the session to the state of a new connection, except for CLIENT SETINFO and CLIENT CAPA."""
    if client.client_type() in ("master", "replica"):
        raise CommandError(b"ERR can only reset normal client connections")
    server = client.server
    server.monitors.remove(client)
    server.tracking.disable(client)
    server.channels.remove_all(client)
    client.db = server.keyspace.databases[0]
    client.encoder = encoders_of(client.server.settings.compat_mode)[2]
    client.transaction = None
    unwatch_all(client)
    client.name = b""
    client.asking = client.readonly = client.no_touch = client.is_import_source = False
    client.no_evict = False
    client.set_durable(False)
    if client.reply_mode != ReplyMode.SKIPPING:
        client.reply_mode = ReplyMode.ON
    client.user = server.acl.default
    client.certificate_names = ()
    server.sessions.set_authenticated(client, authenticated=server.acl.default.needs_no_password)
    return simple(b"RESET")


# Authentication and names ---------------------------------------------------------------------------------------


def _authenticate(client: Session, argv: list[bytes], name: bytes, password: bytes) -> bool:
    """Authenticate the client. Return False if the error reply is deferred.

    In that case, and on CommandError, the session is unchanged.
    """
    server = client.server
    user = server.acl.authenticate(name, password)
    if user is None:
        server.acl_adapter.note_denial(client, Reason.AUTH, argv[0], user_name=name)
        if server.sharing is not None and server.sharing.refuses_later(client, name):
            return False
        raise CommandError(errors.WRONGPASS)
    client.user = user
    client.certificate_names = ()
    if server.acl_adapter.are_shared:
        client.password_hash = hash_password(password)
        if server.administrators is not None:
            server.administrators.note_password(user, client.password_hash)
    server.sessions.set_authenticated(client, authenticated=True)
    return True


@command("auth")
def auth(client: Session, argv: list[bytes]) -> bytes | None:
    client.redact(argv, *range(1, len(argv)))
    if len(argv) > 3:
        raise CommandError(errors.SYNTAX)
    if len(argv) == 3:
        sharing = client.server.sharing
        if sharing is not None and sharing.is_login_of_node(client, argv[1]):
            sharing.log_node_in(client, argv[2])
            return None
    elif client.server.acl.default.nopass:
        raise CommandError(
            b"ERR AUTH <password> called without any password configured for the default user. Are you sure your "
            b"configuration is correct?"
        )
    return OK if _authenticate(client, argv, argv[1] if len(argv) == 3 else DEFAULT_NAME, argv[-1]) else None


@command("hello")
def hello(client: Session, argv: list[bytes]) -> bytes | None:
    try:
        return _hello(client, argv)
    except CommandError:
        # The handler may not have reached AUTH, or that word may be mistyped. So only a final name stays visible.
        end = len(argv) - (len(argv) > 3 and argv[-2].lower() == b"setname" and argv[-3].lower() != b"auth")
        shown = (b"auth", b"setname")
        first = 2 if argv[1:2] in ([b"2"], [b"3"]) else 1
        client.redact(argv, *(at for at in range(first, end) if argv[at].lower() not in shown))
        raise


def _hello(client: Session, argv: list[bytes]) -> bytes | None:
    """Switch the protocol and apply AUTH and SETNAME. A request with an invalid option changes nothing."""
    proto = client.encoder
    if len(argv) > 1:
        version = parse_integer(argv[1], b"ERR Protocol version is not an integer or out of range")
        if version not in (2, 3):
            raise CommandError(b"NOPROTO unsupported protocol version")
        proto = encoders_of(client.server.settings.compat_mode)[version]
    login: list[bytes] = []
    new_name: bytes | None = None
    position = 2
    while position < len(argv):
        option, more = argv[position].upper(), len(argv) - position - 1
        if option == b"AUTH" and more >= 2:
            client.redact(argv, position + 1, position + 2)
            login = argv[position + 1 : position + 3]
            position += 3
        elif option == b"SETNAME" and more >= 1:
            new_name = _checked_name(argv[position + 1])
            position += 2
        else:
            raise CommandError(b"ERR Syntax error in HELLO option '%b'" % errors.quoted(argv[position]))
    if login and not _authenticate(client, argv, login[0], login[1]):
        return None
    if not client.authenticated and not (client.is_plain and client.server.settings.cluster_plain_open_sentinel):
        raise CommandError(
            b"NOAUTH HELLO must be called with the client already authenticated, otherwise the HELLO AUTH <user> "
            b"<pass> option can be used to authenticate the client and select the RESP protocol version at the same "
            b"time" + (_HINT_FOR_SENTINEL_CLIENTS if client.is_plain else b"")
        )
    if new_name is not None:
        client.name = new_name
    client.encoder = proto
    server = client.server
    name, server_version = name_and_version(server.settings)
    parts = [bulk(b"server"), bulk(name), bulk(b"version"), bulk(server_version)]
    parts += [bulk(b"proto"), integer(proto.version), bulk(b"id"), integer(client.id), bulk(b"mode")]
    if server.config.sentinel_mode:
        parts.append(bulk(b"sentinel"))
    else:
        parts.append(bulk(b"cluster" if client.sees_cluster() else b"standalone"))
        is_replica = server.replication.state.is_replica or client.is_shown_replica()
        parts += [bulk(b"role"), bulk(b"replica" if is_replica else b"master")]
    parts += [bulk(b"modules"), EMPTY_ARRAY]
    if server.settings.availability_zone and server.settings.compat_mode.shows_zone:
        parts += [bulk(b"availability_zone"), bulk(encode_text(server.settings.availability_zone))]
    return proto.map(parts)


def _is_attribute(value: bytes) -> bool:
    """Return whether a value may be shown in CLIENT LIST.

    Its fields are separated by spaces, so only printable ASCII is allowed.
    """
    return all(0x21 <= byte <= 0x7E for byte in value)


def _checked_name(name: bytes) -> bytes:
    if not _is_attribute(name):
        raise CommandError(b"ERR Client names cannot contain spaces, newlines or special characters.")
    return name


@command("client|id")
def client_id(client: Session, argv: list[bytes]) -> bytes:
    return integer(client.id)


@command("client|setname")
def client_setname(client: Session, argv: list[bytes]) -> bytes:
    client.name = _checked_name(argv[2])
    return OK


@command("client|getname")
def client_getname(client: Session, argv: list[bytes]) -> bytes:
    return client.encoder.bulk_or_null(client.name or None)


@command("client|setinfo")
def client_setinfo(client: Session, argv: list[bytes]) -> bytes:
    attribute, value = argv[2], argv[3]
    wanted = attribute.lower()
    if wanted not in (b"lib-name", b"lib-ver"):
        raise CommandError(b"ERR Unrecognized option '%b'" % errors.quoted(attribute))
    if not _is_attribute(value):
        raise CommandError(b"ERR %b cannot contain spaces, newlines or special characters." % attribute)
    if wanted == b"lib-name":
        client.lib_name = value
    else:
        client.lib_version = value
    return OK


# Pausing and unblocking clients ---------------------------------------------------------------------------------


@command("client|pause")
def client_pause(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 4:
        raise errors.subcommand_syntax_error(b"CLIENT", argv[1])
    mode = argv[3].lower() if len(argv) == 4 else b"all"
    if mode not in (b"write", b"all"):
        raise CommandError(b"ERR CLIENT PAUSE mode must be WRITE or ALL")
    timeout_ms = parse_timeout_ms(client, argv[2])
    # In Redis the end of such a pause overflows 64 bits and lies in the past.
    lasts = 0 < timeout_ms <= INT64_MAX - clock.unix_ms()
    until_ms = clock.monotonic_ms() + timeout_ms if lasts else 0
    client.server.pauses.pause(until_ms, writes_only=mode == b"write")
    return OK


@command("client|unpause")
def client_unpause(client: Session, argv: list[bytes]) -> bytes:
    client.server.pauses.end()
    return OK


@command("client|unblock")
def client_unblock(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 4:
        raise errors.subcommand_syntax_error(b"CLIENT", argv[1])
    reason = argv[3].lower() if len(argv) == 4 else b"timeout"
    if reason not in (b"timeout", b"error"):
        raise CommandError(b"ERR CLIENT UNBLOCK reason should be TIMEOUT or ERROR")
    server = client.server
    target: Session | None = server.sessions.by_id.get(parse_integer(argv[2]))
    blocked = target.blocked if target is not None else None
    if target is None or blocked is None or blocked.kind not in CLIENT_UNBLOCK_KINDS:
        return ZERO
    blocked.on_cancel()
    if reason == b"error":
        if target.request and (row := server.commands.resolve(target.request)) is not None:
            row.failed_calls += 1
        server.statistics.count_error(_UNBLOCKED)
        server.sessions.unblock(target, error(_UNBLOCKED))
    else:
        server.sessions.unblock(target, blocked.on_timeout())
    return ONE


# Options of the client itself -----------------------------------------------------------------------------------


@command("client|reply")
def client_reply(client: Session, argv: list[bytes]) -> bytes | None:
    mode = {b"on": ReplyMode.ON, b"off": ReplyMode.OFF, b"skip": ReplyMode.SKIP}.get(argv[2].lower())
    if mode is None:
        raise CommandError(errors.SYNTAX)
    if mode != ReplyMode.SKIP or client.reply_mode != ReplyMode.OFF:
        client.reply_mode = mode
    return OK if mode == ReplyMode.ON else None


def _is_on(word: bytes) -> bool:
    mode = word.lower()
    if mode not in (b"on", b"off"):
        raise CommandError(errors.SYNTAX)
    return mode == b"on"


@command("client|no-evict")
def client_no_evict(client: Session, argv: list[bytes]) -> bytes:
    client.no_evict = _is_on(argv[2])
    client.server.reactor.request_flush()  # This also makes the server check maxmemory-clients again.
    return OK


@command("client|no-touch")
def client_no_touch(client: Session, argv: list[bytes]) -> bytes:
    """Choose whether this client's commands count as uses of their keys (Redis 7.2); TOUCH always counts."""
    client.no_touch = _is_on(argv[2])
    return OK


@command("client|capa")
def client_capa(client: Session, argv: list[bytes]) -> bytes:
    """Record what the client can handle. Unknown capabilities are ignored."""
    if b"redirect" in map(bytes.lower, argv[2:]):
        client.follows_redirects = True
    return OK


@command("client|import-source")
def client_import_source(client: Session, argv: list[bytes]) -> bytes:
    if argv[2].lower() != b"off" and not client.server.settings.import_mode:
        raise CommandError(b"ERR Server is not in import mode")
    client.is_import_source = _is_on(argv[2])
    return OK


_DURABLE = Metadata(
    3,
    "noscript loading stale",
    "connection",
    docs={
        "summary": "Controls whether replies wait until a majority of the shard has the data.",
        "since": "7.0.15",
        "group": "connection",
        "complexity": "O(1)",
    },
    permissions=["client|setname"],
)


@command("client|durable", metadata=_DURABLE)
def client_durable(client: Session, argv: list[bytes]) -> bytes:
    """Choose whether this client's replies wait for a majority of the shard, with ``durable-writes on-request``."""
    is_on = _is_on(argv[2])
    if is_on:
        client.server.shard.check_client_durable()
    client.set_durable(is_on)
    return OK
