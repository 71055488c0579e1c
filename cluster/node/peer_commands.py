"""A connection on which this node sends commands to another server, with the user and the password for replication."""

from __future__ import annotations

import socket
from collections.abc import Sequence
from typing import TYPE_CHECKING, Any, Self

from cluster.base.machine import MACHINE
from cluster.base.resp.info_text import parse_info
from cluster.base.resp.replies import INCOMPLETE, REPLY_BYTES_MAX, InvalidReply, ReplyReader
from cluster.gossip.transport.connecting import open_connection
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.tls.context import encrypt_link
from cluster.store.replication.unit_encoding import encode_command

if TYPE_CHECKING:
    from cluster.node.server import Server

RECEIVE_BYTES = 256 * 1024
Reply = Any
"""A reply as base/resp/replies.py returns it. An error is an exception, as a value."""


class PeerConnection:
    """A connection to another server. All methods raise OSError if it fails, or if a reply exceeds a limit.

    Leaving the block closes it.
    """

    def __init__(self, server: Server, sock: socket.socket) -> None:
        self._server = server
        self._socket = sock
        self._reader = ReplyReader()

    @classmethod
    async def open(
        cls, server: Server, host: str, port: int, *, uses_tls: bool, logins: Sequence[Sequence[bytes]] | None = None
    ) -> Self:
        """Connect and log in: with these commands, or by default as for replication."""
        if logins is None:
            logins = auth_commands(server, Purpose.REPLICATION, Peer(host, port))
        sock = await open_connection(host, port, server.settings.bind_source_addr)
        if uses_tls:
            sock = await encrypt_link(server, sock, peer=(host, port))
        connection = cls(server, sock)
        try:
            await connection.ask(*logins)
        except BaseException:
            connection.close()
            raise
        return connection

    async def ask(self, *commands: Sequence[bytes], ahead: int = 0) -> list[Reply]:
        """Send commands and return their replies. A refused login shows in the replies to later commands.

        The last ``ahead`` replies are left for later calls, each of which then returns the oldest ones.
        """
        count = len(commands) - ahead
        unsent = memoryview(b"".join([encode_command(tuple(command)) for command in commands]))
        replies: list[Reply] = []
        received_bytes = 0
        while len(replies) < count:
            if unsent:
                try:
                    unsent = unsent[self._socket.send(unsent[:RECEIVE_BYTES]) :]
                    continue
                except BlockingIOError:
                    pass  # The other side may wait until its replies are read.
            try:
                while len(replies) < count and (reply := self._reader.gets()) is not INCOMPLETE:
                    replies.append(reply)
            except InvalidReply as error:
                raise ConnectionAbortedError(str(error)) from None
            if len(replies) < count:
                data = await self.receive()
                received_bytes += len(data)
                if received_bytes > REPLY_BYTES_MAX:
                    raise ConnectionAbortedError("its replies are too long")
                self._reader.feed(data)
        return replies

    async def fields_of(self, *command: bytes) -> dict[str, str]:
        """Return the fields of the reply to INFO or CLUSTER INFO; none if the server refuses. Raises ValueError."""
        (reply,) = await self.ask(command)
        return parse_info(reply.decode("utf-8", "replace")) if isinstance(reply, bytes) else {}

    async def receive(self) -> bytes:
        """Return the next bytes."""
        while True:
            await MACHINE.loop.wait_readable(self._socket)
            try:
                data = self._socket.recv(RECEIVE_BYTES)
            except BlockingIOError:
                continue
            if not data:
                raise ConnectionResetError("connection closed")
            return data

    def close(self) -> None:
        """Close a connection that is not used as a block."""
        self._socket.close()

    def __enter__(self) -> Self:
        self._server.reactor.begin_busy_task()
        return self

    def __exit__(self, *_exception: object) -> None:
        self._server.reactor.end_busy_task()
        self._socket.close()
