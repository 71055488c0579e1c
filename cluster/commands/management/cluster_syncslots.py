"""CLUSTER SYNCSLOTS: the handshake of an atomic slot migration, and Valkey's replicated migration records.

The messages on an established link do not come here: node/migration/import_link.py reads them. Source:
cluster_migrateslots.c of Valkey, for the error texts.
"""

from __future__ import annotations

from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK
from cluster.slots import migration_effects as wire
from cluster.slots.migration_requests import parse_greeting
from cluster.slots.ranges import NODE_ID_LENGTH
from cluster.store.sessions.blocking import may_block
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_FINISH: Final = b"FINISH"
_ONLY_ON_LINKS: Final = (
    *(wire.ACK, wire.SNAPSHOT_EOF, wire.REQUEST_PAUSE, wire.PAUSED, wire.REQUEST_FAILOVER, wire.FAILOVER_GRANTED),
    _FINISH,
)


@command("cluster|syncslots")
def cluster_syncslots(client: Session, argv: list[bytes]) -> bytes:
    migrations, word = client.server.migrations, argv[2].upper()
    if client.is_master_link and not client.is_script:
        _follow(client, word, argv[3:])
    elif migrations is None:
        raise CommandError(errors.CLUSTER_DISABLED)
    elif word in (wire.ESTABLISH, wire.RESUME):
        greeting = parse_greeting(argv[3:])
        if not may_block(client) or client.replica is not None:
            raise CommandError(b"ERR CLUSTER SYNCSLOTS %b needs a dedicated connection" % word)
        begin = migrations.engine.establish if word == wire.ESTABLISH else migrations.engine.resume
        migrations.imports.adopt(client, begin(greeting, clock.monotonic_ms()))
    elif word in _ONLY_ON_LINKS:
        raise CommandError(b"ERR CLUSTER SYNCSLOTS %b should only be used by slot migration clients" % word)
    elif word != b"CAPA":
        raise CommandError(errors.SYNTAX)
    return OK


def _follow(client: Session, word: bytes, words: list[bytes]) -> None:
    """Apply a command from Valkey's replication stream or AOF. Both also contain the migration link's messages."""
    records = client.server.ledger_records
    if word == wire.ESTABLISH:
        has_source = b"source" in map(bytes.lower, words)  # The base of an append-only file has none.
        greeting = parse_greeting(words if has_source else [b"source", b"0" * NODE_ID_LENGTH, *words])
        records.follow_establish(greeting.name, greeting.slots)
    elif word == _FINISH:
        values = dict(zip(map(bytes.lower, words[::2]), words[1::2], strict=False))
        state = values.get(b"state", b"").lower()
        if state not in (b"success", b"failed") or b"name" not in values:
            raise CommandError(errors.SYNTAX)
        message = values.get(b"message", b"").decode("utf-8", "replace")
        records.follow_finish(values[b"name"].decode("latin-1"), message, is_success=state == b"success")
