"""INFO: the sections and fields of the dialect's server, in the same order (genRedisInfoString in server.c).

A section is a function that yields (field, value) pairs; the table at the end lists all sections. Values are measured.
A field about a feature that does not exist here (active defragmentation, I/O threads) has the value that Redis shows
for "none". Units are in the fields' names, as in Redis.
"""

from __future__ import annotations

import platform
import resource
import sys
from collections.abc import Callable, Iterable, Iterator
from functools import cache
from typing import TYPE_CHECKING

from cluster import __version__, clock, system
from cluster.acl.checks import Reason
from cluster.commands.management.cluster_reports import info_lines
from cluster.commands.management.latency import percentile_us
from cluster.dialects.table import IN_NEWER, IN_REDIS, IN_REDIS_8, IN_VALKEY, Dialects
from cluster.dialects.wording import calls_itself_valkey
from cluster.keyspace.field_expiry import expiring_hashes
from cluster.keyspace.reclaim import RECLAIMER
from cluster.machine import MACHINE
from cluster.node.execution import dispatch
from cluster.node.memory.overview import overview, total_system_bytes
from cluster.persistence.child import ChildKind
from cluster.replication.info import info_replication
from cluster.sessions.channels import Kind
from cluster.settings import decode_text, encode_text

if TYPE_CHECKING:
    from cluster.node.server import Server

Field = tuple[str, object]
Section = Callable[["Server"], "Iterator[Field]"]

_OF_BOTH_NEWER = """
    pubsub_clients watching_clients total_watched_keys total_blocking_keys total_blocking_keys_on_nokey
    allocator_muzzy evicted_scripts client_query_buffer_limit_disconnections client_output_buffer_limit_disconnections
    eventloop_cycles eventloop_duration_cmd_sum instantaneous_eventloop_cycles_per_sec acl_access_denied_auth
    acl_access_denied_cmd acl_access_denied_key acl_access_denied_channel listener0 listener1 listener2
    eventloop_duration_sum instantaneous_eventloop_duration_usec mem_overhead_db_hashtable_rehashing Debug
"""
_OF_VALKEY = """
    server_name valkey_version valkey_release_stage clients_hz paused_reason paused_actions
    paused_timeout_milliseconds mem_replicas_repl_buffer mem_cluster_slot_import mem_cluster_slot_export
    slot_migration_fork_in_progress total_net_cluster_slot_import_bytes total_net_cluster_slot_export_bytes
    io_threaded_freed_objects io_threaded_accept_processed io_threaded_poll_processed
    io_threaded_total_prefetch_batches io_threaded_total_prefetch_entries acl_access_denied_tls_cert
    acl_access_denied_db sentinel_total_tilt used_active_time_main_thread
"""
_SHOWN: dict[str, Dialects] = {
    **dict.fromkeys(_OF_BOTH_NEWER.split(), IN_NEWER),
    **dict.fromkeys((*_OF_VALKEY.split(), "Cluster Info"), IN_VALKEY),
    **dict.fromkeys(("mem_replica_full_sync_buffer", "Threads"), IN_REDIS_8),
    "atomicvar_api": IN_REDIS,
    "expired_subkeys": IN_REDIS_8,
    "expired_fields": IN_VALKEY,
}
"""The fields and sections that only some dialects have."""


def is_shown(name: str, server: Server) -> bool:
    """Return whether the server's dialect has a field, or the section of this title."""
    return name not in _hidden(server.settings.compatible_with)


@cache
def _hidden(dialect: str) -> frozenset[str]:
    return frozenset(name for name, dialects in _SHOWN.items() if dialect not in dialects)


def human(size: int) -> str:
    """Return a size with two decimals and a unit (bytesToHuman)."""
    if size < 1024:
        return f"{size}B"
    for power, unit in enumerate("KMGTP", start=1):
        if size < 1024 ** (power + 1):
            return f"{size / 1024**power:.2f}{unit}"
    return f"{size}B"


