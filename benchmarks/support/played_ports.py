"""Plays the client ports of a large, healthy cluster, to measure command-line tools.

Each node has its own reply to CLUSTER NODES. For other requests, all nodes repeat the reply of one real node.
"""

from __future__ import annotations

import contextlib
import os
import random
import re
import signal
import socket
import subprocess
import tempfile
import time
from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Final, NamedTuple

from benchmarks.support.played_nodes import LIMIT_S, Sockets, cluster_of
from cluster.base.resp.encode import bulk
from cluster.base.resp.parser import ParserLimits, RequestParser
from cluster.gossip.nodes import Node
from cluster.gossip.nodes_conf.serializer import describe_nodes
from tests.support.servers import REPOSITORY, Server

_END: Final = b"end of the reply"


class Run(NamedTuple):
    """The outcome and the cost of one command."""

    status: int
    output: str
    cpu_s: float
    peak_mb: float


def peak_mb(pid: int) -> float:
    """Return the peak resident memory of a process; 0 if it has exited."""
    found = re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{pid}/status").read_text())
    return int(found[1]) * 1024 / 1e6 if found else 0.0


class PlayedPorts:
    """The client ports of ``size`` nodes. They answer only during ``run``."""

    def __init__(self, real: Server, size: int) -> None:
        state = cluster_of(size, real.port, real.bus_port)
        self.first = state.myself
        self.first.ip = "127.2.0.1"  # The real node listens on 127.0.0.1.
        self._table = describe_nodes(state).replace("myself,", "").replace("disconnected", "connected")
        self._real = real
        self._replies: dict[tuple[bytes, ...], bytes] = {}
        self._sockets = Sockets()
        for node in state.nodes.values():
            self._sockets.add(socket.create_server((node.ip, node.port)), partial(self._accept, node))

    def close(self) -> None:
        self._sockets.close()

    def run(self, command: Sequence[str]) -> Run:
        """Run a tool to its end, or kill it after LIMIT_S."""
        deadline, peak = time.monotonic() + LIMIT_S, 0.0
        with tempfile.TemporaryFile("w+") as log:
            tool = subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=log, stderr=log, cwd=REPOSITORY)
            while not (ended := os.wait4(tool.pid, os.WNOHANG))[0]:
                peak = peak_mb(tool.pid) or peak  # The figure of wait4 is never below the memory of this process.
                self._sockets.serve(0.01)
                if time.monotonic() > deadline:
                    os.kill(tool.pid, signal.SIGKILL)  # Popen.kill would also reap it.
            tool.returncode = os.waitstatus_to_exitcode(ended[1])
            log.seek(0)
            return Run(tool.returncode, log.read(), ended[2].ru_utime + ended[2].ru_stime, peak)

    def _accept(self, node: Node, listener: socket.socket) -> None:
        self._sockets.add(listener.accept()[0], partial(self._read, node, RequestParser(ParserLimits())))

    def _read(self, node: Node, parser: RequestParser, sock: socket.socket) -> None:
        if replies := [self._reply(node, tuple(request)) for request in parser.feed(self._sockets.receive(sock))]:
            with contextlib.suppress(ConnectionError):
                sock.sendall(b"".join(replies))

    def _reply(self, node: Node, request: tuple[bytes, ...]) -> bytes:
        if b" ".join(request).upper() == b"CLUSTER NODES":
            address = f" {node.ip}:{node.port}@{node.bus_port} "
            times = f" 0 {int(time.time() * 1000) - random.randrange(5000)} "  # They differ between real nodes too.
            return bulk(self._table.replace(address, f"{address}myself,").replace(" 0 0 ", times).encode())
        if request not in self._replies:
            with self._real.raw() as connection:
                connection.send(*request)
                connection.send("ECHO", _END)
                connection.send("QUIT")
                self._replies[request] = connection.recv_until_closed().rpartition(bulk(_END))[0]
        return self._replies[request]
