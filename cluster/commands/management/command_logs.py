"""SLOWLOG, and Valkey's COMMANDLOG, which also shows large requests and large replies."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base import errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, bulk_array, integer
from cluster.store.keyspace.strings import INT64_MAX
from cluster.store.sessions.arguments import parse_bounded
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.monitoring.slow_log import SlowLog


def _parse_count(text: bytes) -> int | None:
    """Parse the number of entries to show; None: all. Raises CommandError."""
    count = parse_bounded(text, -1, INT64_MAX, b"ERR count should be greater than or equal to -1")
    return None if count == -1 else count


def _newest(log: SlowLog, count: int | None) -> bytes:
    return array(
        [
            array(
                [
                    integer(entry.entry_id),
                    integer(entry.unix_seconds),
                    integer(entry.amount),
                    bulk_array(entry.argv),
                    bulk(entry.address.encode()),
                    bulk(entry.client_name),
                ]
            )
            for entry in list(log.entries)[:count]
        ]
    )


@command("slowlog|get")
def slowlog_get(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(b"SLOWLOG", argv[1])
    return _newest(client.server.slow_log, _parse_count(argv[2]) if len(argv) > 2 else 10)


@command("slowlog|len")
def slowlog_len(client: Session, argv: list[bytes]) -> bytes:
    return integer(len(client.server.slow_log.entries))


@command("slowlog|reset")
def slowlog_reset(client: Session, argv: list[bytes]) -> bytes:
    client.server.slow_log.clear()
    return OK


def _log_named(client: Session, name: bytes) -> SlowLog:
    server = client.server
    logs = {b"slow": server.slow_log, b"large-request": server.large_requests, b"large-reply": server.large_replies}
    if name.lower() not in logs:
        raise CommandError(b"ERR type should be one of the following: " + b", ".join(logs))
    return logs[name.lower()]


@command("commandlog|get")
def commandlog_get(client: Session, argv: list[bytes]) -> bytes:
    count = _parse_count(argv[2])
    return _newest(_log_named(client, argv[3]), count)


@command("commandlog|len")
def commandlog_len(client: Session, argv: list[bytes]) -> bytes:
    return integer(len(_log_named(client, argv[2]).entries))


@command("commandlog|reset")
def commandlog_reset(client: Session, argv: list[bytes]) -> bytes:
    _log_named(client, argv[2]).clear()
    return OK
