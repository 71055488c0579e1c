"""One durable shard with plain ports, for applications that cannot use a cluster. See docs/reference/plain-port.md."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any, Unpack

from hashslot.clusters import Cluster
from hashslot.directives import quoted, word_of
from hashslot.errors import StartError
from hashslot.libraries import Endpoint, sentinel_client, sentinel_url
from hashslot.lifecycle import Options
from hashslot.server import Server
from hashslot.topology import AnyServer

if TYPE_CHECKING:
    import redis


class Shard(Cluster):
    """A durable shard, with one master and ``replicas`` replicas. It commits each write to a majority of these nodes.

    Each node has a second port for standalone clients, its plain port, on which it looks like the master. The plain
    ports also answer as Sentinels, under the name ``service_name``. The set's URLs, addresses and clients use the plain
    ports. The servers in ``nodes`` use the ordinary client ports, where they answer as nodes of a cluster.
    """

    def __init__(
        self,
        replicas: int = 2,
        *,
        service_name: str = "mymaster",
        plain_port: int | None = None,
        **options: Unpack[Options],
    ) -> None:
        if not re.fullmatch(r"[^\s,'\"]+", service_name):
            raise ValueError("the name of a master must be one word, without commas or quotes")
        super().__init__(1, replicas, **options)
        self._require_hashslot("a plain port")
        self.service_name = word_of(self._settings, "cluster-plain-name") or service_name
        self._first_plain_port = plain_port
        self._plain_ports: list[int] = []

    def _check_directives(self, count: int) -> None:
        super()._check_directives(count)
        if "cluster-plain-port" in self._settings:
            raise StartError("the directive cluster-plain-port cannot be used: give the option plain_port instead")

    def _reserve_ports(self, count: int) -> list[int]:
        if self._first_plain_port:
            self._plain_ports = self._lease(count, self._first_plain_port)
            return super()._reserve_ports(count)
        ports = super()._reserve_ports(2 * count)
        self._plain_ports = ports[count:]
        return ports[:count]

    def _ports_by_name(self) -> dict[str, int]:
        return {**super()._ports_by_name(), **{f"plain {node.name}": self.plain(node).port for node in self.nodes}}

    def _inherit_ports(self, names: list[str]) -> list[int]:
        self._plain_ports = super()._inherit_ports([f"plain {name}" for name in names])
        return super()._inherit_ports(names)

    def _own_directives(self, server: Server) -> dict[str, Any]:
        return {
            **super()._own_directives(server),
            "durable-writes": True,
            "cluster-plain-port": self.plain(server).port,
            "cluster-plain-name": quoted(self.service_name),
        }

    @property
    def _is_durable(self) -> bool:
        return word_of(self._settings, "durable-writes") != "no"

    # Roles --------------------------------------------------------------------------------------------------

    def node(self, name: AnyServer | None = None) -> Server:
        """Return the server with this name, address or port, which can also be its plain port."""
        for node, port in zip(self.nodes, self._plain_ports, strict=False):
            if str(name) in (str(port), f"{node.host}:{port}"):
                return node
        return super().node(name)

    @property
    def master(self) -> Server:
        """The current master."""
        return self.master_of(0)

    def fail_over(self, node: AnyServer | None = None, *, real: bool = False) -> Server:
        """Have a replica take over from the master, as in a cluster. Return the new master."""
        return super().fail_over(self.master if node is None else node, real=real)

    # Clients ------------------------------------------------------------------------------------------------

    def plain(self, node: AnyServer) -> Server:
        """Return a view of a server whose ``port``, ``address``, ``url`` and ``client()`` use the plain port."""
        server = self.node(node)
        view = server.twin()
        view.port = self._plain_ports[self.nodes.index(server)]
        return view

    def _endpoint(self) -> Endpoint:
        """Prefer the last node. It begins as a replica, so its address outlasts the loss of the first master."""
        views = [self.plain(node) for node in reversed(self.nodes)]
        return Endpoint(next((view for view in views if view.pid), views[0]), views, self.service_name)

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each plain port. These are also the addresses of the Sentinels."""
        return [self.plain(node).address for node in self.nodes]

    @property
    def urls(self) -> list[str]:
        """The URL of each plain port."""
        return [self.plain(node).url for node in self.nodes]

    @property
    def sentinel_url(self) -> str:
        """The URL of the plain ports as Sentinels, for Celery and Kombu."""
        return sentinel_url(self._endpoint())

    @property
    def environment(self) -> dict[str, str]:
        login = self.nodes[0].access.application
        variables = {
            "REDIS_SENTINEL_URL": self.sentinel_url,
            "REDIS_SENTINEL_SERVICE": self.service_name,
            "REDIS_SENTINEL_USERNAME": login.username,
            "REDIS_SENTINEL_PASSWORD": login.password,
        }
        return {**super().environment, **{name: value for name, value in variables.items() if value}}

    def client(self, **options: Any) -> redis.Redis:  # type: ignore[override]
        """Return a ``redis.Redis`` that asks the plain ports for the master, and so outlasts the loss of any node."""
        client: redis.Redis = self.sentinel_client(**options).master_for(self.service_name)
        return client

    def sentinel_client(self, **options: Any) -> redis.sentinel.Sentinel:
        """Return a ``redis.sentinel.Sentinel``; ``options`` are its arguments for connections to the master."""
        return sentinel_client(self._endpoint(), options)
