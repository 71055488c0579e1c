"""CLUSTER EVENTS and CLUSTER MONITOR, for ``redis-cluster-cli history``, ``watch`` and ``monitor``."""

from __future__ import annotations

from typing import Final

from cluster.base import clock, errors
from cluster.base.errors import CommandError
from cluster.base.resp.encode import array, bulk, bulk_array, integer
from cluster.store.sessions.metadata import Metadata
from cluster.store.sessions.registry import command
from cluster.store.sessions.session import Session

_EVENTS: Final = Metadata(
    -2,
    "admin noscript loading stale",
    docs={
        "summary": "Returns the recent failovers, slot migrations and membership changes that this node has seen.",
        "since": "7.0.0",
        "group": "cluster",
        "complexity": "O(N) where N is the number of events",
    },
    permissions=["cluster|nodes", "client|list"],  # The events name users and the addresses of clients.
)
_MONITOR: Final = Metadata(
    -2,
    "admin noscript loading stale",
    docs={
        "summary": "Streams the messages that this node sends and receives on the cluster bus.",
        "since": "7.0.0",
        "group": "cluster",
        "complexity": "O(1)",
    },
    permissions=["monitor"],
)


@command("cluster|events", metadata=_EVENTS)
def cluster_events(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER EVENTS [version]: reply with the Unix time in ms, the version of the events, and their lines.

    If the client names the current version, the reply has no lines.
    """
    server = client.server
    if server.events is None:
        raise CommandError(errors.CLUSTER_DISABLED)
    if len(argv) > 3:
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    server.events.check()
    version = f"{server.run_id}-{server.events.journal.revision}".encode()
    lines = [] if argv[2:] == [version] else server.events.journal.lines()
    return array([integer(clock.system_unix_ms()), bulk(version), bulk_array(lines)])


@command("cluster|monitor", metadata=_MONITOR)
def cluster_monitor(client: Session, argv: list[bytes]) -> bytes:
    """Handle CLUSTER MONITOR [HEARTBEATS]: reply with the node's id and Unix time in microseconds, then stream."""
    server = client.server
    if server.cluster is None or server.bus_monitor is None:
        raise CommandError(errors.CLUSTER_DISABLED)
    if len(argv) > 3 or (len(argv) == 3 and argv[2].lower() != b"heartbeats"):
        raise errors.subcommand_syntax_error(argv[0], argv[1])
    if client.in_exec or client.replica is not None or client.is_master_link:
        raise CommandError(b"ERR CLUSTER MONITOR isn't allowed in a transaction or on a replication link")
    client.is_monitor = True
    server.bus_monitor.add(client.id, with_heartbeats=len(argv) == 3)
    return array([bulk(server.cluster.myself.node_id.encode()), integer(clock.system_unix_us())])
