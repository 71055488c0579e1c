"""Counts the keys of a safety snapshot that the cluster lacks. Expired keys do not count.

A node looks up the keys of its own shard in its memory, and sends EXISTS to the masters of other shards. The count only
informs the operator; it does not decide about an alarm (files.py).
"""

from __future__ import annotations

import contextlib
from collections.abc import Iterable, Sequence
from typing import TYPE_CHECKING, BinaryIO, Final, NamedTuple

import attrs
import trio

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.node.replication.peer_commands import PeerConnection
from cluster.slots.hashing import key_slot
from cluster.store.persistence.rdb_entries import EntryParser

if TYPE_CHECKING:
    from cluster.gossip.nodes import Node
    from cluster.node.server import Server

ANSWER_S: Final = 10
"""The longest wait for the replies of another master."""
_PAUSE_S: Final = 0.001
"""The pause after each portion of keys, in which the node serves its clients."""


class DataUnavailable(Exception):
    """Raised when this node has no up-to-date copy of its shard's data."""


class Key(NamedTuple):
    database: int
    name: bytes
    expire_ms: int | None


@attrs.define
class Finding:
    """The outcome of a comparison."""

    keys: int = 0
    missing: int = 0


class Comparison:
    """One comparison, with its connections. Leaving the block closes them.

    The methods raise DataUnavailable, and OSError if a master does not answer.
    """

    def __init__(self, server: Server) -> None:
        self._server = server
        self._links: dict[str, PeerConnection] = {}
        self._closing = contextlib.ExitStack()

    def __enter__(self) -> Comparison:
        return self

    def __exit__(self, *_failure: object) -> None:
        self._closing.close()

    async def of_file(self, file: BinaryIO) -> Finding:
        """Compare all keys of a snapshot. Raises RdbError."""
        finding = Finding()
        for entries in EntryParser(MACHINE.files.fstat(file.fileno()).st_size).portions(file):
            missing = await self._missing_of(Key(entry.database, entry.key, entry.expire_ms) for entry in entries)
            finding.keys += len(entries)
            finding.missing += len(missing)
            await trio.sleep(_PAUSE_S)
        return finding

    async def _missing_of(self, keys: Iterable[Key]) -> list[Key]:
        """Return the keys that the cluster lacks."""
        server, now_ms = self._server, clock.unix_ms()
        if not has_present_data(server):
            raise DataUnavailable
        missing: list[Key] = []
        foreign: dict[str, tuple[Node, list[Key]]] = {}
        databases = server.keyspace.databases
        for key in keys:
            if key.expire_ms is not None and key.expire_ms <= now_ms:
                continue
            if (master := self._other_master_of(key.name)) is not None:
                foreign.setdefault(master.node_id, (master, []))[1].append(key)
            elif key.database >= len(databases) or not databases[key.database].contains(key.name):
                missing.append(key)
        for master, its_keys in foreign.values():
            missing += await self._ask(master, its_keys)
        return missing

    def _other_master_of(self, name: bytes) -> Node | None:
        cluster = self._server.cluster
        owner = None if cluster is None else cluster.owners[key_slot(name)]
        return None if cluster is None or owner is cluster.myself.shard_master else owner

    async def _connect(self, master: Node) -> None:
        server = self._server
        link = await PeerConnection.open(server, master.ip, master.port, uses_tls=server.settings.tls_cluster)
        self._links[master.node_id] = self._closing.enter_context(link)
        await link.ask(*server.peer_requests.further_login(master.ip, master.port))

    async def _ask(self, master: Node, keys: Sequence[Key]) -> list[Key]:
        commands: list[Sequence[bytes]] = []
        for key in keys:
            commands += [(b"SELECT", b"%d" % key.database), (b"EXISTS", key.name)]
        with trio.move_on_after(ANSWER_S) as timeout:
            if master.node_id not in self._links:
                await self._connect(master)
            replies = await self._links[master.node_id].ask(*commands)
        if timeout.cancelled_caught:
            raise ConnectionError(f"{master.ip}:{master.port} does not answer")
        missing = []
        for key, selected, count in zip(keys, replies[::2], replies[1::2], strict=True):
            if not isinstance(count, int):
                raise ConnectionError(f"{master.ip}:{master.port} answers {str(count)[:100]!a}")
            if not count or (key.database and selected != b"OK"):
                missing.append(key)
        return missing


def has_present_data(server: Server) -> bool:
    """Return whether this node's memory tells which keys its shard has."""
    stream = server.replication.state
    return server.loader.progress is None and stream.serves_fresh_data and not stream.awaits_election
