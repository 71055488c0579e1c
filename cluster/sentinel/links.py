"""Connections to instances, and the commands that this Sentinel sends on them.

This module opens missing connections, at most once a second. It sends PING, INFO and hello messages when they are due.
It changes the role of servers.

See the sections "hiredis connection handling" and "Redis instances pinging" of sentinel.c.
"""

from __future__ import annotations

from typing import Final

from cluster.gossip.extensions.persistence_levels import UNKNOWN
from cluster.sentinel import hello_message
from cluster.sentinel.context import Context
from cluster.sentinel.effects import Close, Open, Request, RequestKind, Send
from cluster.sentinel.state import (
    Address,
    Connection,
    DataInstance,
    Flag,
    Instance,
    Link,
    Master,
    OtherSentinel,
    Replica,
    master_of,
    renamed,
)
from cluster.store.replication import whole_stream

PENDING_MAX: Final = 100
"""The number of unanswered commands per owner of a link at which no more periodic commands are sent."""
WATCHFUL_INFO_MS: Final = 1000
"""The time between two INFO to a replica that may be promoted or has lost its master."""

# Connecting -----------------------------------------------------------------------------------------------------


def reconnect(ctx: Context, instance: Instance) -> None:
    """Open the missing connections of a link, at most once a ping period."""
    link = instance.link
    if instance.address.port == 0:  # Port 0 marks an invalid address.
        return
    if ctx.age_ms(link.last_reconnect_ms) < ctx.state.timings.ping_period:
        if not (_may_have_crashed(instance) or _is_about_to_be_replaced(ctx, instance)):
            return
    link.last_reconnect_ms = ctx.now_ms
    if ctx.state.resolves_hostnames or not instance.address.ip:
        ctx.look_up(instance.address.hostname)  # The address may have changed. The next attempt uses the result.
    if not instance.address.ip:
        return
    if link.commands is None:
        link.lost_commands = 0
        for owner in link.owners:
            owner.hello_is_pending = False
        if isinstance(instance, DataInstance):
            instance.info_is_pending = False
        link.commands = _open(ctx, instance, "cmd")
        ping(ctx, instance)
    if isinstance(instance, DataInstance) and link.pubsub is None:
        link.pubsub = _open(ctx, instance, "pubsub")
        _send_on(ctx, link.pubsub, instance, RequestKind.SUBSCRIBE, "SUBSCRIBE", hello_message.CHANNEL)


def _may_have_crashed(instance: Instance) -> bool:
    """Return whether frequent attempts to connect can show that a master has crashed. See health.py."""
    link = instance.link
    is_open = link.has_hung_up and link.refused_since_ms is not None
    return is_open and isinstance(instance, Master) and link.refused_ms < instance.crash_timeout_ms


def _is_about_to_be_replaced(ctx: Context, instance: Instance) -> bool:
    """Return whether a master that refuses connections is within a ping period of ``down-after-milliseconds``.

    If it returned unnoticed between two attempts to connect, it would find no replica promoted, and accept writes that
    the failover then loses.
    """
    link = instance.link
    if ctx.fails_over_like_redis or not isinstance(instance, Master) or link.refused_since_ms is None:
        return False
    return abs(ctx.age_ms(link.refused_since_ms) - instance.down_after_ms) <= ctx.state.timings.ping_period


def _open(ctx: Context, instance: Instance, name_suffix: str) -> Connection:
    connection = Connection(instance.link, ctx.now_ms)
    ctx.emit(Open(connection, instance.address.ip, instance.address.port, instance.address.hostname))
    credentials = _credentials(ctx, instance)
    if credentials:
        _send_on(ctx, connection, instance, RequestKind.IGNORED, "AUTH", *credentials)
    name = f"sentinel-{ctx.state.my_id[:8]}-{name_suffix}"
    _send_on(ctx, connection, instance, RequestKind.IGNORED, "CLIENT", "SETNAME", name)
    return connection


