"""The replication data in INFO.

Fields, order and conditions are those of the compatibility mode. Reading them changes nothing.

See Redis 7.0 server.c (genRedisInfoString, "replication").

``now_ms`` is monotonic; fields that end in ``_seconds`` are whole seconds.
"""

from __future__ import annotations

from cluster.base.resp.info_text import safe_item
from cluster.base.settings import Settings
from cluster.gossip.extensions.persistence_levels import my_persistence_level
from cluster.store.replication.feed import ReplicationFeed
from cluster.store.replication.replica import Replica, ReplicaState
from cluster.store.replication.server_view import ServerView
from cluster.store.replication.state import LinkState, ReplicationState

Field = tuple[str, object]
_SHOWN_CHARACTERS = 300


def info_replication(
    state: ReplicationState, feed: ReplicationFeed, settings: Settings, now_ms: int, *, lists_readers: bool = True
) -> list[Field]:
    """Return the fields of the section "replication" of INFO, in order.

    Readers of the stream come after the replicas and with port 0, so the first ``connected_slaves`` are replicas.
    """
    feed.settle()
    replicas = feed.counted_replicas()
    readers = [each for each in feed.replicas if each.is_reader and lists_readers]
    fields: list[Field] = [("role", "slave" if state.is_replica else "master")]
    if state.is_replica:
        fields += _as_replica(state, settings, now_ms)
    fields.append(("connected_slaves", len(replicas)))
    if settings.min_replicas_to_write and settings.min_replicas_max_lag:
        fields.append(("min_slaves_good_slaves", feed.good_replicas))
    fields += _replicas(replicas + readers, settings, now_ms)
    if settings.compat_mode.counts_second_channels:
        fields.append(("replicas_waiting_psync", 0))  # No replica gets its snapshot over a second connection.
    backlog = feed.backlog
    fields += [
        ("master_failover_state", state.failover.value),
        ("master_replid", state.replid),
        ("master_replid2", state.replid2),
        ("master_repl_offset", state.master_repl_offset),
        ("second_repl_offset", state.second_repl_offset),
        ("repl_backlog_active", int(backlog is not None)),
        ("repl_backlog_size", settings.repl_backlog_size),
        ("repl_backlog_first_byte_offset", backlog.first_byte_offset if backlog is not None else 0),
        ("repl_backlog_histlen", backlog.histlen if backlog is not None else 0),
    ]
    if state.lost_writes:
        fields.append(("lost_writes", state.lost_writes))
    return fields


def _as_replica(state: ReplicationState, settings: Settings, now_ms: int) -> list[Field]:
    client = state.master or state.cached_master
    fields: list[Field] = [
        ("master_host", state.master_host),
        ("master_port", state.master_port),
        ("master_link_status", "up" if state.link_up else "down"),
        (
            "master_last_io_seconds_ago",
            (now_ms - state.master.last_interaction_ms) // 1000 if state.master is not None else -1,
        ),
        ("master_sync_in_progress", int(state.link is LinkState.TRANSFER)),
        ("slave_read_repl_offset", client.read_offset if client is not None else 1),
        ("slave_repl_offset", client.applied_offset if client is not None else 1),
    ]
    transfer = state.transfer
    if state.link is LinkState.TRANSFER and transfer is not None:
        share = 100.0 * transfer.read_bytes / transfer.total_bytes if transfer.total_bytes else 0.0
        fields += [
            ("master_sync_total_bytes", transfer.total_bytes),
            ("master_sync_read_bytes", transfer.read_bytes),
            ("master_sync_left_bytes", transfer.total_bytes - transfer.read_bytes),
            ("master_sync_perc", f"{share:.2f}"),
            ("master_sync_last_io_seconds_ago", (now_ms - transfer.last_io_ms) // 1000),
        ]
    if not state.link_up:
        down_s = (now_ms - state.down_since_ms) // 1000 if state.down_since_ms is not None else -1
        fields.append(("master_link_down_since_seconds", down_s))
    fields += [
        ("slave_priority", settings.replica_priority),
        ("slave_read_only", int(settings.replica_read_only)),
        ("replica_announced", int(settings.replica_announced)),
    ]
    if state.failed_command:
        fields.append(("replica_failed_command", _in_one_line(state.failed_command.decode("latin-1").lower())))
    if state.failed_snapshot and not state.link_up:
        fields.append(("replica_failed_snapshot", _in_one_line(state.failed_snapshot)))
    return fields


def info_for_sentinels(state: ReplicationState, settings: Settings, server_view: ServerView) -> list[Field]:
    """Return the fields by which Sentinels choose a replica. Servers that none monitors spare their cost."""
    if not server_view.is_monitored():
        return []
    fields: list[Field] = [("persistence_level", my_persistence_level(settings))]
    if state.is_replica and (history := str(server_view.history())):
        fields.append(("replica_history", history))
    if state.is_replica and state.has_whole_stream:
        fields.append(("replica_has_whole_stream", 1))
    return fields


def _in_one_line(text: str) -> str:
    """Return printable ASCII without ``=``, by which clients would split the value."""
    return "".join(char if " " <= char <= "~" and char != "=" else "?" for char in text[:_SHOWN_CHARACTERS])


def _replicas(replicas: list[Replica], settings: Settings, now_ms: int) -> list[Field]:
    fields: list[Field] = []
    for replica in replicas:
        if not replica.state.info_name:
            continue
        lag_s = (now_ms - replica.ack_ms) // 1000 if replica.state is ReplicaState.ONLINE else 0
        port = 0 if replica.is_reader else replica.announced.listening_port
        fields.append(
            (
                f"slave{len(fields)}",
                f"ip={safe_item(replica.host)},port={port},state={replica.state.info_name},"
                f"offset={replica.acknowledged_offset},lag={lag_s}{settings.compat_mode.replica_type_field}",
            )
        )
    return fields
