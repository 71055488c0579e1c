"""The start of ``server.sharing``: with the node if it has directives or a file for that, else with the first index."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from cluster.gossip.wire.messages import SHARING_MODULE_ID, Message, MessageType, Module
from cluster.late_imports import LATE_IMPORTS, features_of_indexes
from cluster.machine import MACHINE
from cluster.node.sharing import INDEXES_NAME, INDEXES_NUMBER

if TYPE_CHECKING:
    from cluster.gossip.nodes import Link, Node
    from cluster.node.server import Server
    from cluster.node.sharing.adapter import Sharing


def prepare_sharing(server: Server) -> None:
    """Start the configured sharing, and wait for a peer's first message about indexes. Raises ConfigError."""
    assert server.engine is not None
    settings, handlers = server.settings, server.engine.context.handlers
    other_handler = handlers[MessageType.MODULE]
    early: list[tuple[Link, Node, Module]] = []  # The messages about indexes that wait for an import.

    def take_index_messages() -> None:
        while early:
            link, sender, body = early[0]
            if LATE_IMPORTS.is_pending(*features_of_indexes(body.payload)):
                LATE_IMPORTS.call_after_import(take_index_messages)
                return
            del early[0]
            share_indexes(server).on_message(link, sender, body)

    def on_message(link: Link, sender: Node | None, message: Message) -> None:
        body = message.body
        assert isinstance(body, Module)
        if body.module_id != SHARING_MODULE_ID:
            other_handler(link, sender, message)
        elif sender is not None and not sender.is_myself:
            if body.type == INDEXES_NUMBER:
                early.append((link, sender, body))
                take_index_messages()
            elif server.sharing is not None:
                server.sharing.on_message(link, sender, body)

    handlers[MessageType.MODULE] = on_message
    if settings.shares_users or settings.shares_functions:
        _sharing_of(server)
    if MACHINE.files.exists(os.path.join(settings.dir, f"{settings.cluster_config_file}.{INDEXES_NAME}")):
        share_indexes(server)


def share_indexes(server: Server) -> Sharing:
    """Begin to share indexes, unless the node does so."""
    sharing = _sharing_of(server)
    if sharing.indexes is None:
        from cluster.node.sharing.indexes import SharedIndexes  # noqa: PLC0415 - Other nodes start without search.

        sharing.add_indexes(SharedIndexes(server))
    return sharing


def _sharing_of(server: Server) -> Sharing:
    if server.sharing is None:
        from cluster.node.sharing.adapter import Sharing  # noqa: PLC0415 - Other nodes start without it.

        assert server.engine is not None
        server.sharing = Sharing(server, server.engine.context)
    return server.sharing
