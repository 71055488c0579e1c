"""The plain port of a node: its connections, and whether the cluster has the one shard that the port needs."""

from __future__ import annotations

import socket
from typing import TYPE_CHECKING, Final

from cluster.node.plain.sentinel import SentinelFace
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.node.server import Server

_NEEDS: Final = b"ERR The plain port needs one shard that owns all slots, but "
NO_SLOTS: Final = _NEEDS + b"this cluster has slots without an owner. See redis-cluster-cli create"
SEVERAL_SHARDS: Final = _NEEDS + b"this cluster has several shards"
OPEN_SLOTS: Final = _NEEDS + b"slots are being moved. See redis-cluster-cli check"
OUTSIDE_OF_SHARD: Final = _NEEDS + b"this node is not in that shard"


class PlainPort:
    """The plain port of one server."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self.sentinel = SentinelFace(server)

    def refusal(self) -> bytes | None:
        """Return the error for plain clients, None if this node is in a shard that owns all slots and moves none."""
        cluster = self._server.cluster
        owner = None if cluster is None else cluster.owners[0]
        if cluster is None or owner is None or owner.slot_count != SLOT_COUNT:
            owners = 0 if cluster is None else sum(node.slot_count > 0 for node in cluster.nodes.values())
            return SEVERAL_SHARDS if owners > 1 else NO_SLOTS
        if owner is not cluster.myself and not cluster.myself.is_replica:
            return OUTSIDE_OF_SHARD
        return OPEN_SLOTS if cluster.migrating or cluster.importing or cluster.has_open_move else None

    def admit(self, sock: socket.socket, address: str) -> None:
        """Take a connection that has passed maxclients, protected mode and the TLS handshake. Raises OSError.

        ``address`` is that of the client, or empty if the socket must be asked.
        """
        self._server.reactor.adopt(sock, address).is_plain = True

    def on_role_change(self) -> None:
        """Take note that this node has become a master, or follows another master."""
