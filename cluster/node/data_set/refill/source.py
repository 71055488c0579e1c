"""The replica's side of a refill. ``REPLCONF REFILL STATUS`` describes its data, and ``BEGIN`` starts a backup."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base import clock
from cluster.base.resp.info_text import info_line
from cluster.slots.ranges import bits_to_ranges
from cluster.store.replication.history import ReplicationHistory
from cluster.store.replication.refill import ABSENT_MS
from cluster.store.replication.state import ALTERED

if TYPE_CHECKING:
    from cluster.node.server import Server


def offers_data(server: Server) -> bool:
    """Return whether this replica has a complete data set of the master that it follows.

    A server that REPLICAOF has just pointed at a master is meant to lose its data, and must not pass it on. Nor
    may the deletions or the evictions of a replica replace keys that its master has saved.
    """
    state, cluster = server.replication.state, server.cluster
    if not server.loader.is_replica() or state.failed_command or state.data_source == ALTERED:
        return False
    if cluster is None:
        is_starting = server.data.starting_files is not None
        is_of_master = state.data_source == state.master_address or is_starting
    else:
        is_of_master = server.engine is not None and not server.engine.context.has_foreign_data()
    is_complete = state.has_complete_data or server.data.history_tracker.is_as_loaded
    return is_of_master and (is_complete or server.loader.is_loading)


def may_deliver(server: Server) -> bool:
    """Return whether a master may refill from this node. A master of a cluster offers its data to its predecessor."""
    return offers_data(server) or _is_cluster_master(server)


def _is_cluster_master(server: Server) -> bool:
    return server.cluster is not None and server.cluster.myself.is_master and server.cluster.rules.can_lose_data


def _claims(server: Server) -> str:
    """Return a word for each owner of slots: its config epoch and the ranges that it claims, separated by commas."""
    cluster = server.cluster
    if cluster is None or not _is_cluster_master(server):
        return ""
    claims = [(node.config_epoch, node.slot_bits & ~cluster.not_claimed) for node in cluster.nodes.values()]
    return " ".join(",".join(map(str, [epoch, *bits_to_ranges(slots)])) for epoch, slots in claims if slots)


def _received_history(server: Server) -> ReplicationHistory | None:
    """Return the history of a full sync that this replica has received whole and not yet loaded, or else None.

    Suppose that B is behind the files of master A, and receives A's newer data just before A crashes. A must wait for
    that data, although B does not have it in memory yet. The history is unknown if the snapshot names no position,
    and also if it came from A's disk: A then streams further writes without waiting for B's load.
    """
    transfer = server.replication.state.transfer
    if transfer is None or not transfer.is_received:
        return None
    if not server.loader.is_loading and clock.monotonic_ms() - transfer.last_io_ms > ABSENT_MS // 2:
        return None  # The fsync of the snapshot may outlast A's wait. Then B's old data is better than none.
    return transfer.history if transfer.history.position and not transfer.total_bytes else ReplicationHistory()


def status(server: Server) -> str:
    """Return the fields that ``parse_report`` reads."""
    replication, myself = server.replication, server.cluster and server.cluster.myself
    is_busy = server.loader.is_loading or server.scripting.is_busy
    if not is_busy:
        replication.finish_stream()
        replication.notice_end_of_link()
    # After a power cut of the master's host, the link stays up until a retransmission gets a reset.
    is_linked = replication.state.link_up and not replication.is_link_retransmitting()
    history = (
        server.data.history_tracker.present()
        if server.data.starting_files is None
        else server.data.starting_files.history
    )
    received = _received_history(server)
    loads_full_sync = received is not None
    data_bytes = server.keyspace.table_bytes()
    fields = {
        "role": "slave" if server.loader.is_replica() else "master",
        "loading": int(is_busy or loads_full_sync),
        "master_link_status": "up" if is_linked else "down",
        "busy": int(server.scripting.is_busy or (loads_full_sync and not server.loader.is_loading)),
        "replica_history": received or history or "",
        "offer": int(loads_full_sync or may_deliver(server)),
        "has_keys": int(replication.has_keys()),
        "data_bytes": min(data_bytes, server.settings.maxmemory or data_bytes),
        "node_id": myself.node_id if myself else "",
        "master_id": myself.master.node_id if myself and myself.master else "",
        "claims": _claims(server),
        "known_ids": " ".join(server.cluster.nodes) if server.cluster and _is_cluster_master(server) else "",
    }
    return "".join(info_line(name, value) for name, value in fields.items())