def _credentials(ctx: Context, instance: Instance) -> tuple[str, ...]:
    """Return the arguments of AUTH. For other Sentinels, the default is this Sentinel's own ``requirepass``."""
    if isinstance(instance, OtherSentinel):
        user, password = ctx.state.auth_user, ctx.state.auth_pass
        if not password:
            user, password = "", ctx.my_password
    else:
        master = master_of(instance)
        user, password = master.auth_user or "", master.auth_pass or ""
    if not password:
        return ()
    return (user, password) if user else (password,)


def close(ctx: Context, connection: Connection | None) -> None:
    """Close a connection and take it out of its link. The link is disconnected until it has a new connection."""
    if connection is not None:
        forget(connection)
        ctx.emit(Close(connection))


def close_all(ctx: Context, link: Link) -> None:
    """Close both connections of a link."""
    close(ctx, link.commands)
    close(ctx, link.pubsub)


def note_acceptance(connection: Connection) -> None:
    link = connection.link
    link.refused_since_ms, link.refused_ms = None, 0
    if link.pubsub is connection:
        link.has_hung_up = False


def note_loss(connection: Connection, now_ms: int, *, in_order: bool, is_refused: bool) -> None:
    """Take a lost or failed connection out of its link. Note since when the link has none for commands."""
    link = connection.link
    if link.pubsub is connection and in_order:
        link.has_hung_up = True
    if is_refused:
        link.refused_since_ms = now_ms if link.refused_since_ms is None else link.refused_since_ms
        link.refused_ms = max(connection.opened_ms - link.refused_since_ms, link.refused_ms)
    if link.commands is connection:
        link.lost_ms = now_ms if link.lost_ms is None else link.lost_ms
        link.lost_commands = connection.pending_commands - connection.ignored_commands
    forget(connection)


def forget(connection: Connection) -> None:
    """Take a connection out of its link."""
    link = connection.link
    if link.commands is connection:
        link.commands = None
    elif link.pubsub is connection:
        link.pubsub = None


# Sending --------------------------------------------------------------------------------------------------------


def _send_on(ctx: Context, connection: Connection, instance: Instance, kind: RequestKind, *argv: str) -> None:
    name, *arguments = argv
    about = master_of(instance).address if kind is RequestKind.IS_MASTER_DOWN else None
    count_command(connection, kind, 1)
    ctx.emit(Send(connection, (renamed(instance, name), *arguments), Request(kind, instance, about)))


def count_command(connection: Connection, kind: RequestKind, change: int) -> None:
    """Change the number of commands without an answer."""
    if kind is not RequestKind.SUBSCRIBE:
        connection.pending_commands += change
    if kind is RequestKind.IGNORED:
        connection.ignored_commands += change


def send(ctx: Context, instance: Instance, kind: RequestKind, *argv: str) -> bool:
    """Send a command under its name at the instance (``rename-command``). Return False if there is no connection."""
    connection = instance.link.commands
    if connection is None:
        return False
    _send_on(ctx, connection, instance, kind, *argv)
    return True


def ping(ctx: Context, instance: Instance) -> None:
    """Send PING. The time without an answer counts from the first unanswered PING."""
    link = instance.link
    if send(ctx, instance, RequestKind.PING, "PING"):
        link.last_ping_ms = ctx.now_ms
        if link.active_ping_ms is None:
            link.active_ping_ms = ctx.now_ms


def ask_info(ctx: Context, instance: DataInstance) -> None:
    if master_of(instance).crash_timeout_ms:
        send(ctx, instance, RequestKind.IGNORED, "INFO", whole_stream.SENTINEL_REQUEST)
    instance.info_is_pending = send(ctx, instance, RequestKind.INFO, "INFO")


def ask_id(ctx: Context, connection: Connection) -> None:
    """Ask another Sentinel on a new connection for its id."""
    owner = connection.link.owners[0]
    if isinstance(owner, OtherSentinel) and connection is connection.link.commands:
        send(ctx, owner, RequestKind.MY_ID, "SENTINEL", "MYID")


