"""MEMORY: memory usage of keys, clients and the process (memoryCommand in object.c).

Sizes are those of our own containers. They differ from the sizes that Redis reports for the same data.
Units: bytes.
"""

from __future__ import annotations

from typing import Final

from cluster.base import errors, system
from cluster.base.compat.table import IN_NEWER, IN_REDIS_7, IN_REDIS_8, IN_VALKEY, CompatModes
from cluster.base.errors import CommandError
from cluster.base.resp.encode import OK, bulk, integer
from cluster.store.keyspace.database import ENTRY_BYTES
from cluster.store.keyspace.values import memory_bytes
from cluster.store.sessions.arguments import parse_integer
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_DEFAULT_SAMPLES = 5  # OBJ_COMPUTE_SIZE_DEF_SAMPLES
_ALMOST_EMPTY_BYTES = 5 << 20
_BIG_CLIENT_BYTES = 200 << 10
_BIG_REPLICA_BYTES = 10 << 20
_SHOWN: Final[dict[bytes, CompatModes]] = {
    b"overhead.hashtable.slot-to-keys": IN_REDIS_7,
    b"allocator.muzzy": IN_NEWER,
    **dict.fromkeys((b"replica.fullsync.buffer", b"script.VMs"), IN_REDIS_8),
    **dict.fromkeys((b"replicas.repl.buffer", b"cluster.slot_import", b"cluster.slot_export"), IN_VALKEY),
}
"""The fields of MEMORY STATS that only some compatibility modes have."""


@command("memory|usage")
def memory_usage(client: Session, argv: list[bytes]) -> bytes:
    """Handle MEMORY USAGE key [SAMPLES count]: the size of key and value, and a share of the slot's table."""
    samples = _DEFAULT_SAMPLES
    rest = iter(argv[3:])
    for word in rest:
        argument = next(rest, None)
        if word.upper() != b"SAMPLES" or argument is None:
            raise CommandError(errors.SYNTAX)
        samples = parse_integer(argument)
        if samples < 0:
            raise CommandError(errors.SYNTAX)
    key = argv[2]
    value = client.db.peek(key)
    if value is None:
        return client.encoder.null
    return integer(len(key) + ENTRY_BYTES + memory_bytes(value, samples))


def _map(client: Session, fields: dict[bytes, int | float | bytes]) -> bytes:
    """Encode the fields that the compatibility mode has. Bytes are encoded already."""
    proto = client.encoder
    parts: list[bytes] = []
    for name, value in fields.items():
        if name in _SHOWN and client.server.settings.compatible_with not in _SHOWN[name]:
            continue
        parts.append(bulk(name))
        if isinstance(value, int):
            parts.append(integer(value))
        else:
            parts.append(value if isinstance(value, bytes) else proto.double(value))
    return proto.map(parts)


