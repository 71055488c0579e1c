"""CLUSTER MIGRATESLOTS, GETSLOTMIGRATIONS and CANCELSLOTMIGRATIONS: an operator's commands for atomic slot migrations.

Source: cluster_migrateslots.c of Valkey 9.1. The fields from ``keys_total`` on are Hashslot's own.
"""

from __future__ import annotations

from functools import lru_cache
from itertools import islice
from typing import TYPE_CHECKING, Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, array, bulk, integer
from cluster.commands.management.cluster_shared import cluster_state
from cluster.slots.exports import Export
from cluster.slots.ledger import ENDED_MAX, Entry, Phase
from cluster.slots.migration_requests import parse_migrate_slots
from cluster.slots.ranges import bits_to_ranges
from cluster.store.sessions.registry import Flag, command
from cluster.store.sessions.session import Session

if TYPE_CHECKING:
    from cluster.node.migration.adapter import MigrationAdapter
    from cluster.slots.migration_context import Job
    from cluster.slots.migration_engine import MigrationEngine

_UNKNOWN: Final = -1


def _migrations(client: Session) -> MigrationAdapter:
    migrations = client.server.migrations
    if migrations is None or client.is_plain:
        raise CommandError(errors.CLUSTER_DISABLED)
    return migrations


@command("cluster|migrateslots", Flag.MAY_REPLICATE, Flag.NOSCRIPT)
def cluster_migrateslots(client: Session, argv: list[bytes]) -> bytes | None:
    """Handle CLUSTER MIGRATESLOTS (SLOTSRANGE (<start> <end>)... NODE <node-id>)..."""
    migrations, now_ms = _migrations(client), clock.monotonic_ms()
    migrations.engine.require_master(1, now_ms)
    migrations.engine.start(parse_migrate_slots(argv[2:], migrations.engine.refusal_of_slots), now_ms)
    return _reply_when_replicated(client, migrations)


@command("cluster|cancelslotmigrations", Flag.MAY_REPLICATE, Flag.NOSCRIPT)
def cluster_cancelslotmigrations(client: Session, argv: list[bytes]) -> bytes | None:
    migrations = _migrations(client)
    migrations.engine.cancel()
    return _reply_when_replicated(client, migrations)


def _reply_when_replicated(client: Session, migrations: MigrationAdapter) -> bytes | None:
    """Reply once the healthy replicas, or a durable shard's majority, have the command's ledger entries."""
    migrations.wake()
    if client.server.shard.holds_reply(client) or client.in_exec:
        return OK
    migrations.held_replies.hold(client)
    return None


@command("cluster|getslotmigrations")
def cluster_getslotmigrations(client: Session, argv: list[bytes]) -> bytes:
    """List the open migrations, then the ended ones. In both groups, the latest is first."""
    engine, myself = _migrations(client).engine, cluster_state(client).myself
    my_id = (myself.master or myself).node_id
    reports = []
    ended = islice(reversed(engine.ledger.ended.values()), client.server.settings.cluster_slot_migration_log_max_len)
    for entry in (*reversed(engine.ledger.open.values()), *ended):
        is_final = entry.name in engine.ledger.ended and entry.name not in engine.jobs
        pairs, fields = (_encode_final if is_final else _encode)(engine, entry, my_id)
        reports.append(client.encoder.map_header(pairs) + fields)
    return array(reports)


def _encode(engine: MigrationEngine, entry: Entry, my_id: str) -> tuple[int, bytes]:
    """Return the number of a report's fields, and their names and values."""
    report, parts = _report(engine, entry, my_id), []
    for name, value in report.items():
        parts += [bulk(name.encode()), integer(value) if isinstance(value, int) else bulk(value.encode())]
    return len(report), b"".join(parts)


_encode_final: Final = lru_cache(maxsize=ENDED_MAX)(_encode)
"""The encoder for finished migrations. It caches, because CLIs poll many times a second."""


def _report(engine: MigrationEngine, entry: Entry, my_id: str) -> dict[str, str | int]:
    job = engine.jobs.get(entry.name) or engine.finished.get(entry.name)
    link = None if job is None else job.link
    peer_id = entry.peer.node_id if link is None else link.peer_id
    problem = job.problem if isinstance(job, Export) and entry.name in engine.ledger.open else ""
    return {
        "name": entry.name,
        "operation": "EXPORT" if entry.is_export else "IMPORT",
        "slot_ranges": " ".join(f"{start}-{end}" for start, end in bits_to_ranges(entry.slots)),
        "target_node": peer_id if entry.is_export else my_id,
        "source_node": my_id if entry.is_export else peer_id,
        "create_time": entry.created_s,
        "last_update_time": entry.created_s if job is None else _unix_s(job.updated_ms),
        "last_ack_time": 0 if link is None else _unix_s(link.heard_ms),
        "state": engine.state_of(entry),
        "message": entry.message or problem,
        "cow_size": 0,
        "remaining_repl_size": 0 if link is None else link.unsent_bytes,
        **_progress(entry, job),
        "attempts": job.copies if isinstance(job, Export) else _UNKNOWN,
    }


def _unix_s(monotonic_ms: int) -> int:
    return (clock.system_unix_ms() - clock.monotonic_ms() + monotonic_ms) // 1000


def _progress(entry: Entry, job: Job | None) -> dict[str, int]:
    """Return the progress of the current transfer. Bytes are estimated from the average memory of a key."""
    is_copying = entry.phase in (Phase.EXPORTING, Phase.IMPORTING)
    is_copied = entry.phase in (Phase.GRANTED, Phase.RELEASED, Phase.COMPLETE, Phase.SUCCESS)
    link = None if job is None else job.link
    keys_total = keys_done = bytes_total = bytes_done = _UNKNOWN
    remaining_ms = _UNKNOWN if is_copying else 0
    has_begun = job.copies > 0 if isinstance(job, Export) else link is not None and link.is_hashslot
    if job is not None and (has_begun or job.size.keys):
        keys_total, bytes_total = job.size.keys, job.size.memory_bytes
        keys_done = keys_total if is_copied else 0 if link is None else min(link.keys, keys_total)
        bytes_done = bytes_total * keys_done // max(keys_total, 1)
        if is_copying and keys_done:
            remaining_ms = (clock.monotonic_ms() - job.began_ms) * (keys_total - keys_done) // keys_done
    elif link is not None and not entry.is_export:  # A Valkey source does not announce the size.
        keys_done, bytes_done = link.keys, link.data_bytes
    return {
        "keys_total": keys_total,
        "keys_done": keys_done,
        "bytes_total": bytes_total,
        "bytes_done": bytes_done,
        "remaining_ms": remaining_ms,
    }
