"""The metrics that redis_exporter 1.45 would report for this node, with its names, types and labels."""

from __future__ import annotations

from collections import Counter
from collections.abc import Mapping
from typing import TYPE_CHECKING, Final

from cluster.base import clock
from cluster.base.resp.info_text import safe_name
from cluster.base.settings import decode_text
from cluster.commands.management.cluster_reports import info_lines
from cluster.node.metrics.exporter_names import BEGINNINGS, beginning
from cluster.node.metrics.page import Page, labels
from cluster.node.monitoring.info import section_fields
from cluster.store.replication.info import info_replication
from cluster.store.replication.replica import Replica, ReplicaState
from cluster.store.sessions.statistics import percentile_us

if TYPE_CHECKING:
    from cluster.node.server import Server

_SECTIONS: Final = (b"server", b"clients", b"memory", b"persistence", b"stats", b"cpu", b"cluster")
_NUMBERS: Final = {"ok": "1", "err": "0", "fail": "0"}
_INSTANCE_LABELS: Final = (
    "role redis_version redis_build_id redis_mode os maxmemory_policy tcp_port run_id process_id".split()  # noqa: SIM905
)
_EMPTY_DATABASES_MAX: Final = 16
_PERCENTILES_MAX: Final = 10


def add_exporter_metrics(page: Page, server: Server) -> None:
    """Add all that the exporter reports without options, except the metrics about the exporter itself."""
    fields: dict[str, str] = {}
    if server.sentinel is None:
        for section in _SECTIONS:
            fields.update(section_fields(server, section))
        replication = server.replication
        of_replication = info_replication(replication.state, replication.feed, server.settings, clock.monotonic_ms())
        fields.update([(field, str(value)) for field, value in of_replication])
        for add in (_add_settings, _add_commands, _add_databases, _add_slow_events, _add_replicas, _add_cluster):
            add(page, server)
        if replication.state.is_replica:
            _add_master(page, fields)
    else:
        from cluster.node.metrics import sentinel  # noqa: PLC0415 - A node starts without Sentinel's modules.

        fields = sentinel.all_info_fields(server)
        sentinel.add_monitored_masters(page, server.sentinel)
    page.parts += [
        f"{BEGINNINGS[field]}{_NUMBERS.get(value, value)}\n" for field, value in fields.items() if field in BEGINNINGS
    ]
    started_s = (clock.system_unix_ms() - clock.monotonic_ms() + server.started_ms) // 1000
    instance = labels(**{name: fields.get(name, "") for name in _INSTANCE_LABELS})
    page.add("redis_up", "Always 1. For a node that is down, Prometheus has up.", 1)
    page.add("redis_instance_info", "Information about the node.", {instance: 1})
    page.add("redis_start_time_seconds", "Unix time of the start.", started_s)
    page.add("redis_latest_fork_seconds", "Duration of the last fork.", int(fields["latest_fork_usec"]) / 1e6)


def _add_settings(page: Page, server: Server) -> None:
    settings = server.settings
    page.add("redis_config_io_threads", "The threads that serve clients.", 1)
    page.add("redis_config_maxclients", "The directive maxclients.", settings.maxclients)
    page.add("redis_config_maxmemory", "The directive maxmemory.", settings.maxmemory)


def _add_commands(page: Page, server: Server) -> None:
    cmds = {labels(cmd=cmd.name.decode()): cmd for cmd in server.commands.used_rows()}
    for name, meaning, series in (
        ("total", "Calls", {cmd_label: cmd.calls for cmd_label, cmd in cmds.items()}),
        ("duration_seconds_total", "Time", {cmd_label: cmd.usec / 1e6 for cmd_label, cmd in cmds.items()}),
        ("rejected_calls_total", "Refused calls", {cmd_label: cmd.rejected_calls for cmd_label, cmd in cmds.items()}),
        ("failed_calls_total", "Calls with an error", {cmd_label: cmd.failed_calls for cmd_label, cmd in cmds.items()}),
    ):
        page.add(f"redis_commands_{name}", f"{meaning} of each command.", series, "counter")
    # The exporter has percentages in the label, where Prometheus expects fractions.
    shares = {share: f',quantile="{share:g}"}}' for share in server.settings.latency_tracking_info_percentiles}
    quantiles = list(shares.items())[:_PERCENTILES_MAX]
    summary: dict[str, float] = {}
    for cmd_label, cmd in cmds.items():
        if cmd.latencies:
            for share, quantile in quantiles:
                summary[cmd_label[:-1] + quantile] = round(percentile_us(cmd.latencies, share), 3)
            summary[f"_sum{cmd_label}"], summary[f"_count{cmd_label}"] = cmd.usec, cmd.calls
    page.add("redis_latency_percentiles_usec", "Percentiles of the duration of each command.", summary, "summary")
    errors: Counter[str] = Counter()
    for code, count in server.statistics.errors_by_code.items():
        errors[labels(err=safe_name(decode_text(code)))] += count
    page.add("redis_errors_total", "Error replies by their code.", errors, "counter")


