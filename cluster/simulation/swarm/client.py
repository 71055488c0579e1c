"""The client of one item. It reads, writes on the same connection, pauses, and tells the judge every reply."""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.machines.server import PORT
from cluster.simulation.swarm.model import Item, Value
from cluster.simulation.swarm.node import Node
from cluster.simulation.swarm.workloads import Commands, Turn, Workload
from cluster.simulation.system.host import UNIX_OFFSET_MS

if TYPE_CHECKING:
    from cluster.simulation.swarm.world import World

REFUSALS: Final = ("MOVED", "ASK", "TRYAGAIN", "CLUSTERDOWN", "LOADING", "MISCONF", "NOREPLICAS", "READONLY")
"""The errors that say that a request has had no effect. Any other error is a failure."""
PAUSE_MS_MAX: Final = 1000
BUSY_PAUSE_MS_MAX: Final = 100
BUSY_MS: Final = 700
"""The time from the start of the tool in which clients make only short pauses."""
RETRY_MS: Final = 300


class Client:
    """A client. It stays with a node until that node refuses, so it also writes to a master that is cut off."""

    def __init__(self, world: World, workload: Workload, key: bytes) -> None:
        self._world, self._judge, self._workload = world, world.judge, workload
        self._rng = Random(world.rng.getrandbits(64))
        self.item = Item(tuple(key + suffix for suffix in workload.suffixes), workload.asks_for_durability)
        self.read_ms = 0
        """The time at which the last successful read was sent."""
        self.is_busy = False
        self._node = world.nodes[0]
        self._connections: dict[Node, Connection] = {}
        self._is_asking = False
        self._number = self._plans = 0

    def wake(self, pause_ms: int = 0) -> None:
        """Begin the next turn after this pause instead of the planned one, unless a turn is under way."""
        self._plans += 1
        plan = self._plans

        def begin() -> None:
            if plan == self._plans and self._world.is_reading and not self.is_busy:
                self._read()

        self._world.scheduler.after(pause_ms, begin)

    def _read(self) -> None:
        self.is_busy, sent_ms = True, self._world.now_ms

        def on_replies(replies: list[Reply] | Exception) -> None:
            if isinstance(replies, Exception):
                return self._retry(replies)
            value = self._workload.value_of(replies)
            self._judge.read(self.item, self._node, value, sent_ms)
            self.read_ms = sent_ms
            return self._write(value) if self._world.is_writing else self._pause()

        self._send(self._workload.read(self.item.keys[0]), on_replies)

    def _write(self, value: Value) -> None:
        self._number, sent_ms = self._number + 1, self._world.now_ms
        write = self._workload.write(Turn(self.item.keys[0], value, self._number, sent_ms + UNIX_OFFSET_MS, self._rng))

        def on_replies(replies: list[Reply] | Exception) -> None:
            if isinstance(replies, ConnectionError | list):
                is_acknowledged = isinstance(replies, list)
                self._judge.answered(self.item, self._node, write.on_nothing, sent_ms, is_acknowledged=is_acknowledged)
            else:
                self._judge.refused(self.item)
            if isinstance(replies, Exception):
                return self._retry(replies)
            return self._confirm() if self._workload.confirmation and write.value != value else self._pause()

        self._judge.sent(self.item, write.value)
        self._send(write.commands, on_replies)

    def _confirm(self) -> None:
        def on_replies(replies: list[Reply]) -> None:
            match replies:
                case [int(replicas)]:
                    self._judge.replicated(self.item, self._node, replicas)
                case [[1, _]]:
                    self._judge.synced(self.item, self._node)
            self._pause()

        self._connections[self._node].send([list(self._workload.confirmation)], on_replies)

    def _pause(self) -> None:
        self.is_busy = self._is_asking = False
        tool = self._world.tool
        is_busy = tool.is_running and self._world.now_ms < tool.started_ms + BUSY_MS
        self.wake(self._rng.randint(1, BUSY_PAUSE_MS_MAX if is_busy else PAUSE_MS_MAX))

    def _retry(self, error: Exception) -> None:
        """Follow a redirection, or try another node later. Only a client that is there already uses a cut-off node."""
        kind, *_, address = str(error).split()
        nodes = [node for node in self._world.nodes if node not in self._world.cut_off]
        named = [node for node in nodes if address == f"{node.ip}:{PORT}" and node.is_ready]
        self.is_busy, self._is_asking, self._node = False, kind == "ASK", self._rng.choice(named or nodes)
        self.wake(5 if named else RETRY_MS)

    def _send(self, commands: Commands, on_replies: Callable[[list[Reply] | Exception], None]) -> None:
        """Send a command or a transaction. ``on_replies`` gets the replies of the commands, or the first error."""
        if not self._node.is_powered:
            on_replies(ConnectionError("the machine is off"))
            return
        connection = self._connections.get(self._node)
        if connection is None or not connection.is_open:
            connection = self._connections[self._node] = Connection(self._node, PORT)
            if self.item.asks_for_durability:
                connection.send([["CLIENT", "DURABLE", "ON"]], lambda _replies: None)
        asking: list[list[Word]] = [["ASKING"]] if self._is_asking else []

        def unpack(replies: list[Reply]) -> None:
            error = next((reply for reply in replies[len(asking) :] if isinstance(reply, Exception)), None)
            if error is None:
                on_replies(replies[-1] if len(commands) > 1 else replies[-1:])
            elif isinstance(error, ConnectionError) or any(word in str(error).split() for word in REFUSALS):
                on_replies(error)
            else:
                raise AssertionError(f"{self._node} answers {commands[0][:2]} with {error}")

        connection.send(asking + ([["MULTI"], *commands, ["EXEC"]] if len(commands) > 1 else commands), unpack)
