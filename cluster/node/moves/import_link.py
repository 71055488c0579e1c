"""The links on which this node imports slots."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.move_effects import Link


class ImportLinks:
    def __init__(self, server: Server) -> None:
        self._server = server

    def has(self, link: Link) -> bool:
        return False

    def send(self, link: Link, words: tuple[bytes, ...]) -> None:
        pass

    def close(self, link: Link) -> None:
        pass

    def flush(self) -> None:
        pass
