"""PING and ECHO (networking.c)."""

from __future__ import annotations

from cluster.base import errors
from cluster.base.resp.encode import EMPTY_BULK, PONG, array, bulk
from cluster.commands.management.cluster_setslot import NOTE, apply_replicated_setslot
from cluster.slots.ledger import ENTRY_PREFIX
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session


@command("ping", Flag.ALLOWED_WHEN_SUBSCRIBED)
def ping(client: Session, argv: list[bytes]) -> bytes:
    if len(argv) > 2:
        raise errors.wrong_arity(b"ping")
    if len(argv) == 2 and client.is_master_link and argv[1].startswith(NOTE):
        apply_replicated_setslot(client, argv[1])
    if client.is_subscriber():
        return array([bulk(b"pong"), EMPTY_BULK if len(argv) == 1 else bulk(argv[1])])
    if client.is_master_link and not client.is_script and argv[-1].startswith(ENTRY_PREFIX):
        client.server.ledger_records.follow(argv[-1].removeprefix(ENTRY_PREFIX))
    return PONG if len(argv) == 1 else bulk(argv[1])


@command("echo")
def echo(client: Session, argv: list[bytes]) -> bytes:
    return bulk(argv[1])
