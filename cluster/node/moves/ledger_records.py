"""The entries of the ledger in the stream and in files."""

from __future__ import annotations

from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from cluster.node.server import Server
    from cluster.slots.ledger import Entry


def record(server: Server, entry: Entry) -> None:
    pass
