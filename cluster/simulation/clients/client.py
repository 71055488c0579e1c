"""The client of one item. It repeatedly reads, writes on the same connection, and reports the replies to the checker.

It follows redirections and asks Sentinels, but sometimes picks any node that believes it is the master, to exercise
partitioned and replaced masters too. Reads time out, whereas a write waits for its reply until the connection closes.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import TYPE_CHECKING, Final, TypeAlias

from cluster.simulation.clients.connection import Connection, Reply, Word
from cluster.simulation.clients.items import Item, Value
from cluster.simulation.clients.writes import Commands, Turn
from cluster.simulation.machines.node import PORT, Node
from cluster.simulation.system.host import UNIX_OFFSET_MS
from cluster.simulation.system.network import RETRANSMIT_MS, Endpoint
from cluster.simulation.tables.workloads import Workload
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.world import World

REFUSALS: Final = frozenset(
    [
        "MOVED",
        "ASK",
        "TRYAGAIN",
        "BUSY",
        "CLUSTERDOWN",
        "LOADING",
        "BUSY",
        "MISCONF",
        "NOREPLICAS",
        "READONLY",
        "MASTERDOWN",
        "OOM",
        "UNBLOCKED",
    ]
)
"""The errors that say that a request has had no effect. Any other error is a failure."""
RETRY_MS: Final = 250
READ_TIMEOUT_MS: Final = 600
RESELECT_SHARE: Final = 0.3
"""The share of operations in which a client chooses its node anew."""
CONCURRENT_READ_SHARE: Final = 0.15
"""The share of writes during which a second client reads the item, from the master or a replica."""
PING_SHARE: Final = 0.1
"""The share of writes that a PING follows at once. Its reply needs no majority, and must not release the write's."""

Outcome: TypeAlias = list[Reply] | Exception
"""The replies to the commands of a request, or its first error."""


