"""Creates ``server.sharing``, which keeps users, functions and index definitions equal on all nodes, when it is needed.

That is at startup if the node is configured to share users or functions, or has saved index definitions. Otherwise it
is when a client or a peer defines the first index, so that other nodes never import the code.
"""

from __future__ import annotations

import os
from typing import TYPE_CHECKING

from cluster.base.files.atomic_files import remove_quietly
from cluster.base.late_imports import LATE_IMPORTS, features_of_indexes
from cluster.base.machine import MACHINE
from cluster.gossip.wire.messages import SHARING_MODULE_ID, Message, MessageType, Module
from cluster.node.sharing import FUNCTIONS_NAME, INDEXES_NAME, INDEXES_NUMBER

if TYPE_CHECKING:
    from cluster.gossip.nodes import Link, Node
    from cluster.node.server import Server
    from cluster.node.sharing.adapter import Sharing


def prepare_sharing(server: Server) -> None:
    """Handle the bus messages about shared definitions, and start what is needed at startup. Raises ConfigError."""
    _install_message_handler(server)
    settings = server.settings
    if settings.shares_users or settings.shares_functions:
        _sharing_of(server)
    if MACHINE.files.exists(os.path.join(settings.dir, f"{settings.cluster_config_file}.{INDEXES_NAME}")):
        share_indexes(server)


def forget_former_cluster(nodes_conf_path: str) -> None:
    """Remove the indexes and functions that a new node would pass on to its cluster. Its users stay."""
    for name in (INDEXES_NAME, FUNCTIONS_NAME):
        remove_quietly(f"{nodes_conf_path}.{name}")


def _install_message_handler(server: Server) -> None:
    """Route the MODULE messages with our module id to ``server.sharing``, and all others to the previous handler."""
    assert server.engine is not None
    handlers = server.engine.context.handlers
    previous_handler = handlers[MessageType.MODULE]
    index_messages: list[tuple[Link, Node, Module]] = []

    def deliver_index_messages() -> None:
        """Deliver the queue in order. It waits while a thread imports the code that its first message needs."""
        while index_messages:
            link, sender, body = index_messages[0]
            if LATE_IMPORTS.is_pending(*features_of_indexes(body.payload)):
                LATE_IMPORTS.call_after_import(deliver_index_messages)
                return
            del index_messages[0]
            share_indexes(server).on_message(link, sender, body)

    def on_message(link: Link, sender: Node | None, message: Message) -> None:
        body = message.body
        assert isinstance(body, Module)
        if body.module_id != SHARING_MODULE_ID:
            previous_handler(link, sender, message)
        elif sender is not None and not sender.is_myself:
            if body.type == INDEXES_NUMBER:
                index_messages.append((link, sender, body))
                deliver_index_messages()
            elif server.sharing is not None:
                server.sharing.on_message(link, sender, body)

    handlers[MessageType.MODULE] = on_message


def share_indexes(server: Server) -> Sharing:
    """Start sharing index definitions, if that has not started yet."""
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
