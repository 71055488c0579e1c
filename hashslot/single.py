"""A single server."""

from __future__ import annotations

from collections.abc import Sequence
from typing import TYPE_CHECKING, Any

from hashslot.connection import Argument
from hashslot.server import Server
from hashslot.server_set import ServerSet

if TYPE_CHECKING:
    import redis


class Node(ServerSet):
    """A single server without cluster mode."""

    def _names(self) -> list[str]:
        return ["node"]

    def _first_masters(self) -> list[Server]:
        return self.nodes

    def _own_directives(self, server: Server) -> dict[str, Any]:
        return {}

    def _files(self, server: Server) -> dict[str, str | bytes]:
        return {}

    def _report_lost(self, lost: list[Server], among: Sequence[Server]) -> None:
        """Do nothing, because there are no other servers."""

    def _rejoin(self) -> None:
        """Do nothing, because there are no other servers."""

    def _is_ok(self) -> bool:
        return all(node.call("PING") == b"PONG" for node in self._reachable())

    def master_of(self, key: str | bytes | int) -> Server:
        return self.nodes[0]

    @property
    def url(self) -> str:
        return self.nodes[0].url

    @property
    def port(self) -> int:
        """The port of the server."""
        return self.nodes[0].port

    def call(self, *command: Argument) -> Any:
        """Run one command and return its reply, as ``Server.call`` does."""
        return self.nodes[0].call(*command)

    def client(self, **options: Any) -> redis.Redis:
        """Return a ``redis.Redis``."""
        return self.nodes[0].client(**options)
