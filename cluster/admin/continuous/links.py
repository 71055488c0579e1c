"""The follower's connections for questions, one to each node.

Threads connect in the background, so a node that is down delays no restore point. A node that stops answering costs one
timeout, and is then not asked until it has answered on a new connection.
"""

from __future__ import annotations

import functools
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from cluster.admin.address import Address
from cluster.admin.cli_context import Context
from cluster.admin.connection import Argument, Connection, Reply, call, read_node_id, require_node
from cluster.admin.errors import AdminError, NodeError
from cluster.base.machine import MACHINE

ANSWER_TIMEOUT_S: Final = 2.0
_RECONNECT_MS: Final = 250


class _Peer:
    def __init__(self, node_id: str) -> None:
        self.node_id = node_id
        self.link: Connection | None = None
        self.failure: AdminError | None = None
        self.is_connecting = False
        self.was_asked = False
        self.is_wanted = True
        self.due_ms = 0

    def close(self) -> None:
        self.is_wanted = False
        if self.link is not None:
            self.link.close()


class Links:
    def __init__(self, context: Context) -> None:
        self._context = context
        self._peers: dict[Address, _Peer] = {}

    def keep(self, node_ids: Mapping[Address, str]) -> None:
        """Connect to these addresses, and to no others. Unless its id is empty, only that node may answer at one."""
        for address, peer in list(self._peers.items()):
            if node_ids.get(address) != peer.node_id:
                self._peers.pop(address).close()
        for address, node_id in node_ids.items():
            peer = self._peers.setdefault(address, _Peer(node_id))
            if not peer.is_connecting and peer.link is None and self._context.now_ms() >= peer.due_ms:
                peer.is_connecting = True
                MACHINE.process.start_thread(functools.partial(self._connect, address, peer))

    def _connect(self, address: Address, peer: _Peer) -> None:
        link = None
        try:
            link = open_connection(self._context, address)
            call(link, "INFO", "server", timeout_s=ANSWER_TIMEOUT_S)
            if peer.node_id:
                require_node(address, read_node_id(link), {peer.node_id})
            peer.link, peer.failure = link, None
        except AdminError as failure:
            peer.failure = failure
        if link is not None and not (peer.link and peer.is_wanted):
            link.close()
        peer.due_ms, peer.is_connecting = self._context.now_ms() + _RECONNECT_MS, False

    @property
    def is_connecting(self) -> bool:
        """Whether a node has neither been asked nor failed, so that nothing is known about it yet."""
        return any(not peer.was_asked and peer.failure is None for peer in self._peers.values())

    def link(self, address: Address) -> Connection | None:
        return self._peers[address].link if address in self._peers else None

    def connected(self) -> list[Connection]:
        return list(filter(None, (peer.link for peer in self._peers.values())))

    def failure(self, address: Address) -> AdminError | None:
        return self._peers[address].failure if address in self._peers else None

    def drop(self, failure: NodeError) -> None:
        """Close the connection on which a request has failed."""
        if (peer := self._peers.get(failure.address)) and peer.link is not None:
            peer.link.close()
            peer.link, peer.failure = None, failure

    def ask(self, addresses: Iterable[Address], commands: Sequence[Sequence[Argument]]) -> dict[Address, list[Reply]]:
        """Send the commands to all connected nodes at once, and return the replies of those that answer in time."""
        asked, replies = [], {}
        for link in filter(None, map(self.link, addresses)):
            self._peers[link.address].was_asked = True
            try:
                link.send_all(commands)
                asked.append(link)
            except NodeError as failure:
                self.drop(failure)
        deadline_ms = self._context.now_ms() + int(ANSWER_TIMEOUT_S * 1000)
        for link in asked:
            try:
                left_s = max(deadline_ms - self._context.now_ms(), 100) / 1000
                replies[link.address] = link.receive_many(len(commands), left_s)
            except NodeError as failure:
                self.drop(failure)
        return replies

    def close(self) -> None:
        self.keep({})


def open_connection(context: Context, address: Address) -> Connection:
    """Connect and log in. Any thread may call this, and closes the connection itself."""
    link = context.open_link(address, context.credentials)
    assert isinstance(link, Connection)
    return link
