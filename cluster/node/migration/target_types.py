"""Detects data types that a Valkey target lacks, since it silently closes the link on an unknown command."""

from __future__ import annotations

from typing import TYPE_CHECKING

from cluster.node.peer_commands import PeerConnection
from cluster.store.persistence.added_types import ADDED_TYPES, AddedType, met_types, types_in_info

if TYPE_CHECKING:
    from cluster.node.server import Server


async def ask_for_lacked_types(server: Server, host: str, port: int) -> frozenset[AddedType]:
    """Return the types whose values the target cannot load. Raises OSError.

    No Valkey reads a type that is not portable. A portable one, such as JSON, needs a module, so the target is asked
    for its modules if this node has ever held such a value. A target that refuses INFO is assumed to have them.
    """
    not_portable = frozenset(kind for kind in ADDED_TYPES if not kind.is_portable)
    needing_module = {kind for kind in met_types if kind.is_portable}
    if not needing_module:
        return not_portable
    with await PeerConnection.open(server, host, port, uses_tls=server.settings.tls_replication) as target:
        (info,) = await target.ask((b"INFO", b"modules"))
    without_module = needing_module - types_in_info(info) if isinstance(info, bytes) else set()
    return not_portable | without_module
