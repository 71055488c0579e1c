"""Counts the keys of a safety snapshot that the cluster lacks. Expired keys do not count.

A node looks up the keys of its own shard in its memory, and sends EXISTS to the masters of other shards. The count only
informs the operator; it does not decide about an alarm (files.py).
"""

from __future__ import annotations

import contextlib
from collections.abc import Sequence
from typing import TYPE_CHECKING, BinaryIO, Final

import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.logins import Peer, Purpose, auth_commands
from cluster.node.peer_commands import PeerConnection
from cluster.slots.hashing import key_slot
from cluster.store.persistence.rdb_entries import Entry, EntryParser

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

ANSWER_S: Final = 10
"""The longest wait for the replies of another master."""
_PAUSE_S: Final = 0.001
"""The pause after each portion of keys, in which the node serves its clients."""


class DataUnavailable(Exception):
    """Raised when this node has no up-to-date copy of its shard's data."""


class Comparison(contextlib.ExitStack):
    """One comparison, with its connections. Leaving the block closes them.

    The methods raise DataUnavailable, and OSError if a master does not answer.
    """

    def __init__(self, server: Server) -> None:
        super().__init__()
        self._server = server
        self._links: dict[str, PeerConnection] = {}

    async def of_file(self, file: BinaryIO) -> tuple[int, int]:
        """Return the number of keys in a snapshot, and how many of them the cluster lacks. Raises RdbError."""
        keys = missing = 0
        for entries in EntryParser(MACHINE.files.fstat(file.fileno()).st_size).portions(file):
            missing += await self._count_missing(entries)
            keys += len(entries)
            await trio.sleep(_PAUSE_S)
        return keys, missing

    async def _count_missing(self, entries: list[Entry]) -> int:
        server, now_ms = self._server, clock.unix_ms()
        if not has_present_data(server):
            raise DataUnavailable
        missing = 0
        foreign: dict[str, tuple[Node, list[Entry]]] = {}
        databases = server.keyspace.databases
        for entry in entries:
            if entry.expire_ms is not None and entry.expire_ms <= now_ms:
                continue
            if (master := self._other_master_of(entry.key)) is not None:
                foreign.setdefault(master.node_id, (master, []))[1].append(entry)
            elif entry.database >= len(databases) or not databases[entry.database].contains(entry.key):
                missing += 1
        for master, its_entries in foreign.values():
            missing += await self._ask(master, its_entries)
        return missing

    def _other_master_of(self, name: bytes) -> Node | None:
        cluster = self._server.cluster
        owner = None if cluster is None else cluster.owners[key_slot(name)]
        return None if cluster is None or owner is cluster.myself.shard_master else owner

    async def _connect(self, master: Node) -> None:
        server = self._server
        uses_tls = server.settings.tls_cluster
        logins = auth_commands(server, Purpose.REQUEST, Peer(master.ip, master.port))
        link = await PeerConnection.open(server, master.ip, master.port, uses_tls=uses_tls, logins=logins)
        self._links[master.node_id] = self.enter_context(link)

    async def _ask(self, master: Node, entries: list[Entry]) -> int:
        commands: list[Sequence[bytes]] = []
        for entry in entries:
            commands += [(b"SELECT", b"%d" % entry.database), (b"EXISTS", entry.key)]
        with trio.move_on_after(ANSWER_S) as timeout:
            if master.node_id not in self._links:
                await self._connect(master)
            replies = await self._links[master.node_id].ask(*commands)
        if timeout.cancelled_caught:
            raise ConnectionError(f"{master.ip}:{master.port} does not answer")
        missing = 0
        for entry, selected, count in zip(entries, replies[::2], replies[1::2], strict=True):
            if not isinstance(count, int):
                raise ConnectionError(f"{master.ip}:{master.port} answers {str(count)[:100]!a}")
            if not count or (entry.database and selected != b"OK"):
                missing += 1
        return missing


def has_present_data(server: Server) -> bool:
    """Return whether this node's memory tells which keys its shard has."""
    stream = server.replication.state
    return server.loader.progress is None and stream.serves_fresh_data and not stream.awaits_election
