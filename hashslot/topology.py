"""The roles of the servers in a set, and the addresses and settings with which clients reach them."""

from __future__ import annotations

import json
from abc import abstractmethod
from collections.abc import Callable
from typing import Any, Unpack
from urllib.parse import urlsplit

from hashslot import libraries
from hashslot.lifecycle import Options
from hashslot.resets import Resettable
from hashslot.roles import Servers
from hashslot.server import Server

AnyServer = Server | str | int
"""A server, its name, its address or its port."""


class Topology(Resettable):
    """The part of ``ServerSet`` that finds servers and describes them to clients."""

    def __init__(self, **options: Unpack[Options]) -> None:
        super().__init__(**options)
        self.sentinel_count = 0

    @abstractmethod
    def client(self, **options: Any) -> Any:
        """Return a redis-py client for the whole set; ``options`` are its arguments."""

    @property
    @abstractmethod
    def url(self) -> str:
        """The URL with which an application finds the set."""

    @property
    def addresses(self) -> list[str]:
        """``host:port`` of each server to which clients connect first."""
        return [node.address for node in self.nodes]

    @property
    def environment(self) -> dict[str, str]:
        """Environment variables for an application under test."""
        endpoint = self._endpoint()
        server = endpoint.server
        variables = {
            "REDIS_URL": self.url,
            "REDIS_PLAIN_URL": server.plain_url,
            "REDIS_HOST": server.host,
            "REDIS_PORT": str(server.port),
            "REDIS_NODES": ",".join(self.addresses),
            "REDIS_USERNAME": server.access.application.username,
            "REDIS_PASSWORD": server.password,
            "IOREDIS_OPTIONS": json.dumps(libraries.SETTINGS["ioredis"](endpoint)),
        }
        if self._uses_unix_socket or "unixsocket" in self._settings:
            variables["REDIS_SOCKET"] = str(server.unix_socket)
        if self.certificates is not None:
            variables.update(zip(("REDIS_TLS_CA", "REDIS_TLS_CERT", "REDIS_TLS_KEY"), self.certificates, strict=True))
        return {name: value for name, value in variables.items() if value}

    def url_for(self, library: str) -> str:
        """Return the URL for "redis-py", "django", "ioredis" or "celery".

        For a set with Sentinels, Celery's URL names the Sentinels, and the other URLs name the current master.
        """
        return libraries.URLS[_known(library)](self._endpoint())

    def settings_for(self, library: str) -> dict[str, Any]:
        """Return the settings for "redis-py", "django" (an entry of CACHES), "ioredis" or "celery".

        For a cluster, the settings are those of the library's cluster client. Django and Celery have none, so asking a
        cluster for their settings raises ValueError.
        """
        return libraries.SETTINGS[_known(library)](self._endpoint())

    def _endpoint(self) -> libraries.Endpoint:
        return libraries.Endpoint(next((node for node in self.nodes if node.pid), self.nodes[0]))

    @property
    def masters(self) -> Servers:
        """The current masters, without killed and paused ones."""
        return self._servers(self.master_count, self._writable)

    @masters.setter
    def masters(self, count: int) -> None:
        self.master_count = count

    @property
    def replicas(self) -> Servers:
        """The current replicas, without killed and paused ones."""
        return self._servers(self.replica_count, self._following)

    @replicas.setter
    def replicas(self, count: int) -> None:
        self.replica_count = count

    @property
    def sentinels(self) -> Servers:
        """The Sentinels."""
        return self._servers(self.sentinel_count, lambda: self.nodes[len(self._data_nodes) :])

    def _servers(self, count: int, find: Callable[[], list[Server]]) -> Servers:
        return Servers(count, find if self.nodes else None)

    def _following(self) -> list[Server]:
        masters = self._writable()
        return [node for node in self._reachable() if node not in masters]

    @abstractmethod
    def master_of(self, key: str | bytes | int) -> Server:
        """Return the master that serves a key."""

    def _reachable(self) -> list[Server]:
        return [node for node in self._data_nodes if node.is_reachable]

    def wait_for_replicas(self) -> None:
        """Wait until the replicas have applied all writes so far. Raises TimeoutError if a fault prevents that."""
        goals: dict[str, int] = {}
        behind: list[Server] = []

        def have_caught_up() -> bool:
            infos = {str(node.port): node.info("replication") for node in self._reachable()}
            behind.clear()
            for port, info in infos.items():
                if master := infos.get(info.get("master_port", "")):
                    history = master["master_replid"]
                    goal = goals.setdefault(history, int(master["master_repl_offset"]))
                    if info["master_replid"] != history or int(info["slave_repl_offset"]) < goal:
                        behind.append(self.node(port))
            return not behind

        self._wait_unless_prevented(have_caught_up, lambda: self._obstacle_to_sync(behind), "the replicas to catch up")

    @abstractmethod
    def _obstacle_to_sync(self, replicas: list[Server]) -> str:
        """Name a fault that keeps one of these replicas from its master's writes. Return "" if there is none."""

    def node(self, name: AnyServer | None = None) -> Server:
        """Return the server with this name, address, URL or port: ``"master-1"``, ``"127.0.0.1:7000"``, ``7000``.

        In a set with one server, the argument can be omitted, here and in all faults.
        """
        if name is None and len(self.nodes) == 1:
            return self.nodes[0]
        text = urlsplit(str(name)).netloc.rpartition("@")[2] or str(name)
        for node in self.nodes:
            if node is name or text in (node.name, node.address, f"localhost:{node.port}", str(node.port)):
                return node
        known = ", ".join(f"{node.name} ({node.address})" for node in self.nodes)
        problem = "name a server" if name is None else f"no server {text if isinstance(name, str) else name!r}"
        raise LookupError(f"{problem}; there are {known}")


def _known(library: str) -> str:
    if library.lower() not in libraries.URLS:
        raise LookupError(f"no library {library!r}; there are {', '.join(libraries.URLS)}")
    return library.lower()