@command("memory|stats")
def memory_stats(client: Session, argv: list[bytes]) -> bytes:
    memory = client.server.memory_overview()
    allocator = memory.allocator
    fields: dict[bytes, int | float | bytes] = {
        b"peak.allocated": memory.peak,
        b"total.allocated": memory.used,
        b"startup.allocated": memory.startup,
        b"replication.backlog": memory.backlog,
        b"replica.fullsync.buffer": 0,
        b"replicas.repl.buffer": 0,
        b"clients.slaves": memory.replicas,
        b"clients.normal": memory.clients,
        b"cluster.links": memory.cluster_links,
        b"cluster.slot_import": 0,
        b"cluster.slot_export": 0,
        b"aof.buffer": client.server.aof.buffer_bytes,
        b"lua.caches": client.server.scripting.cached_bytes,
        b"functions.caches": client.server.scripting.library_bytes(),
        b"script.VMs": client.server.scripting.eval_bytes() + client.server.scripting.functions.used_bytes(),
    }
    if memory.indexes:
        fields[b"search.indexes"] = memory.indexes
    for database in memory.databases:
        tables: dict[bytes, int | float | bytes] = {
            b"overhead.hashtable.main": database.main_bytes,
            b"overhead.hashtable.expires": database.expires_bytes,
            b"overhead.hashtable.slot-to-keys": 0,
        }
        fields[b"db.%d" % database.index] = _map(client, tables)
    fields |= {
        b"overhead.total": memory.overhead,
        b"keys.count": memory.keys,
        b"keys.bytes-per-key": memory.net_usage // memory.keys if memory.keys else 0,
        b"dataset.bytes": memory.dataset,
        b"dataset.percentage": memory.dataset_percentage,
        b"peak.percentage": memory.peak_percentage,
        b"allocator.allocated": allocator.allocated,
        b"allocator.active": allocator.active,
        b"allocator.resident": allocator.resident,
        b"allocator.muzzy": 0,
        b"allocator-fragmentation.ratio": allocator.active / allocator.allocated,
        b"allocator-fragmentation.bytes": allocator.active - allocator.allocated,
        b"allocator-rss.ratio": allocator.resident / allocator.active,
        b"allocator-rss.bytes": allocator.resident - allocator.active,
        b"rss-overhead.ratio": allocator.overhead_ratio,
        b"rss-overhead.bytes": allocator.overhead_bytes,
        b"fragmentation": allocator.fragmentation_ratio,
        b"fragmentation.bytes": allocator.fragmentation_bytes,
    }
    return _map(client, fields)


_EMPTY_REPORT = (
    b"Hi Sam, this instance is empty or is using very little memory, my issues detector can't be used in these "
    b"conditions. Please, leave for your mission on Earth and fill it with some data. The new Sam and I will be back "
    b"to our programming as soon as I finished rebooting.\n"
)
_SOUND_REPORT = (
    b"Hi Sam, I can't find any memory issue in your instance. I can only account for what occurs on this base.\n"
)
_BIG_PEAK = (
    b" * Peak memory: this instance has used more than 150% of the memory that it uses now. Python rarely returns "
    b"memory to the operating system while it runs, but uses it for new data. MEMORY PURGE may release a part of it, "
    b"a restart releases all.\n\n"
)
_BIG_REPLICAS = (
    b" * Big replica buffers: on average, each replica has more than 10 MB of unsent data. A replica or the network to "
    b"it is too slow. Find it with INFO replication (lag) and CLIENT LIST TYPE replica (omem).\n\n"
)
_BIG_CLIENTS = (
    b" * Big client buffers: on average, each client uses more than 200 kB. Some clients read their replies too slowly "
    b"or send very long pipelines. CLIENT LIST shows them (omem, qbuf).\n\n"
)


@command("memory|doctor")
def memory_doctor(client: Session, argv: list[bytes]) -> bytes:
    memory = client.server.memory_overview()
    proto = client.encoder
    if memory.used < _ALMOST_EMPTY_BYTES:
        return proto.verbatim(_EMPTY_REPORT)
    findings = {
        _BIG_PEAK: memory.peak > 1.5 * memory.used,
        _BIG_REPLICAS: memory.replica_count and memory.replicas / memory.replica_count > _BIG_REPLICA_BYTES,
        _BIG_CLIENTS: memory.client_count and memory.clients / memory.client_count > _BIG_CLIENT_BYTES,
    }
    found = b"".join(text for text, holds in findings.items() if holds)
    if not found:
        return proto.verbatim(_SOUND_REPORT)
    return proto.verbatim(
        b"Sam, I detected a few issues in this Redis instance memory implants:\n\n"
        + found
        + b"I'm here to keep you safe, Sam. I want to help you.\n"
    )


@command("memory|malloc-stats")
def memory_malloc_stats(client: Session, argv: list[bytes]) -> bytes:
    return bulk(b"Stats not supported for the current allocator")


@command("memory|purge")
def memory_purge(client: Session, argv: list[bytes]) -> bytes:
    """Collect reference cycles and return unused memory to the operating system. This may take long."""
    client.server.collector.collect_all()
    system.release_free_memory()
    return OK
