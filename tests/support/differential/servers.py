"""The two servers of the differential tests: a node of this package and a real Redis server."""

from __future__ import annotations

from types import TracebackType
from typing import Any, Self

from cluster.base.compat.table import REDIS_7_0, REDIS_8_0, VALKEY_9_1
from tests.support.servers import Kind, OurNode, Server, make_server
from tests.support.waiting import eventually

REAL_KIND: dict[str, Kind] = {REDIS_7_0: "real", REDIS_8_0: "redis-8.0", VALKEY_9_1: "valkey-9.1"}


def both_servers(compat_mode: str, **directives: Any) -> list[Server]:
    """Create a node and the real server that it must answer like, without starting them."""
    return [OurNode(compatible_with=compat_mode, **directives), make_server(REAL_KIND[compat_mode], **directives)]


def release_of(server: Server) -> str:
    """Return the exact release of a running server, such as valkey-9.1.0, for tests of what differs by patch level."""
    info = server.info("server")
    return f"valkey-{info['valkey_version']}" if "valkey_version" in info else f"redis-{info['redis_version']}"


class BothServers:
    """A context in which both servers run with the same settings. The node comes first in ``servers``.

    Active expiry is off. So both delete an expired key at the same step, when a command accesses it.
    """

    def __init__(self, *, cluster: bool = False, compat_mode: str = REDIS_7_0, **directives: Any) -> None:
        self.cluster = cluster
        self.compat_mode = compat_mode
        self.servers = both_servers(compat_mode, cluster=cluster, **directives)

    def __enter__(self) -> Self:
        try:
            for server in self.servers:
                server.start()
                if self.cluster:
                    server.call("CLUSTER", "ADDSLOTSRANGE", 0, 16383)
                    eventually(lambda server=server: server.cluster_info()["cluster_state"] == "ok")  # type: ignore[misc]
                server.call("DEBUG", "SET-ACTIVE-EXPIRE", 0)
            self.connect()
        except BaseException:
            self.close()
            raise
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def connect(self) -> None:
        """Connect to the servers. Called when both are up."""

    def close(self) -> None:
        """End both servers. Subclasses close their connections before."""
        for server in self.servers:
            server.close()