def send_hello(ctx: Context, instance: Instance) -> None:
    """Publish the hello message about an instance's master at the instance, where the other Sentinels receive it."""
    connection = instance.link.commands
    if connection is None:
        return
    payload = hello_message.compose(ctx, master_of(instance), connection.local_ip)
    if payload is not None:
        send(ctx, instance, RequestKind.PUBLISH, "PUBLISH", hello_message.CHANNEL, payload)
    elif instance not in connection.waiting_hellos:
        connection.waiting_hellos.append(instance)
        count_command(connection, RequestKind.PUBLISH, 1)
    instance.hello_is_pending = True


def ask_replicas(ctx: Context, master: Master) -> None:
    """Send INFO to all replicas of a master that have none pending."""
    for replica in master.replicas.values():
        if not replica.info_is_pending:
            ask_info(ctx, replica)


def send_waiting_hellos(ctx: Context, connection: Connection) -> None:
    """Send the hello messages that waited until the connection was up."""
    waiting, connection.waiting_hellos = connection.waiting_hellos, []
    for instance in waiting:
        count_command(connection, RequestKind.PUBLISH, -1)
        if instance in connection.link.owners:
            send_hello(ctx, instance)


def send_periodic_commands(ctx: Context, instance: Instance) -> None:
    """Send INFO, PING and the hello message, each if it is due."""
    link, timings = instance.link, ctx.state.timings
    # Redis sends no PING without the Pub/Sub connection, and so can mark a healthy instance as down.
    if link.commands is None or link.pending_commands >= PENDING_MAX * len(link.owners):
        return
    if isinstance(instance, DataInstance) and not instance.info_is_pending:
        if not instance.is_identified or ctx.age_ms(instance.info_refresh_ms) > _info_period_ms(ctx, instance):
            ask_info(ctx, instance)
    ping_period_ms = min(instance.down_after_ms, timings.ping_period)
    if ctx.now_ms - link.last_pong_ms > ping_period_ms and ctx.age_ms(link.last_ping_ms) > ping_period_ms / 2:
        ping(ctx, instance)
    if ctx.now_ms - instance.last_publish_ms > timings.publish_period and not instance.hello_is_pending:
        send_hello(ctx, instance)


def _info_period_ms(ctx: Context, instance: DataInstance) -> int:
    if isinstance(instance, Replica):
        if instance.master.flags & (Flag.O_DOWN | Flag.FAILOVER_IN_PROGRESS) or instance.source_down_ms:
            return WATCHFUL_INFO_MS
    if instance.persistence_level == UNKNOWN and instance.is_hashslot:  # It reports that only after SUBSCRIBE.
        return min(WATCHFUL_INFO_MS, ctx.state.timings.info_period)
    return ctx.state.timings.info_period


def send_hello_to_all(ctx: Context, master: Master) -> None:
    """Send the hello message about a master to all its instances at once, because its configuration has changed."""
    for instance in (master, *master.replicas.values(), *master.sentinels.values()):
        send_hello(ctx, instance)


def send_replicaof(ctx: Context, instance: DataInstance, address: Address | None) -> bool:
    """Make a server a replica of ``address``, or a master (None). Return False if there is no connection.

    In the same transaction, the server rewrites its configuration file and disconnects its clients, who then ask a
    Sentinel for the master. The answers are ignored, because the next INFO shows the result.
    """
    if instance.link.commands is None:
        return False
    host, port = ("NO", "ONE") if address is None else (ctx.state.shown(address), str(address.port))
    for argv in (
        ("MULTI",),
        ("SLAVEOF", host, port),
        ("CONFIG", "REWRITE"),
        ("CLIENT", "KILL", "TYPE", "normal"),
        ("CLIENT", "KILL", "TYPE", "pubsub"),
        ("EXEC",),
    ):
        send(ctx, instance, RequestKind.IGNORED, *argv)
    return True
