"""A cluster whose ports are published under other numbers, as Docker does for Testcontainers.

If the host publishes port 7000 as 32768, the node must announce 32768 to its clients. But its replicas and MIGRATE then
connect to that port too, inside the container, where nothing listens on it. So this process forwards 32768 to 7000
there, and the published port is the node's port for everyone. The traffic of outside clients does not pass through it.
"""

from __future__ import annotations

import contextlib
import os
import socket
import threading
from collections.abc import Sequence
from typing import Any, Final

from hashslot.access import Access
from hashslot.clusters import Cluster
from hashslot.server import Server

_LAST_PORT: Final = 65_535
_CHUNK_BYTES: Final = 65_536


def split_announce(announce: str | None) -> tuple[str | None, list[int]]:
    """Return the host and the ports in ``HOST`` or ``HOST:PORT,PORT,…``. Raises ValueError."""
    if announce is None or announce.count(":") != 1:
        return announce, []
    host, _, text = announce.partition(":")
    ports = [int(word) if word.isascii() and word.isdecimal() else 0 for word in text.split(",")]
    if len(set(ports)) < len(ports) or not all(0 < port <= _LAST_PORT for port in ports):
        raise ValueError(f"--announce needs different ports with commas between them, not {text!r}.")
    return host, ports


class PublishedCluster(Cluster):
    """A cluster that redirects clients to ``published_ports``, which are in the order of the nodes."""

    def __init__(self, published_ports: Sequence[int], **options: Any) -> None:
        super().__init__(**options)
        if len(published_ports) != (count := self.master_count * (1 + self.replica_count)):
            raise ValueError(f"--announce needs one port for each of the {count} nodes, not {len(published_ports)}.")
        self._published_ports = published_ports
        self._forwarders: list[Forwarder] = []

    def _new_server(self, name: str, port: int, access: Access) -> Server:
        server = super()._new_server(name, port, access)
        server._publish_as(self._published_ports[len(self.nodes)])
        return server

    def _own_directives(self, server: Server) -> dict[str, Any]:
        announced = dict.fromkeys(("cluster-announce-port", "replica-announce-port"), server.port)
        return {**super()._own_directives(server), **announced}

    def _first_start(self) -> None:
        in_use = {port for node in self.nodes for port in (node._listening_port, node.bus_port)}
        for node in [node for node in self.nodes if node.port != node._listening_port]:
            if node.port in in_use:
                raise ValueError(f"port {node._listening_port} cannot be published as {node.port}, which a node uses")
            self._forwarders.append(Forwarder(self.host, node.port, node._listening_port))
        super()._first_start()

    def stop(self) -> None:
        super().stop()
        while self._forwarders:
            self._forwarders.pop().close()


class Forwarder:
    """Passes each connection to one port on to another port of the same host."""

    def __init__(self, host: str, port: int, target_port: int) -> None:
        self._target = host, target_port
        try:
            family = socket.AF_INET6 if ":" in host else socket.AF_INET
            self._listener = socket.create_server((host, port), family=family)
        except OSError as failure:
            raise OSError(f"the published port {port} cannot be opened: {os.strerror(failure.errno or 0)}") from None
        threading.Thread(target=self._accept, daemon=True).start()

    def close(self) -> None:
        """Stop listening. Open connections end with their server."""
        with contextlib.suppress(OSError):
            self._listener.shutdown(socket.SHUT_RDWR)  # On Linux, close alone does not end a waiting accept.
        self._listener.close()

    def _accept(self) -> None:
        while self._listener.fileno() >= 0:
            with contextlib.suppress(OSError):
                threading.Thread(target=self._forward, args=self._listener.accept()[:1], daemon=True).start()

    def _forward(self, client: socket.socket) -> None:
        with contextlib.suppress(OSError), client, socket.create_connection(self._target) as server:
            requests = threading.Thread(target=_copy, args=(client, server), daemon=True)
            requests.start()
            _copy(server, client)
            requests.join()


def _copy(source: socket.socket, target: socket.socket) -> None:
    """Copy one direction of a connection. Its end closes both, which also ends the opposite copy."""
    with contextlib.suppress(OSError):
        target.setsockopt(socket.IPPROTO_TCP, socket.TCP_NODELAY, 1)
        while chunk := source.recv(_CHUNK_BYTES):
            target.sendall(chunk)
    with contextlib.suppress(OSError):
        target.shutdown(socket.SHUT_RDWR)
