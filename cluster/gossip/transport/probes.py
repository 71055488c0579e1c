"""TCP probes, which test whether a peer's host is alive even if its process is busy or suspended.

A probe sends one byte per tick on its own connection to the bus port, and checks whether TCP has acknowledged the
previous one. ../failure_detection/extensions/unresponsive_hosts.py evaluates the results.

The bytes are the start of a bus packet, or with ``tls-cluster`` of a TLS record, that is never completed. Any server
simply waits for the rest, and no handshake involves the peer's process. All bytes of a connection fit into the smallest
receive window, so the peer need not read them.

When acknowledgements are missing, the probe also opens a new connection, because TCP's retransmissions back off. It
keeps the old one until then, because the accept queue of a suspended process can be full. A refused connection counts
as an answer. A probe is inconclusive before its first answer, and when this process is out of descriptors.
"""

from __future__ import annotations

import contextlib
import errno
import socket
from collections.abc import Collection
from typing import Final

from cluster.base.machine import MACHINE
from cluster.base.settings import Settings
from cluster.gossip.failure_detection.extensions.unresponsive_hosts import DOUBT_MS
from cluster.gossip.nodes import Node
from cluster.gossip.transport.sockets import begin_connection, host_bytes
from cluster.gossip.wire.codec import FRAME_HEAD, SIGNATURE

BYTES_MAX: Final = 16_000
"""The maximum number of bytes sent on one connection. It is replaced after half of them."""
BUS_HEAD: Final = FRAME_HEAD.pack(SIGNATURE, 16_384) + bytes(8)
"""The beginning of a packet with the protocol version 0, which no message has."""
TLS_HEAD: Final = b"\x16\x03\x01\x40\x00"
"""The header of a handshake record with 16384 bytes."""
ATTEMPT_MS: Final = 150
"""The minimum interval between two attempts to connect."""
ATTEMPTS_MAX: Final = 3
READ_PAUSE_SECONDS: Final = 2
"""The bus reads the probe of another node only so often. That spares an idle node most wake-ups."""
_ANSWERS: Final = frozenset({errno.ECONNREFUSED, errno.ECONNRESET, errno.EPIPE})
_NO_ROUTE: Final = frozenset({errno.ENETUNREACH, errno.ENETDOWN, errno.EHOSTUNREACH, errno.EHOSTDOWN})


class Probe:
    """The probe of one address."""

    def __init__(self, ip: str, port: int, settings: Settings) -> None:
        """``ip`` must be a numeric address, so that no resolver blocks the node. Raises OSError."""
        self._family, *_, self._address = MACHINE.network.getaddrinfo(host_bytes(ip), port)[0]
        self._settings = settings
        self._sock: socket.socket | None = None
        self._sent_bytes = 0
        self._attempts: list[socket.socket] = []
        self._attempt_ms = self._answered_ms = 0
        self._can_connect = True

    def poll(self, now_ms: int) -> bool | None:
        """Return whether the host has answered since the last call (None: inconclusive), and send the next probe."""
        has_answered = self._is_confirmed() | self._has_connected()
        if has_answered:
            self._answered_ms = now_ms
            self._send()
        is_worn = self._sock is None or now_ms - self._answered_ms >= DOUBT_MS or self._sent_bytes > BYTES_MAX // 2
        if is_worn and now_ms - self._attempt_ms >= ATTEMPT_MS:
            self._attempt_ms = now_ms
            self._connect()
        return has_answered if self._answered_ms and (self._sock is not None or self._can_connect) else None

    def close(self) -> None:
        self._drop_connection()
        while self._attempts:
            self._attempts.pop().close()

    def _is_confirmed(self) -> bool:
        if self._sock is None:
            return False
        if code := self._sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR):
            if code in _ANSWERS:  # Other errors may be transient. If not, a new connection replaces this one.
                self._drop_connection()
            return code in _ANSWERS
        return not MACHINE.network.has_unconfirmed_bytes(self._sock)

    def _has_connected(self) -> bool:
        """Keep an attempt that has succeeded. Return whether the kernel has answered any attempt."""
        is_refused = False
        for sock in list(self._attempts):
            code = sock.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR)
            with contextlib.suppress(OSError):  # A socket has no peer until it is connected.
                # If no process listens on the port, the kernel can connect the socket to itself.
                code = code or (errno.ECONNREFUSED if sock.getpeername() == sock.getsockname() else 0)
                if not code:
                    self._attempts.remove(sock)
                    self.close()
                    self._sock = sock
                    return True
            if code:
                is_refused |= code in _ANSWERS
                self._attempts.remove(sock)
                sock.close()
        return is_refused

    def _send(self) -> None:
        if self._sock is None or self._sent_bytes >= BYTES_MAX:
            return
        head = TLS_HEAD if self._settings.tls_cluster else BUS_HEAD
        try:
            self._sent_bytes += self._sock.send(b"\0" if self._sent_bytes else head)
        except OSError:
            self._drop_connection()

    def _connect(self) -> None:
        if len(self._attempts) == ATTEMPTS_MAX:
            self._attempts.pop(0).close()
        try:
            self._attempts.append(begin_connection(self._family, self._address, self._settings.bind_source_addr)[0])
        except OSError as failure:
            self._can_connect = failure.errno in _NO_ROUTE
        else:
            self._can_connect = True

    def _drop_connection(self) -> None:
        if self._sock is not None:
            self._sock.close()
        self._sock, self._sent_bytes = None, 0


class Probes:
    """The probes of one node. A probe begins when the bus has reached a node, and uses the same address."""

    def __init__(self, settings: Settings) -> None:
        self._settings = settings
        self._probes: dict[tuple[Node, str, int], Probe] = {}

    def poll(self, nodes: Collection[Node], refused_ports: Collection[int], now_ms: int) -> None:
        """Probe these nodes and no others, and write the results into ``Node.kernel_answers``."""
        if not MACHINE.network.tells_confirmations:
            return
        former, self._probes = self._probes, {}
        for node in nodes:
            place = (node, node.ip, node.bus_port)
            if node.bus_port not in refused_ports and (probe := former.pop(place, None) or self._begin(node)):
                self._probes[place] = probe
        for (node, _ip, _port), probe in former.items():
            node.kernel_answers = None
            probe.close()
        for (node, _ip, _port), probe in self._probes.items():
            node.kernel_answers = probe.poll(now_ms)

    def close(self) -> None:
        while self._probes:
            self._probes.popitem()[1].close()

    def _begin(self, node: Node) -> Probe | None:
        if node.link is not None and node.link.peer_ip:
            with contextlib.suppress(OSError):
                return Probe(node.link.peer_ip, node.bus_port, self._settings)
        return None
