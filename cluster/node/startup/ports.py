"""Hands the listening sockets to a server that has just been built."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING

from cluster.base.errors import ConfigError
from cluster.node.tls.context import contexts_for

if TYPE_CHECKING:
    from cluster.node.server import Server


def start_listening(server: Server, listeners: Sequence[socket.socket]) -> bool:
    """Read the certificates, accept clients on ``listeners``, and open the metrics port.

    Return False if that fails (the reason is logged).
    """
    try:
        server.tls = contexts_for(server.settings)
    except ConfigError as refusal:
        server.log.warning(str(refusal))
        server.log.warning("Failed to configure TLS. Check logs for more info.")
        return False
    for sock in listeners:
        server.reactor.acceptor.listen(sock)
    if server.settings.metrics_port:
        from cluster.node.metrics.port import MetricsPort  # noqa: PLC0415 - Other nodes do not wait for this import.

        server.metrics = MetricsPort(server)
        try:
            server.metrics.listen()
        except ConfigError as failure:
            server.log.warning(f"{failure}, aborting.")
            return False
    return True
