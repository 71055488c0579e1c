"""The replica's side of a refill. ``REPLCONF REFILL STATUS`` describes its data, and ``BEGIN`` starts a backup."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.base.resp.info_text import info_line

if TYPE_CHECKING:
    from cluster.node.server import Server


def offers_data(server: Server) -> bool:
    """Return whether this replica has a complete data set of the master that it follows.

    A server that REPLICAOF has just pointed at a master is meant to lose its data, and must not pass it on. Nor
    may the deletions or the evictions of a replica replace keys that its master has saved.
    """
    state, cluster = server.replication.state, server.cluster
    if not server.loader.is_replica() or state.failed_command or state.is_altered:
        return False
    if cluster is None:
        is_of_master = state.has_synchronised or not server.data.refill.has_changed_master
    else:
        is_of_master = server.engine is not None and not server.engine.context.has_foreign_data()
    is_complete = state.has_complete_data or server.data.history_tracker.is_as_loaded
    return is_of_master and (is_complete or server.loader.is_loading)


def status(server: Server) -> str:
    """Return the fields that ``parse_report`` reads."""
    replication, myself = server.replication, server.cluster and server.cluster.myself
    is_busy = server.loader.is_loading or server.scripting.is_busy
    if not is_busy:
        replication.finish_stream()
    history = (
        server.data.history_tracker.present() if server.data.refill.files is None else server.data.refill.files.history
    )
    data_bytes = server.keyspace.table_bytes()
    fields = {
        "role": "slave" if server.loader.is_replica() else "master",
        "loading": int(is_busy),
        "master_link_status": "up" if replication.state.link_up else "down",
        "replica_history": history or "",
        "offer": int(offers_data(server)),
        "has_keys": int(replication.has_keys()),
        "data_bytes": min(data_bytes, server.settings.maxmemory or data_bytes),
        "node_id": myself.node_id if myself else "",
        "master_id": myself.master.node_id if myself and myself.master else "",
    }
    return "".join(info_line(name, value) for name, value in fields.items())
