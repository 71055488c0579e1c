"""Commands for the server itself: INFO, CONFIG, TIME, MONITOR, SHUTDOWN (server.c, config.c)."""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, bulk, bulk_array
from cluster.base.settings import encode_text
from cluster.store.keyspace.reclaim import RECLAIMER
from cluster.store.replication import whole_stream
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import BlockedState, Session

if TYPE_CHECKING:
    from cluster.node.server import Server

_HIDDEN: Final = b"(redacted)"
_REDIS_SHUTDOWN: Final = {b"save", b"nosave", b"now", b"force", b"failover", b"abort"}


@command("info", Flag.REPORTS_MEMORY)
def info(client: Session, argv: list[bytes]) -> bytes:
    server, wanted = client.server, {word.lower() for word in argv[1:]}
    if server.cluster is None and whole_stream.SENTINEL_REQUEST.encode() in wanted:
        server.replication.state.note_watchful_sentinel()
    if client.is_plain and server.plain is not None:
        return client.encoder.verbatim(server.plain.info(client, wanted))
    return client.encoder.verbatim(server.info(wanted, for_sentinel=client.name.startswith(b"sentinel-")))


@command("time")
def time(client: Session, argv: list[bytes]) -> bytes:
    now_us, run = clock.unix_us(), client.server.scripting.current
    if run is not None and client.is_script and client.server.settings.compat_mode.time_stands_still_in_scripts:
        now_us = run.freeze_time(now_us)
    return bulk_array([b"%d" % (now_us // 1_000_000), b"%d" % (now_us % 1_000_000)])


@command("config|get")
def config_get(client: Session, argv: list[bytes]) -> bytes:
    sees_passwords = client.user.may_run(b"config|set") and client.user.may_run(b"acl|setuser")
    pairs = client.server.config.get(argv[2:], hides_passwords=not sees_passwords)
    if b"cluster-databases" in argv:
        client.listed_database = None
    if client.is_plain and client.server.plain is not None:
        pairs = client.server.plain.directives(client, pairs)
    return client.encoder.map([bulk(word) for pair in pairs for word in pair])


@command("config|set")
def config_set(client: Session, argv: list[bytes]) -> bytes | None:
    server = client.server
    client.redact(argv, *(2 + position for position in server.config.secret_positions(argv[2:])))
    if len(argv) % 2:
        raise CommandError(errors.SYNTAX)
    pairs = list(zip(argv[2::2], argv[3::2], strict=True))
    if any(argv[2 + position] == _HIDDEN for position in server.config.secret_positions(argv[2:])):
        raise CommandError(b"ERR CONFIG SET failed - (redacted) stands for a password that CONFIG GET has hidden")
    loading = server.loader.progress is not None  # True also while the old data set is served.
    old_password = server.settings.requirepass
    if server.config.set(pairs, is_local_client=client.is_local(), loading=loading):
        server.conditions.refresh()
    server.shard.config_was_set(client, argv)
    if server.acl_adapter.are_shared and any(name.lower() == b"requirepass" for name, _value in pairs):
        default = server.acl.default_with_password(encode_text(server.settings.requirepass))
        try:
            return server.acl_adapter.change(client, [default], [], OK)
        except CommandError:
            server.config.note("requirepass", old_password)
            raise
    return OK


@command("config|rewrite")
def config_rewrite(client: Session, argv: list[bytes]) -> bytes:
    client.server.config.rewrite()
    return OK


@command("config|resetstat")
def config_resetstat(client: Session, argv: list[bytes]) -> bytes:
    reset_statistics(client.server)
    return OK


def reset_statistics(server: Server) -> None:
    """Set the counters of INFO to zero."""
    server.statistics.reset()
    server.meters.clear()
    server.slot_usage.reset()
    for row in server.commands.all_rows():
        row.reset_statistics()
    server.keyspace.reset_statistics()
    server.memory_limit.reset_statistics()
    RECLAIMER.freed_objects = 0
    server.aof.reset_statistics()
    server.saving.saver.reset_statistics()
    server.replication.engine.reset_statistics()


@command("monitor")
def monitor(client: Session, argv: list[bytes]) -> bytes | None:
    if client.in_exec:
        raise CommandError(b"ERR MONITOR isn't allowed for DENY BLOCKING client")
    if client.is_monitor:
        return None
    client.server.monitors.add(client)
    return OK


# SHUTDOWN -------------------------------------------------------------------------------------------------------


@command("shutdown")
def shutdown(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle SHUTDOWN [NOSAVE|SAVE] [NOW] [FORCE] [SAFE] [FAILOVER] [ABORT]. SAFE and FAILOVER are options of Valkey 9.

    A successful shutdown sends no reply. The client gets one only if the shutdown fails or is aborted.
    """
    words = [word.lower() for word in argv[1:]]
    settings = client.server.settings
    known = _REDIS_SHUTDOWN | {b"safe"} if settings.compat_mode.has_shutdown_safe else _REDIS_SHUTDOWN
    if not set(words) <= known or {b"save", b"nosave"} <= set(words):
        raise CommandError(errors.SYNTAX)
    if b"failover" in words and settings.refuses(settings.compat_mode.has_shutdown_failover):
        raise CommandError(errors.SYNTAX)
    stopping = client.server.stopping
    if b"abort" in words:
        if set(words) != {b"abort"}:
            raise CommandError(errors.SYNTAX)
        if not stopping.abort():
            raise CommandError(b"ERR No shutdown in progress.")
        return OK
    if b"failover" in words and client.server.cluster is None:
        raise CommandError(b"ERR SHUTDOWN FAILOVER is only supported in cluster mode.")
    if client.in_exec and b"now" not in words:
        raise CommandError(b"ERR SHUTDOWN without NOW or ABORT isn't allowed for DENY BLOCKING client")
    if b"nosave" not in words and client.server.scripting.is_busy:
        raise CommandError(client.server.scripting.busy_text())
    if not stopping.begin_for(client, [word.decode() for word in words]):
        client.server.sessions.block(
            client, BlockedState("shutdown", None, lambda: None, lambda: stopping.forget(client))
        )
    return None
