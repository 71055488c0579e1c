"""Makes a migration's source wait for the replicas of a Valkey target, which does not wait for them itself.

The source reads ``INFO replication`` on a second connection, until the healthy replicas have acknowledged the offset of
the first reply. A replica is healthy if it is online, and was heard within a node timeout.

If the target does not report them, the migration fails, unless the target has no replica.
"""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Final

import trio

from cluster.node.peer_commands import PeerConnection
from cluster.node.tls.socket import text_of

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.migration_effects import Link

_POLL_S: Final = 0.05
_OFFSET: Final = re.compile(rb"^master_repl_offset:(\d{1,19})", re.MULTILINE)
_REPLICA: Final = re.compile(rb"^slave\d+:.*,port=[1-9]\d*,state=online,offset=(\d{1,19}),lag=(\d{1,19})", re.MULTILINE)


def have_acknowledged(info: bytes, offset: int, node_timeout_ms: int) -> bool:
    """Return whether all healthy replicas in a reply to INFO have this offset. Readers have port 0."""
    silence_s = max(node_timeout_ms // 1000, 2)  # A replica acknowledges once a second, and ``lag`` is rounded.
    return all(int(acked) >= offset or int(lag_s) > silence_s for acked, lag_s in _REPLICA.findall(info))


async def wait_for_replicas(server: Server, link: Link, host: str, port: int) -> None:
    """Wait until the replicas of the master at this address have caught up, or end the link."""
    settings, offset = server.settings, None
    try:
        with await PeerConnection.open(server, host, port, uses_tls=settings.tls_replication) as target:
            while True:
                (info,) = await target.ask((b"INFO", b"replication"))
                if not isinstance(info, bytes) or (found := _OFFSET.search(info)) is None:
                    if server.cluster and (node := server.cluster.find(link.peer_id)) and node.replicas:
                        link.failure = f"The target does not report its replicas in INFO: {str(info)[:200]}"
                    return
                offset = int(found[1]) if offset is None else offset
                if have_acknowledged(info, offset, settings.cluster_node_timeout):
                    return
                await trio.sleep(_POLL_S)
    except OSError as problem:
        link.lost = f"Unable to ask the target for its replicas: {text_of(problem)}"
