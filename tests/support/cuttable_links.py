"""Connections between servers that a test can cut, as a network does that loses all packets.

    links = CuttableLinks(cluster.nodes)        # before the servers start
    with links, cluster:
        links.isolate(cluster.nodes[0])
        links.repair()

Servers connect to each other through a relay at RELAY_HOST, each from an address of its own. So the relay knows both
ends of a connection, and can hold back its data. This also works with redis-server. Clients connect to the servers
directly, and still reach an isolated one.
"""

from __future__ import annotations

import asyncio
import contextlib
import threading
from collections.abc import Coroutine, Sequence
from types import TracebackType
from typing import Any, Final, Self

from tests.support.processes import require_linux
from tests.support.servers import Server
from tests.support.waiting import PATIENCE

RELAY_HOST: Final = "127.0.0.2"
_FIRST_SOURCE: Final = 10
"""The last number of the first server's own address."""
_CHUNK_BYTES: Final = 65536
_LOOK_SECONDS: Final = 0.01

_Ends = frozenset[int]


class CuttableLinks:
    """The relay for the connections between some servers. It runs in a thread until the end of the block."""

    def __init__(self, servers: Sequence[Server]) -> None:
        require_linux("many loopback addresses")
        self._servers = list(servers)
        self._cut: frozenset[_Ends] = frozenset()
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="relay", daemon=True)
        for index, server in enumerate(servers):
            server.directives["bind-source-addr"] = address_of(index)
            server.directives["cluster-announce-ip"] = RELAY_HOST

    def __enter__(self) -> Self:
        self._thread.start()
        for index, server in enumerate(self._servers):
            for port in (server.port, server.bus_port):
                self._run(self._listen(index, port))
        return self

    def __exit__(
        self, kind: type[BaseException] | None, value: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._run(self._end())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(PATIENCE)
        self._loop.close()

    def isolate(self, server: Server) -> None:
        """Cut the connections between one server and all others."""
        self.separate(server, *(other for other in self._servers if other is not server))

    def separate(self, server: Server, *others: Server) -> None:
        """Cut the connections between one server and some others."""
        self._cut = frozenset(frozenset(map(self._servers.index, (server, other))) for other in others)

    def repair(self) -> None:
        """Let all connections work again. Data that was held back arrives now."""
        self._cut = frozenset()

    # In the relay's thread --------------------------------------------------------------------------------------------

    def _run(self, action: Coroutine[Any, Any, None]) -> None:
        asyncio.run_coroutine_threadsafe(action, self._loop).result(PATIENCE)

    async def _listen(self, index: int, port: int) -> None:
        async def accept(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
            await self._relay(index, port, reader, writer)

        await asyncio.start_server(accept, RELAY_HOST, port)

    async def _end(self) -> None:
        others = [task for task in asyncio.all_tasks() if task is not asyncio.current_task()]
        for task in others:
            task.cancel()
        await asyncio.gather(*others, return_exceptions=True)

    async def _relay(self, target: int, port: int, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Connect a server that has called to the one that it wants, and pass on the data of both."""
        host = writer.get_extra_info("peername")[0]
        ends = frozenset((int(host.rpartition(".")[2]) - _FIRST_SOURCE, target))
        await self._until_repaired(ends)
        try:
            there, back = await asyncio.open_connection("127.0.0.1", port)
        except OSError:
            writer.close()
            return
        await asyncio.gather(self._pass_on(reader, back, ends), self._pass_on(there, writer, ends))

    async def _pass_on(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter, ends: _Ends) -> None:
        """Pass on the data of one direction, and then its end."""
        try:
            with contextlib.suppress(OSError):
                while data := await reader.read(_CHUNK_BYTES):
                    await self._until_repaired(ends)
                    writer.write(data)
                    await writer.drain()
            await self._until_repaired(ends)
        finally:
            writer.close()

    async def _until_repaired(self, ends: _Ends) -> None:
        while ends in self._cut:
            await asyncio.sleep(_LOOK_SECONDS)


def address_of(index: int) -> str:
    """Return the address from which a server connects to the others."""
    return f"127.0.0.{_FIRST_SOURCE + index}"
