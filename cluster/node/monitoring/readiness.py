"""Decides whether the node passes the readiness probe, /ready.

A node that has restarted is not ready before it has the shard's data, and counts for its majority. A node stays ready
when another shard fails, or when its master is gone. Otherwise one failure would take all nodes out of a load balancer.
A spare (extensions/bootstrap/spares.py) is ready, although it serves no slot. Otherwise it would block rolling updates.
A node that has loaded its data is not ready before it has built its indexes (extensions/search/progress.py).
"""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.gossip.failure_detection.failure_detector import is_answering
from cluster.store.replication.state import LinkState

if TYPE_CHECKING:
    from cluster.node.server import Server


def reason_to_wait(server: Server) -> str | None:
    """Return why the node is not ready for clients, or None if it is."""
    reason = unmet_condition(server)
    if reason is None:
        return None if server.search is None else server.search.progress.reason_to_wait()
    return reason if server.bootstrap is None else server.bootstrap.problem() or reason


def unmet_condition(server: Server) -> str | None:
    """Return the first condition of readiness that the node does not meet, or None. Index builds do not count."""
    if server.stopping.in_progress or server.stopping.is_requested:
        return "the node is shutting down"
    if server.loader.is_loading or (server.bus is not None and not server.bus.has_started):
        return "the node is loading its data"
    if server.scripting.is_busy:
        return "a script is busy"
    if server.bootstrap is not None and server.bootstrap.engine.is_spare:
        return None
    for adapter in (server.bootstrap, server.sharing):
        if adapter is not None and (reason := adapter.reason_to_wait()) is not None:
            return str(reason)
    of_role = _of_replica if server.replication.state.is_replica else _of_master
    return of_role(server) or _of_cluster(server) or server.shard.reason_to_wait()


def _of_master(server: Server) -> str | None:
    if server.replication.state.is_superseded:
        return "this master has been replaced, and is about to become a replica"
    return None


def _of_replica(server: Server) -> str | None:
    stream = server.replication.state
    if stream.failed_command:
        return "this replica lacks a write of its master"
    if server.bootstrap is not None and (reason := server.bootstrap.zones.reason_to_wait()):
        return reason
    was_in_sync = stream.has_synchronised and stream.has_complete_data and server.settings.replica_serve_stale_data
    if stream.link_up or (was_in_sync and _has_lost_master(server)):
        return None
    return "this replica is not in sync with its master"


def _has_lost_master(server: Server) -> bool:
    """Return whether a replica without a link knows of no sign that its master runs."""
    if server.engine is None:
        return server.replication.state.link is not LinkState.TRANSFER
    master = server.engine.context.state.myself.master
    return master is None or not is_answering(server.engine.context, master)


def _of_cluster(server: Server) -> str | None:
    state = server.cluster
    if state is not None and not (state.health_clock.has_been_ok and state.size):
        return "the cluster has not been ok since this node started"
    return None
