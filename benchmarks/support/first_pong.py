"""The time from the start of a server's process to its first answer."""

from __future__ import annotations

import contextlib
import socket
import time

from tests.support.servers import Server

GIVE_UP_SECONDS = 20.0


def first_pong(server: Server) -> float:
    """Start the server and send PING every millisecond. Return the seconds until the first answer."""
    with contextlib.closing(server):
        port = server.port  # Reserve the port now, so that the search for a free one is not measured.
        began = time.perf_counter()
        server.start(wait=False)
        while time.perf_counter() - began < GIVE_UP_SECONDS:
            try:
                with socket.create_connection(("127.0.0.1", port), timeout=GIVE_UP_SECONDS) as connection:
                    connection.sendall(b"PING\r\n")
                    if connection.recv(64) == b"+PONG\r\n":
                        return time.perf_counter() - began
            except ConnectionError:
                pass
            time.sleep(0.001)
        raise TimeoutError(f"{server} did not answer:\n{server.log_text()}")
