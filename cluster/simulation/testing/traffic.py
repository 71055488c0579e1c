"""The traffic of one run: the requests of the application, and a digest of all bytes and times on the network."""

from __future__ import annotations

import itertools
import zlib
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from cluster.simulation.application.instance import AppInstance
from cluster.simulation.machines.node import BUS_PORT, Node
from cluster.simulation.recording.resp import Reader, is_command
from cluster.simulation.recording.texts import Passwords, shortened
from cluster.simulation.system.network import Endpoint
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.world import World
from cluster.store.sessions.key_positions import keys_of

_KEPT_BYTES: Final = 200
_SHOWN_LENGTH: Final = 80
_CHATTER: Final = frozenset(
    b"HELLO AUTH CLIENT SELECT PING QUIT INFO ROLE COMMAND CLUSTER READONLY READWRITE ASKING SENTINEL MULTI".split()
)
"""The commands that libraries send by themselves."""
_CLUSTER_ERRORS: Final = (b"-MOVED ", b"-CROSSSLOT ", b"-ERR SELECT is not allowed in cluster mode")


class Request(NamedTuple):
    """A command that an instance sends to a server."""

    instance: AppInstance
    node: Node
    end: Endpoint
    """The instance's end of the connection."""
    name: str
    words: list[bytes]
    is_write: bool
    key: bytes
    is_queued: bool
    """True between MULTI and EXEC."""

    def __str__(self) -> str:
        text = shortened(Passwords().command_text(self.words), _SHOWN_LENGTH)
        return f"{self.instance} sends “{text}” to {self.node}{', in a transaction' * self.is_queued}"


class Send(NamedTuple):
    """Bytes that leave a machine."""

    at_ms: int
    source: str
    target: str
    checksum: int
    beginning: bytes

    def __str__(self) -> str:
        what = repr(self.beginning) if self.beginning else "a cluster bus message"
        return f"at {self.at_ms / 1000:.3f} s, {self.source} sends to {self.target} {what}"


class Traffic:
    """A listener to the network."""

    def __init__(self, world: World) -> None:
        self._scheduler = world.scheduler
        self.sends: list[Send] = []
        self.on_request: Callable[[Request], None] = lambda _request: None
        """Called in the instance's thread, before the request is under way."""
        self._readers: dict[Endpoint, Reader] = {}
        self._in_transaction: set[Endpoint] = set()
        self._awaited: dict[Endpoint, list[Callable[[], None]]] = {}
        world.network.on_send = self._hear

    def at_next_send(self, end: Endpoint, action: Callable[[], None]) -> None:
        """Run ``action`` when this end has sent something that has not arrived yet."""
        self._awaited.setdefault(end, []).append(action)

    def _hear(self, end: Endpoint, data: bytes) -> None:
        assert end.peer is not None
        source, target = end.host, end.peer.host
        beginning = b"" if end.port == BUS_PORT else data[:_KEPT_BYTES]
        self.sends.append(
            Send(self._scheduler.now_ms - EPOCH_MS, source.name, target.name, zlib.crc32(data), beginning)
        )
        for action in self._awaited.pop(end, ()):
            self._scheduler.after(0, action)
        if isinstance(source, AppInstance) and isinstance(target, Node):
            if end not in self._readers:
                self._readers[end] = Reader(takes_inline=True)
            for words in filter(is_command, self._readers[end].values(data)):
                name = words[0].upper()
                if name == b"MULTI":
                    self._in_transaction.add(end)
                elif name in (b"EXEC", b"DISCARD", b"RESET"):
                    self._in_transaction.discard(end)
                row = None if name in _CHATTER else target.server.commands.resolve(words)
                if row is not None and row.accepts(len(words)):
                    key = next(iter(keys_of(row, words)), b"") if row.has_keys else b""
                    is_write, is_queued = bool(row.is_write or row.runs_script), end in self._in_transaction
                    self.on_request(Request(source, target, end, name.decode(), words, is_write, key, is_queued))


def first_difference(first: Sequence[Send], second: Sequence[Send]) -> str:
    """Return the lines that show where two runs diverge, or nothing if they are equal."""
    for one, other in itertools.zip_longest(first, second):
        if one != other:
            return f"  first run:  {one or 'sends nothing more'}\n  second run: {other or 'sends nothing more'}"
    return ""


def of_application(sends: Sequence[Send]) -> list[Send]:
    """Return what the test and its instances have sent."""
    return [send for send in sends if not send.source.startswith(("node", "sentinel"))]


def are_alike(first: Sequence[Send], second: Sequence[Send]) -> bool:
    """Return whether the application has sent the same in two runs, regardless of time, order and retries."""
    return {send.checksum for send in of_application(first)} == {send.checksum for send in of_application(second)}


def standalone_hint(sends: Sequence[Send]) -> str:
    """Return a hint if a cluster has refused a client that never asked for the slot map."""
    own = of_application(sends)
    aware = {send.source for send in own if b"\r\nCLUSTER\r\n" in send.beginning.upper()}
    unaware = {send.source for send in own} - aware
    for send in sends:
        if send.target in unaware and any(error in send.beginning for error in _CLUSTER_ERRORS):
            return (
                f"Hint: {send.target} seems to use a standalone client, but the servers are a cluster. "
                'Choose servers="node", "replication" or "shard", or use a cluster client such as redis.RedisCluster.'
            )
    return ""