@cache
def _operating_system() -> str:
    return f"{platform.system()} {platform.release()} {platform.machine()}"


def _server(server: Server) -> Iterator[Field]:
    uptime = (clock.monotonic_ms() - server.started_ms) // 1000
    settings = server.settings
    yield "redis_version", settings.dialect.redis_version
    yield "server_name", "valkey"
    yield "valkey_version", settings.dialect.version
    yield "valkey_release_stage", "ga"
    yield "redis_git_sha1", "00000000"
    yield "redis_git_dirty", 0
    yield "redis_build_id", "0"
    mode = "cluster" if server.cluster is not None else "sentinel" if server.config.sentinel_mode else "standalone"
    yield "server_mode" if calls_itself_valkey(settings) else "redis_mode", mode
    yield "os", _operating_system()
    yield "arch_bits", 64 if sys.maxsize > 2**32 else 32
    yield "monotonic_clock", "POSIX clock_gettime"
    yield "multiplexing_api", system.POLLING_CALL
    yield "atomicvar_api", "python-gil"
    yield "gcc_version", "0.0.0"
    yield "process_id", MACHINE.process.pid()
    yield "process_supervised", server.supervisor.kind
    yield "run_id", server.run_id
    yield "tcp_port", settings.port or settings.tls_port
    yield "server_time_usec", clock.unix_us()
    yield "uptime_in_seconds", uptime
    yield "uptime_in_days", uptime // 86400
    yield "hz", settings.hz
    yield "configured_hz", settings.hz
    yield "clients_hz", settings.hz
    yield "lru_clock", (clock.unix_ms() // 1000) & 0xFFFFFF
    yield "executable", MACHINE.files.abspath(sys.argv[0])
    yield "config_file", server.config.path or ""
    yield "io_threads_active", 0
    if settings.availability_zone or settings.dialect.shows_zone:
        yield "availability_zone", settings.availability_zone
    if server.stopping.in_progress:
        yield "shutdown_in_milliseconds", server.stopping.remaining_ms()
    addresses = "".join(f",bind={address}" for address in settings.bind)
    if settings.port:
        yield "listener0", f"name=tcp{addresses},port={settings.port}"
    if settings.unixsocket:
        yield "listener1", f"name=unix,bind={settings.unixsocket}"
    if settings.tls_port:
        yield "listener2", f"name=tls{addresses},port={settings.tls_port}"
    yield "hashslot_version", __version__
    yield "hashslot_build", "plain" if str(dispatch.__file__).endswith(".py") else "compiled"
    if settings.cluster_plain_port:
        yield "hashslot_plain_port", settings.cluster_plain_port
        yield "hashslot_client_port", settings.tls_port if settings.tls_cluster else settings.port
    yield "python_version", platform.python_version()


def _clients(server: Server) -> Iterator[Field]:
    clients = [client for client in server.sessions.by_id.values() if client.replica is None]
    blocked = sum(client.is_blocked() for client in clients)
    timed = sum(client.blocked is not None and client.blocked.deadline_ms is not None for client in clients)
    yield "connected_clients", len(clients)
    yield "cluster_connections", server.bus.connection_count() if server.bus is not None else 0
    yield "maxclients", server.settings.maxclients
    yield "client_recent_max_input_buffer", max((client.parser.buffered_bytes for client in clients), default=0)
    yield "client_recent_max_output_buffer", max((client.output_bytes() for client in clients), default=0)
    yield "blocked_clients", blocked
    yield "tracking_clients", len(server.tracking.clients)
    yield "pubsub_clients", sum(client.subscriptions is not None for client in clients)
    yield "watching_clients", sum(bool(client.watching) for client in clients)
    yield "clients_in_timeout_table", timed
    yield "total_watched_keys", server.watches.key_count
    yield "total_blocking_keys", len(server.blocking.waiters)
    yield (
        "total_blocking_keys_on_nokey",
        sum(any(each.if_gone for each in of_key) for of_key in server.blocking.waiters.values()),
    )
    if server.plain is not None:
        yield from server.plain.admission.info()
    reason, actions, remaining_ms = server.pauses.describe()
    yield "paused_reason", reason
    yield "paused_actions", actions
    yield "paused_timeout_milliseconds", remaining_ms


def _memory(server: Server) -> Iterator[Field]:
    memory = overview(server)
    used, peak, startup, allocator = memory.used, memory.peak, memory.startup, memory.allocator
    total = total_system_bytes()
    maximum = server.settings.maxmemory
    yield "used_memory", used
    yield "used_memory_human", human(used)
    yield "used_memory_rss", allocator.process
    yield "used_memory_rss_human", human(allocator.process)
    yield "used_memory_peak", peak
    yield "used_memory_peak_human", human(peak)
    yield "used_memory_peak_perc", f"{memory.peak_percentage:.2f}%"
    yield "used_memory_overhead", memory.overhead
    yield "used_memory_startup", startup
    yield "used_memory_dataset", memory.dataset
    yield "used_memory_dataset_perc", f"{memory.dataset_percentage:.2f}%"
    yield "allocator_allocated", allocator.allocated
    yield "allocator_active", allocator.active
    yield "allocator_resident", allocator.resident
    yield "allocator_muzzy", 0
    yield "total_system_memory", total
    yield "total_system_memory_human", human(total)
    scripting = server.scripting
    scripting.sweep()
    eval_vm, function_vm = scripting.eval_bytes(), scripting.functions.used_bytes()
    scripts, libraries = scripting.cached_bytes(), scripting.library_bytes()
    yield "used_memory_lua", eval_vm
    yield "used_memory_vm_eval", eval_vm
    yield "used_memory_lua_human", human(eval_vm)
    yield "used_memory_scripts_eval", scripts
    yield "number_of_cached_scripts", len(scripting.cache)
    yield "number_of_functions", len(scripting.functions.current.functions)
    yield "number_of_libraries", len(scripting.functions.current.libraries)
    yield "used_memory_vm_functions", function_vm
    yield "used_memory_vm_total", eval_vm + function_vm
    yield "used_memory_vm_total_human", human(eval_vm + function_vm)
    yield "used_memory_functions", libraries
    yield "used_memory_scripts", scripts + libraries
    yield "used_memory_scripts_human", human(scripts + libraries)
    yield "maxmemory", maximum
    yield "maxmemory_human", human(maximum)
    yield "maxmemory_policy", server.settings.maxmemory_policy
    yield "allocator_frag_ratio", f"{allocator.active / allocator.allocated:.2f}"
    yield "allocator_frag_bytes", allocator.active - allocator.allocated
    yield "allocator_rss_ratio", f"{allocator.resident / allocator.active:.2f}"
    yield "allocator_rss_bytes", allocator.resident - allocator.active
    yield "rss_overhead_ratio", f"{allocator.overhead_ratio:.2f}"
    yield "rss_overhead_bytes", allocator.overhead_bytes
    yield "mem_fragmentation_ratio", f"{allocator.fragmentation_ratio:.2f}"
    yield "mem_fragmentation_bytes", allocator.fragmentation_bytes
    yield "mem_not_counted_for_evict", server.memory_limit.not_counted_bytes()
    yield "mem_replication_backlog", memory.backlog
    yield "mem_total_replication_buffers", memory.backlog + memory.replicas
    yield "mem_replica_full_sync_buffer", 0
    yield "mem_replicas_repl_buffer", 0
    yield "mem_clients_slaves", memory.replicas
    yield "mem_clients_normal", memory.clients
    yield "mem_cluster_links", memory.cluster_links
    yield "mem_cluster_slot_import", 0
    yield "mem_cluster_slot_export", 0
    yield "mem_aof_buffer", server.aof.buffer_bytes
    yield "mem_allocator", "python"
    yield "mem_overhead_db_hashtable_rehashing", 0  # Tables grow one bucket at a time, without a second table.
    yield "active_defrag_running", 0
    yield "lazyfree_pending_objects", RECLAIMER.pending_objects
    yield "lazyfreed_objects", RECLAIMER.freed_objects


def _persistence(server: Server) -> Iterator[Field]:
    saving, loader = server.saving, server.loader
    saver = saving.saver
    child = saver.child
    disk_child = child if child is not None and child.kind is not ChildKind.AOF else None
    now_s = clock.unix_ms() // 1000
    yield "loading", int(server.loader.is_loading)
    yield "async_loading", int(loader.progress is not None and loader.progress.is_async)
    yield "current_cow_peak", child.cow_peak_bytes if child else 0
    yield "current_cow_size", child.cow_bytes if child else 0
    measured_ms = child.cow_updated_ms if child else 0
    yield "current_cow_size_age", (clock.monotonic_ms() - measured_ms) // 1000 if measured_ms else 0
    done, total = (child.keys_processed, child.keys_total) if child else (0, 0)
    yield "current_fork_perc", f"{100 * done / total if total else 0:.2f}"
    yield "current_save_keys_processed", done
    yield "current_save_keys_total", total
    yield "rdb_changes_since_last_save", server.keyspace.dirty
    yield "rdb_bgsave_in_progress", int(disk_child is not None)
    yield "rdb_last_save_time", saver.last_save_unix_s
    yield "rdb_last_bgsave_status", "ok" if saver.last_bgsave_ok else "err"
    yield "rdb_last_bgsave_time_sec", saver.last_bgsave_duration_s
    yield "rdb_current_bgsave_time_sec", now_s - saver.bgsave_started_unix_s if disk_child is not None else -1
    yield "rdb_saves", saver.saves
    yield "rdb_last_cow_size", saver.last_cow_bytes
    yield "rdb_last_load_keys_expired", loader.last_load.keys_expired
    yield "rdb_last_load_keys_loaded", loader.last_load.keys_loaded
    aof = server.aof
    rewrites = aof.rewrites
    yield "aof_enabled", int(aof.wants_effects)
    yield "aof_rewrite_in_progress", int(rewrites.is_in_progress)
    yield "aof_rewrite_scheduled", int(rewrites.scheduled)
    yield "aof_last_rewrite_time_sec", rewrites.last_duration_s
    yield "aof_current_rewrite_time_sec", now_s - rewrites.started_unix_s if rewrites.is_in_progress else -1
    yield "aof_last_bgrewrite_status", "ok" if rewrites.last_ok else "err"
    yield "aof_rewrites", rewrites.count
    yield "aof_rewrites_consecutive_failures", rewrites.consecutive_failures
    yield "aof_last_write_status", "ok" if aof.last_write_ok else "err"
    yield "aof_last_cow_size", saver.last_aof_cow_bytes
    yield "module_fork_in_progress", 0
    yield "module_fork_last_cow_size", 0
    yield "slot_migration_fork_in_progress", 0
    if server.settings.appendonly:
        yield "aof_current_size", aof.current_size
        yield "aof_base_size", aof.rewrite_base_size
        yield "aof_pending_rewrite", int(rewrites.scheduled)
        yield "aof_buffer_length", aof.buffer_bytes
        yield "aof_pending_bio_fsync", int(aof.sync_in_progress)
        yield "aof_delayed_fsync", aof.delayed_syncs
    if loader.progress is not None:
        progress = loader.progress
        percent = 100 * progress.loaded_bytes / progress.total_bytes if progress.total_bytes else 0.0
        yield "loading_start_time", progress.started_unix_s
        yield "loading_total_bytes", progress.total_bytes
        yield "loading_rdb_used_mem", 0
        yield "loading_loaded_bytes", progress.loaded_bytes
        yield "loading_loaded_perc", f"{percent:.2f}"
        yield "loading_eta_seconds", progress.eta_seconds()


def _threads(server: Server) -> Iterator[Field]:
    reads, writes = server.statistics.reads_processed, server.statistics.writes_processed
    yield "io_thread_0", f"clients={len(server.sessions.by_id)},reads={reads},writes={writes}"


def _stats(server: Server) -> Iterator[Field]:
    statistics, keyspace, meters = server.statistics, server.keyspace, server.meters
    replication = server.replication.engine
    yield "total_connections_received", statistics.connections_received
    yield "total_commands_processed", statistics.commands
    yield "instantaneous_ops_per_sec", int(meters["commands"].per_second())
    yield "total_net_input_bytes", statistics.net_input_bytes + statistics.net_repl_input_bytes
    yield "total_net_output_bytes", statistics.net_output_bytes + statistics.net_repl_output_bytes
    yield "total_net_repl_input_bytes", statistics.net_repl_input_bytes
    yield "total_net_repl_output_bytes", statistics.net_repl_output_bytes
    yield "total_net_cluster_slot_import_bytes", 0
    yield "total_net_cluster_slot_export_bytes", 0
    yield "instantaneous_input_kbps", f"{meters['input'].per_second() / 1024:.2f}"
    yield "instantaneous_output_kbps", f"{meters['output'].per_second() / 1024:.2f}"
    yield "instantaneous_input_repl_kbps", f"{meters['input_repl'].per_second() / 1024:.2f}"
    yield "instantaneous_output_repl_kbps", f"{meters['output_repl'].per_second() / 1024:.2f}"
    yield "rejected_connections", statistics.rejected_connections
    yield "sync_full", replication.full_sync.count
    yield "sync_partial_ok", replication.sync_partial_ok
    yield "sync_partial_err", replication.sync_partial_err
    yield "expired_subkeys", keyspace.expired_fields
    yield "expired_keys", keyspace.expired_keys
    yield "expired_fields", keyspace.expired_fields
    yield "expired_stale_perc", "0.00"
    yield "expired_time_cap_reached_count", statistics.expired_time_cap_reached
    yield "expire_cycle_cpu_milliseconds", statistics.expire_cycle_us // 1000
    yield "evicted_keys", keyspace.evicted_keys
    yield "evicted_clients", statistics.evicted_clients
    yield "evicted_scripts", statistics.evicted_scripts
    current_us = server.memory_limit.current_exceeded_us()
    yield "total_eviction_exceeded_time", (server.memory_limit.exceeded_us + current_us) // 1000
    yield "current_eviction_exceeded_time", current_us // 1000
    yield "keyspace_hits", keyspace.hits
    yield "keyspace_misses", keyspace.misses
    subscribers = server.channels.subscribers
    yield "pubsub_channels", len(subscribers[Kind.CHANNEL])
    yield "pubsub_patterns", len(subscribers[Kind.PATTERN])
    yield "pubsubshard_channels", len(subscribers[Kind.SHARD])
    yield "latest_fork_usec", server.saving.saver.last_fork_us
    yield "total_forks", server.saving.saver.total_forks
    yield "migrate_cached_sockets", len(server.migrate_connections)
    yield "slave_expires_tracked_keys", len(server.keyspace.own_expiries)
    for field in ("hits", "misses", "key_hits", "key_misses"):
        yield f"active_defrag_{field}", 0
    yield "total_active_defrag_time", 0
    yield "current_active_defrag_time", 0
    yield "tracking_total_keys", len(server.tracking.keys)
    yield "tracking_total_items", server.tracking.item_count
    yield "tracking_total_prefixes", len(server.tracking.prefixes)
    yield "unexpected_error_replies", statistics.internal_errors
    yield "total_error_replies", statistics.error_replies
    yield "dump_payload_sanitizations", statistics.dump_payload_sanitizations
    yield "total_reads_processed", statistics.reads_processed
    yield "total_writes_processed", statistics.writes_processed
    yield "io_threaded_reads_processed", 0
    yield "io_threaded_writes_processed", 0
    yield "io_threaded_freed_objects", 0
    yield "io_threaded_accept_processed", 0
    yield "io_threaded_poll_processed", 0
    yield "io_threaded_total_prefetch_batches", 0
    yield "io_threaded_total_prefetch_entries", 0
    yield "client_query_buffer_limit_disconnections", statistics.query_limit_disconnections
    yield "client_output_buffer_limit_disconnections", statistics.output_limit_disconnections
    yield "reply_buffer_shrinks", 0
    yield "reply_buffer_expands", 0
    yield "eventloop_cycles", statistics.passes
    yield "eventloop_duration_sum", statistics.passes_ns // 1000
    if is_shown("eventloop_duration_cmd_sum", server):  # The sum walks through all commands.
        yield "eventloop_duration_cmd_sum", sum(row.usec for row in server.commands.used_rows())
    passes, passes_ns = meters["passes"].per_second(), meters["passes_ns"].per_second()
    yield "instantaneous_eventloop_cycles_per_sec", round(passes)
    yield "instantaneous_eventloop_duration_usec", int(passes_ns / passes / 1000) if passes else 0
    yield "acl_access_denied_auth", statistics.denials.get(Reason.AUTH, 0)
    yield "acl_access_denied_cmd", statistics.denials.get(Reason.COMMAND, 0)
    yield "acl_access_denied_key", statistics.denials.get(Reason.KEY, 0)
    yield "acl_access_denied_channel", statistics.denials.get(Reason.CHANNEL, 0)
    yield "acl_access_denied_tls_cert", 0
    yield "acl_access_denied_db", statistics.denials.get(Reason.DATABASE, 0)


def _replication(server: Server) -> Iterator[Field]:
    server.replication.notice_end_of_link()
    yield from info_replication(
        server.replication.state, server.replication.feed, server.settings, clock.monotonic_ms()
    )


def _cpu(server: Server) -> Iterator[Field]:
    own = MACHINE.process.usage(resource.RUSAGE_SELF)
    children = MACHINE.process.usage(resource.RUSAGE_CHILDREN)
    yield "used_cpu_sys", f"{own.ru_stime:.6f}"
    yield "used_cpu_user", f"{own.ru_utime:.6f}"
    yield "used_cpu_sys_children", f"{children.ru_stime:.6f}"
    yield "used_cpu_user_children", f"{children.ru_utime:.6f}"
    yield "used_cpu_sys_main_thread", f"{own.ru_stime:.6f}"
    yield "used_cpu_user_main_thread", f"{own.ru_utime:.6f}"
    yield "used_active_time_main_thread", f"{server.statistics.passes_ns / 1e9:.6f}"


def _modules(server: Server) -> Iterator[Field]:
    yield from ()


def _command_stats(server: Server) -> Iterator[Field]:
    for row in server.commands.used_rows():
        each = row.usec / row.calls if row.calls else 0.0
        yield (
            f"cmdstat_{row.name.decode()}",
            f"calls={row.calls},usec={row.usec},usec_per_call={each:.2f},rejected_calls={row.rejected_calls},"
            f"failed_calls={row.failed_calls}",
        )


def _error_stats(server: Server) -> Iterator[Field]:
    for code, count in sorted(server.statistics.errors_by_code.items()):
        yield f"errorstat_{decode_text(code)}", f"count={count}"


def _latency_stats(server: Server) -> Iterator[Field]:
    percentiles = server.settings.latency_tracking_info_percentiles
    for row in server.commands.all_rows():
        if any(row.latencies):
            shares = [f"p{share:.6f}".rstrip("0").rstrip(".") for share in percentiles]
            values = [percentile_us(row.latencies, share) for share in percentiles]
            pairs = (f"{share}={value:.3f}" for share, value in zip(shares, values, strict=True))
            yield f"latency_percentiles_usec_{row.name.decode()}", ",".join(pairs)


def _cluster(server: Server) -> Iterator[Field]:
    yield "cluster_enabled", int(server.cluster is not None)


def _cluster_info(server: Server) -> Iterator[Field]:
    for line in info_lines(server.cluster, server.settings.dialect) if server.cluster is not None else ():
        field, _, value = line.partition(":")
        yield field, value


def _keyspace(server: Server) -> Iterator[Field]:
    for database in server.keyspace.databases:
        count = database.count_visible()
        if count:
            expiring = server.keyspace.hidden.count_visible_expiring(database.table)
            counts = f"keys={count},expires={expiring},avg_ttl={database.avg_ttl_ms}"
            yield (
                f"db{database.index}",
                counts + server.settings.dialect.expiring_hashes_field.format(expiring_hashes(database)),
            )


def _debug(server: Server) -> Iterator[Field]:
    statistics = server.statistics
    yield "eventloop_duration_aof_sum", statistics.aof_us
    yield "eventloop_duration_cron_sum", statistics.cron_ns // 1000
    yield "eventloop_duration_max", statistics.longest_pass_ns // 1000
    yield "eventloop_cmd_per_cycle_max", statistics.most_commands_in_pass


def _unsaved(server: Server) -> Iterator[Field]:
    """Yield the changes that the next start undoes."""
    yield "unsaved_directives", ",".join(server.config.unsaved())
    yield "unsaved_users", int(server.access.has_unsaved_changes())
    yield "snapshot_for_one_start", int(server.stop_snapshot.is_for_one_start)


SECTIONS: dict[bytes, tuple[str, Section]] = {
    b"server": ("Server", _server),
    b"clients": ("Clients", _clients),
    b"memory": ("Memory", _memory),
    b"persistence": ("Persistence", _persistence),
    b"threads": ("Threads", _threads),
    b"stats": ("Stats", _stats),
    b"replication": ("Replication", _replication),
    b"cpu": ("CPU", _cpu),
    b"modules": ("Modules", _modules),
    b"commandstats": ("Commandstats", _command_stats),
    b"errorstats": ("Errorstats", _error_stats),
    b"latencystats": ("Latencystats", _latency_stats),
    b"cluster": ("Cluster", _cluster),
    b"cluster_info": ("Cluster Info", _cluster_info),
    b"keyspace": ("Keyspace", _keyspace),
    b"debug": ("Debug", _debug),
    b"unsaved": ("Unsaved", _unsaved),
}
_NOT_DEFAULT = frozenset({b"commandstats", b"latencystats", b"cluster_info"})
_ONLY_BY_NAME = frozenset({b"debug", b"unsaved"})


def info_text(server: Server, wanted: set[bytes], plain: Callable[[str, object], object] | None = None) -> bytes:
    """Return the text of the named sections, in the order of the table.

    ``plain`` gives the value of each field for a client of the plain port, which gets no state of the cluster.
    """
    has_all = not wanted.isdisjoint((b"all", b"everything"))
    has_default = not wanted or b"default" in wanted
    hidden = _hidden(server.settings.compatible_with)
    texts = []
    for name, (title, fields) in SECTIONS.items():
        is_implied = name not in _ONLY_BY_NAME and (has_all or (has_default and name not in _NOT_DEFAULT))
        if (is_implied or name in wanted) and title not in hidden:
            shown: Iterable[Field] = fields(server)
            if plain is not None:
                shown = [] if fields is _cluster_info else [(field, plain(field, value)) for field, value in shown]
            lines = [f"{field}:{value}\r\n" for field, value in shown if field not in hidden]
            texts.append(f"# {title}\r\n" + "".join(lines))
    return encode_text("\r\n".join(texts))
