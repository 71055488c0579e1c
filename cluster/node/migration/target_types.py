"""Detects data types that a Valkey target lacks, since it silently closes the link on an unknown command."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.node.replication.peer_commands import PeerConnection
from cluster.persistence.added_types import ADDED_TYPES, AddedType, met_types, types_in_info

if TYPE_CHECKING:
    from cluster.node.server import Server


async def ask_for_lacked_types(server: Server, host: str, port: int) -> frozenset[AddedType]:
    """Return the types that the target cannot hold. If it does not tell, it gets the values. Raises OSError."""
    lacked = {kind for kind in ADDED_TYPES if not kind.is_portable}
    if doubtful := met_types - lacked:
        with await PeerConnection.open(server, host, port, uses_tls=server.settings.tls_replication) as target:
            (info,) = await target.ask((b"INFO", b"modules"))
        if isinstance(info, bytes):
            lacked |= doubtful - types_in_info(info)
    return frozenset(lacked)