class Client:
    """The only writer of one item."""

    def __init__(self, world: World, workload: Workload, item: Item) -> None:
        self._world, self._checker, self._workload, self.item = world, world.checker.replies, workload, item
        self._rng = Random(world.rng.getrandbits(64))
        self.read_ms = 0
        """The time at which the last successful read was sent."""
        self.is_busy = False
        self.last_error = ""
        self._node, self._port = world.nodes[0], PORT
        self._connections: dict[tuple[Node, int], Connection] = {}
        self._durable: set[Connection] = set()
        """The connections on which a node has accepted CLIENT DURABLE ON."""
        self._is_asking = False
        self._operations = self._plans = 0
        self._choose_node()

    def wake(self, pause_ms: int = 0) -> None:
        """Reschedule the next operation to start after this pause, unless one is in progress."""
        self._plans += 1
        plan = self._plans

        def begin() -> None:
            if plan == self._plans and self._world.clients.is_reading and not self.is_busy:
                self._read()

        self._world.scheduler.after(pause_ms, begin)

    # -- one operation ----------------------------------------------------------------------------------

    def _read(self) -> None:
        if not self._node.is_ready:
            self._retry(ConnectionError("no connection"))
            return
        self._operations += 1
        operation, sent_ms, was_master = self._operations, self._world.now_ms, self._node.is_master
        self.is_busy, is_answered = True, False

        def on_outcome(outcome: Outcome) -> None:
            nonlocal is_answered
            is_answered = True
            if isinstance(outcome, Exception):
                return self._retry(outcome)
            value = self._workload.value_of(outcome)
            if not self._node.in_cluster and not (was_master and self._node.is_master):
                self._checker.shown(self.item, self._node, value, sent_ms)
                return self._retry(LookupError("a replica's answer"))
            self._checker.read(self.item, self._master, value, sent_ms)
            self.read_ms, self.last_error = sent_ms, ""
            # A slow reader can get its reply after the end of the process.
            return self._write(value) if self._world.clients.is_writing and self._node.is_ready else self._pause()

        def give_up() -> None:
            if not is_answered and operation == self._operations:
                self._connections.pop((self._node, self._port)).close()
                self._retry(TimeoutError("no answer"))

        self._world.scheduler.after(READ_TIMEOUT_MS + 4 * self._world.network.delay_ms[1], give_up)
        self._send(_atomic(self._workload.read(self.item.keys[0])), on_outcome)

    def _write(self, value: Value) -> None:
        master, sent_ms = self._master, self._world.now_ms
        unix_ms, padding = sent_ms + UNIX_OFFSET_MS, self._world.clients.padding
        write = self._workload.write(Turn(self.item.keys[0], value, self._operations, unix_ms, self._rng, padding))
        attempt = self._checker.sent(self.item, master, [*write.passes, write.value], write.if_missing)
        outcomes: list[Outcome] = []
        promises = self._world.checker.promises
        if not write.entries:
            promises.overwritten(self.item)

        def on_outcome(outcome: Outcome, entries: tuple[bytes, ...] = write.entries[:1]) -> None:
            outcomes.append(outcome)
            for entry in entries if isinstance(outcome, list) else ():
                promises.appended(self.item, master, entry)
            if write.waiter and len(outcomes) < 2:
                return None
            errors = [each for each in outcomes if isinstance(each, Exception)]
            if not errors:
                is_left = bool(write.waiter) and [None] in outcomes
                self._checker.acknowledged_write(attempt, write.passes[-1] if is_left else write.value)
                return self._confirm() if self._workload.confirmation else self._pause()
            return on_errors(errors)

        def on_errors(errors: list[Exception]) -> None:
            if self._port != PORT and _has_abandoned_requests(self._node):
                return self._world.scheduler.after(RETRANSMIT_MS, lambda: on_errors(errors))
            is_undecided = write.passes or any(isinstance(error, ConnectionError) for error in errors)
            self._checker.unanswered(attempt) if is_undecided else self._checker.refused(attempt)
            return self._retry(errors[0])

        def send(own: Connection | None = None) -> None:
            connection = self._send(write.commands if write.passes else _atomic(write.commands), on_outcome, own)
            if self._rng.random() < PING_SHARE:
                connection.send([["PING"]], lambda _replies: None)

        if write.waiter:
            second = self._connect(self._node, self._port)
            self._send([list(write.waiter)], lambda outcome: on_outcome(outcome, write.entries[1:]), second)
            # The node must accept that connection first, or nothing waits. If it restarts meanwhile, a new connection
            # would write to a value that the client has not read.
            first = self._connections[self._node, self._port]
            self._world.scheduler.after(0, lambda: send(first))
        else:
            send()
        if self._rng.random() < CONCURRENT_READ_SHARE:
            self._world.scheduler.after(self._rng.randrange(5), lambda: self._read_concurrently(master))

    def _confirm(self) -> None:
        master = self._master

        def on_outcome(outcome: Outcome) -> None:
            if isinstance(outcome, list):
                self._world.checker.confirmed(self.item, master, outcome[0])
            self._pause()

        self._send([list(self._workload.confirmation)], on_outcome, self._connections[self._node, self._port])

    def _read_concurrently(self, master: Node) -> None:
        if self._world.clients.is_reading:  # A step can have stopped the clients since the write.
            self.read_from(self._rng.choice([node for node in self._world.nodes if node.master is master] or [master]))

    def read_from(self, node: Node) -> None:
        """Read the item from any node, as a second client."""
        if node.is_ready and node.is_awake:
            connection, sent_ms = self._connect(node, PORT), self._world.now_ms

            def on_outcome(outcome: Outcome) -> None:
                connection.close()
                if isinstance(outcome, list):
                    self._checker.shown(self.item, node, self._workload.value_of(outcome), sent_ms)

            connection.send([["READONLY"]], lambda _replies: None)
            self._send(_atomic(self._workload.read(self.item.keys[0])), on_outcome, connection)

    def _pause(self) -> None:
        self.is_busy = self._is_asking = False
        if self._rng.random() < RESELECT_SHARE:
            self._choose_node()
        self.wake(self._rng.randint(1, self._world.clients.pause_ms_max))

    # -- nodes and connections --------------------------------------------------------------------------

    @property
    def _master(self) -> Node:
        """The node that answers. A plain port passes requests on to the master.

        A replica that becomes a master, as by CLUSTER RESET, briefly keeps its connections to its former master.
        """
        node, connection = self._node, self._connections.get((self._node, self._port))
        if self._port == PORT:
            return node
        if connection is not None and node.is_master and node.server.plain is not None:
            for relay in node.server.plain.closing.relays:
                if connection.leads_to(node.process.descriptors.get(relay.client.fileno())):
                    return self._world.node_at(relay.node.ip) or node
        return node.master

    def _choose_node(self) -> None:
        """Choose a node: one with a plain port, one that a Sentinel names, or one that claims the slot."""
        world = self._world
        nodes = [node for node in world.nodes if node.is_ready]
        plain = [node for node in nodes if node.settings.cluster_plain_port]
        if plain and self._rng.random() < 0.6:
            self._node = self._rng.choice(plain)
            self._port = self._node.settings.cluster_plain_port
            return
        if world.sentinels:
            nodes = [sentinel.master for sentinel in world.sentinels if sentinel.is_awake]
        else:
            nodes = [node for node in nodes if node.claims(self.item.slot)]
        self._node, self._port = self._rng.choice(nodes or [self._node]), PORT

    def _retry(self, error: Exception) -> None:
        """Follow a redirection at once, or try again later."""
        kind, *words = str(error).split()
        named = self._world.node_at(words[-1].partition(":")[0]) if kind in ("MOVED", "ASK") else None
        is_repeated = self.last_error.startswith(("MOVED", "ASK"))
        self.is_busy, self._is_asking, self.last_error = False, kind == "ASK", str(error)
        if named is None or (is_repeated and kind == "MOVED"):
            self._is_asking = False
            self._choose_node()
            self.wake(RETRY_MS)
        else:
            self._node, self._port = named, PORT
            self.wake(5)

    def _connect(self, node: Node, port: int) -> Connection:
        connection = Connection(node, port, self._workload.bytes_per_ms)
        if self.item.database:
            connection.send([["SELECT", self.item.database]], lambda _replies: None)
        return connection

    def _ask_for_durability(self, connection: Connection) -> None:
        """Send CLIENT DURABLE ON before each request until the node accepts it. An ordinary shard refuses."""

        def on_replies(replies: list[Reply]) -> None:
            if replies == [b"OK"]:
                self._durable.add(connection)

        if self.item.asks_for_durability and connection not in self._durable:
            connection.send([["CLIENT", "DURABLE", "ON"]], on_replies)

    def _send(
        self, commands: Commands, on_outcome: Callable[[Outcome], None], own: Connection | None = None
    ) -> Connection:
        """Send a request, on the client's usual connection or on ``own``. Return that connection."""
        node, key = self._node, (self._node, self._port)
        if own is None and (key not in self._connections or not self._connections[key].is_open):
            self._connections[key] = self._connect(*key)
        is_transaction = commands[0] == ["MULTI"]
        asking: Commands = [["ASKING"]] * self._is_asking

        def unpack(replies: list[Reply]) -> None:
            replies = replies[len(asking) :]
            errors = [reply for reply in replies if isinstance(reply, Exception)]
            if not errors:
                on_outcome(replies[-1] if is_transaction else replies)
            elif isinstance(errors[0], ConnectionError) or _is_refusal(node, str(errors[0])):
                on_outcome(next((error for error in errors if isinstance(error, ConnectionError)), errors[0]))
            else:
                self._world.fail(f"{node} answers {commands[is_transaction][:2]} with {errors[0]}")

        connection = own or self._connections[key]
        self._ask_for_durability(connection)
        connection.send(asking + commands, unpack)
        return connection


