"""``server.peer_requests``: requests to the client ports of other nodes, over pooled connections.

A connection carries one request at a time. After an error or a cancellation it is closed.

Each node has two lanes with their own connection limits. The express lane is for requests that the node answers
quickly, so that they do not queue behind slow ones.

Units: monotonic ms.
"""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, NamedTuple

import trio

from cluster.base import clock
from cluster.base.errors import reason_of
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.peer_commands import PeerConnection, Reply

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

CONNECTIONS_MAX: Final = 8
"""The maximum number of connections to one node in each lane. Further requests wait."""
IDLE_MS: Final = 30_000
"""The time between two closings of all idle connections."""


class _Lane(NamedTuple):
    address: tuple[str, int]
    is_express: bool


class PeerRequests:
    """The requests of one server, and its idle connections."""

    def __init__(self, server: Server) -> None:
        self._server = server
        self._idle: defaultdict[tuple[str, int], list[PeerConnection]] = defaultdict(list)
        self._lanes: defaultdict[_Lane, trio.Semaphore] = defaultdict(lambda: trio.Semaphore(CONNECTIONS_MAX))
        self._unfinished: Counter[_Lane] = Counter()

    def is_saturated(self, node: Node) -> bool:
        """Return whether a request in the ordinary lane would have to wait for a connection."""
        return self._unfinished[_Lane((node.ip, node.port), is_express=False)] >= CONNECTIONS_MAX

    def send(
        self, node: Node, command: Sequence[bytes], on_reply: Callable[[Reply], None], *, is_express: bool = False
    ) -> Callable[[], None]:
        """Send a command, and return the function that cancels it. A failure is an exception in place of the reply."""
        scope, lane = trio.CancelScope(), _Lane((node.ip, node.port), is_express)
        self._server.nursery.start_soon(self._run, scope, lane, command, on_reply)
        self._unfinished[lane] += 1
        self._server.reactor.let_tasks_run()
        return scope.cancel

    async def _run(
        self, scope: trio.CancelScope, lane: _Lane, words: Sequence[bytes], done: Callable[[Reply], None]
    ) -> None:
        address = lane.address
        self._server.reactor.begin_busy_task()
        try:
            with scope:
                async with self._lanes[lane]:
                    try:
                        reply = await self._exchange(address, words)
                    except OSError as failure:
                        self._close_idle(address)  # They are probably broken too.
                        reply = ConnectionError(reason_of(failure))
                if not scope.cancel_called:
                    done(reply)
        except Exception:
            self._server.report_exception()
        finally:
            self._server.reactor.end_busy_task()
            self._unfinished[lane] -= 1

    async def _exchange(self, address: tuple[str, int], words: Sequence[bytes]) -> Reply:
        server = self._server
        if idle := self._idle.get(address):
            connection = idle.pop()
        else:
            logins = auth_commands(server, Purpose.REQUEST, Peer(*address))
            connection = await PeerConnection.open(
                server, *address, uses_tls=server.settings.tls_cluster, logins=logins
            )
        reply: Reply = ConnectionError()
        try:
            reply = (await connection.ask(words))[-1]
        finally:
            if isinstance(reply, Exception):
                connection.close()
            else:
                if address not in self._idle:
                    server.timers.call_at(clock.monotonic_ms() + IDLE_MS, lambda: self._close_idle(address))
                self._idle[address].append(connection)
        return reply

    def _close_idle(self, address: tuple[str, int]) -> None:
        for connection in self._idle.pop(address, ()):
            connection.close()
