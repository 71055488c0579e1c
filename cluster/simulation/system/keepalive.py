"""TCP keepalive and ``TCP_USER_TIMEOUT`` as on Linux: the timers that end a connection whose peer is gone."""

from __future__ import annotations

import errno
import socket
from collections.abc import Mapping
from typing import Any, Final

from cluster.base import system
from cluster.simulation.system.network import Endpoint

_CHECK_MS: Final = 1000


class Keepalive:
    """The timers of one connection. ``options`` are those of its socket, and may change later."""

    def __init__(self, end: Endpoint, options: Mapping[tuple[int, int], Any]) -> None:
        self._end, self._options, self._scheduler = end, options, end.host.scheduler
        self._on_packet()
        end.watchers[self] = self._on_packet
        self._scheduler.after(_CHECK_MS, self._check)

    def _on_packet(self) -> None:
        self._heard_ms, self._probes = self._scheduler.now_ms, 0

    def _option(self, name: str, default: int) -> int:
        return int(self._options.get((socket.IPPROTO_TCP, getattr(socket, name, -1)), default))

    def _check(self) -> None:
        end = self._end
        if end.is_gone or end.is_broken:
            return
        self._scheduler.after(_CHECK_MS, self._check)
        limit_ms = self._option(system.USER_TIMEOUT, 0)
        if end.stuck_since_ms is not None:  # TCP sends no probes while it retransmits data.
            if 0 < limit_ms <= self._scheduler.now_ms - end.stuck_since_ms:
                end.fail(errno.ETIMEDOUT)
        elif end.peer is not None and self._options.get((socket.SOL_SOCKET, socket.SO_KEEPALIVE)):
            self._probe(end.peer, limit_ms)

    def _probe(self, peer: Endpoint, limit_ms: int) -> None:
        end, idle_ms = self._end, self._scheduler.now_ms - self._heard_ms
        due_s = self._option(system.KEEPALIVE_IDLE, 7200) + self._probes * self._option("TCP_KEEPINTVL", 75)
        if idle_ms < due_s * 1000:
            return
        if self._probes and (idle_ms >= limit_ms if limit_ms else self._probes >= self._option("TCP_KEEPCNT", 9)):
            end.fail(errno.ETIMEDOUT)
        elif not (peer.host.is_powered and end.host.network.is_reachable(end.host, peer.host)):
            self._probes += 1
        elif peer.is_broken or peer.is_gone:
            end.fail(errno.ECONNRESET)
        else:
            self._on_packet()
