"""A durable shard whose nodes have plain ports."""

from __future__ import annotations

from typing import Any

from tests.support.durable import DurableCluster
from tests.support.ports import lease_port
from tests.support.servers import Server
from tests.support.wire import RawConnection


class PlainShard(DurableCluster):
    """One master and its replicas. Keyword arguments are directives."""

    def __init__(self, replicas: int = 2, **directives: Any) -> None:
        super().__init__(1, replicas, **directives)
        self.plain_ports: dict[Server, int] = {}
        for node in self.nodes:
            lease = lease_port()
            self._stack.callback(lease.release)
            self.plain_ports[node] = node.directives["cluster-plain-port"] = lease.port

    def plain(self, node: Server) -> RawConnection:
        """Connect to the plain port of a node."""
        return RawConnection(self.plain_ports[node], tls=node.tls.client_context() if node.tls else None)