def _has_abandoned_requests(proxy: Node) -> bool:
    """Return whether packets of a proxied connection that has ended are on their way to a session of the master.

    If node1 is killed just after it has passed a write on, the client sees the close before the master gets the write.
    The checker needs the requests of an item in one order, so the client waits until that write has run or cannot run.
    """
    ends = [
        node.process.descriptors.get(client.sock.fileno())
        for node in proxy.world.nodes
        if node is not proxy and node.is_ready
        for client in node.server.sessions.by_id.values()
        if client.is_proxied
    ]
    links = [end.peer for end in ends if isinstance(end, Endpoint) and end.peer is not None]
    return any(link.host is proxy and link.queue and (link.is_gone or not proxy.is_running) for link in links)


def _is_refusal(node: Node, error: str) -> bool:
    """Return whether an error says that the request has had no effect, and whether this node may give it."""
    if error.startswith("ERR The plain port needs one shard"):  # Only a node that joins or has left may say so.
        if not node.in_cluster:
            return True
        slot_count = (node.state.myself.master or node.state.myself).slot_count
        # After CLUSTER RESET and a power cut, a node can start with some keys again, and claims their slots.
        return not slot_count or (len(node.state.nodes) == 1 and slot_count < SLOT_COUNT)
    if error.startswith(("ERR WAIT cannot", "ERR WAITAOF cannot")):  # The node has lost its role since the write.
        return not node.is_master
    return error.startswith("ERR Function not found") or bool(REFUSALS.intersection(error.split()))


def _atomic(commands: Commands) -> Commands:
    """Return one command as it is, and several as a transaction."""
    multi: list[Word] = ["MULTI"]
    return commands if len(commands) == 1 else [multi, *commands, ["EXEC"]]