def _add_databases(page: Page, server: Server) -> None:
    keyspace = server.keyspace
    keys = {f'{{db="db{index}"}}': 0 for index in range(min(len(keyspace.databases), _EMPTY_DATABASES_MAX))}
    expiring, lifetimes = keys.copy(), {}
    for index, database in keyspace.used.items():
        if count := database.count_visible():
            db = f'{{db="db{index}"}}'
            keys[db], expiring[db] = count, keyspace.hidden.count_visible_expiring(database.table)
            lifetimes[db] = database.avg_ttl_ms / 1000
    page.add("redis_db_keys", "Keys of each database.", keys)
    page.add("redis_db_keys_expiring", "Keys with an expiry time.", expiring)
    page.add("redis_db_avg_ttl_seconds", "Mean time until the keys expire.", lifetimes)


def _add_slow_events(page: Page, server: Server) -> None:
    entries = server.slow_log.entries
    last_id, last_us = (entries[0].entry_id, entries[0].amount) if entries else (0, 0)
    page.add("redis_slowlog_length", "Entries of the slow log.", len(entries))
    page.add("redis_slowlog_last_id", "Id of the last entry of the slow log.", last_id)
    page.add("redis_last_slow_execution_duration_seconds", "Duration of that entry.", last_us / 1e6)
    spikes = {labels(event_name=name.decode()): each.samples[-1] for name, each in server.latency.events.items()}
    page.add("redis_latency_spike_last", "Unix time of the last spike.", {name: at for name, (at, _) in spikes.items()})
    durations = {name: duration_ms / 1000 for name, (_, duration_ms) in spikes.items()}
    page.add("redis_latency_spike_duration_seconds", "Duration of the last spike.", durations)


def labelled_replicas(server: Server) -> dict[str, Replica]:
    """Return the replicas that INFO counts, by their labels."""
    return {
        labels(slave_ip=each.host, slave_port=each.announced.listening_port, slave_state=each.state.info_name): each
        for each in server.replication.feed.counted_replicas()
        if each.state.info_name
    }


def _add_replicas(page: Page, server: Server) -> None:
    replicas, now_ms = labelled_replicas(server).items(), clock.monotonic_ms()
    offsets = {name: each.acknowledged_offset for name, each in replicas}
    lags = {name: (now_ms - each.ack_ms) // 1000 if each.state is ReplicaState.ONLINE else 0 for name, each in replicas}
    page.add("redis_connected_slave_offset_bytes", "Offset that a replica has acknowledged.", offsets)
    page.add("redis_connected_slave_lag_seconds", "Time since a replica's last acknowledgement.", lags)


def _add_master(page: Page, fields: Mapping[str, str]) -> None:
    address = {name: fields[name] for name in ("master_host", "master_port")}
    master = labels(**address)
    page.add(
        "redis_slave_info", "Information about a replica.", {labels(**address, read_only=fields["slave_read_only"]): 1}
    )
    page.add("redis_master_link_up", "1 while the link is up.", {master: fields["master_link_status"] == "up"})
    for field in ("master_last_io_seconds_ago", "master_sync_in_progress", "slave_repl_offset"):
        page.add(f"redis_{field}", f"The field {field}.", {master: int(fields[field])})


def _add_cluster(page: Page, server: Server) -> None:
    """Add each line of CLUSTER INFO that begins with ``cluster_`` and has a number."""
    if server.cluster is None or server.bus is None:
        return
    for line in [*info_lines(server.cluster, server.settings.compat_mode), *server.bus.token_info().split()]:
        field, _, value = line.partition(":")
        value = _NUMBERS.get(value, value)
        if field.startswith("cluster_") and value.isdecimal():
            page.parts.append(f"{BEGINNINGS.get(field) or beginning(field.replace('-', '_'))}{value}\n")
