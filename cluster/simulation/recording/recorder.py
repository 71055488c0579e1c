"""Records the messages, requests, roles and faults of a world.

Create ``Recording(world)`` before the first machine starts, and call ``write_page`` after the run. Recording does not
alter the run: it consumes no random numbers, schedules no events and sends no requests.
"""

from __future__ import annotations

from collections import defaultdict, deque
from collections.abc import Callable
from typing import Final

import attrs

from cluster.extensions.history.bus_messages import Describer
from cluster.simulation.machines.node import BUS_PORT, Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.recording.anomalies import Anomaly, find_anomalies
from cluster.simulation.recording.conversations import Conversation, OnArrival
from cluster.simulation.recording.events import Event, Request, TraceKind
from cluster.simulation.recording.faults import Faults
from cluster.simulation.recording.lanes import Lanes
from cluster.simulation.recording.links import BusLink, ServerLink
from cluster.simulation.recording.texts import TEXT_LENGTH_MAX, Passwords, printable, shortened
from cluster.simulation.recording.versions import Versions
from cluster.simulation.system.network import Endpoint
from cluster.simulation.system.scheduler import EPOCH_MS
from cluster.simulation.world import World

_PREFIXES: Final = {"STEP": TraceKind.STEP, "FAILURE": TraceKind.FAILURE}
_UNPROXIED_MAX: Final = 1000


@attrs.define
class Direction:
    """The data that one end of a connection sends."""

    read: Callable[[bytes], list[OnArrival]]
    sent_bytes: int = 0
    arrived_bytes: int = 0
    under_way: deque[tuple[int, list[OnArrival]]] = attrs.field(factory=deque)
    """For each send: the number of bytes up to its end, and the functions that hear of its arrival."""


class Recording:
    """Everything that the trace viewer shows of one run."""

    def __init__(self, world: World) -> None:
        self.world = world
        self.events: list[Event] = []
        self.requests: list[Request] = []
        self.functions: dict[str, str] = {}
        """The name of the function that each application instance runs."""
        self.passwords = Passwords()
        self.lanes, self.faults, self.versions = Lanes(self.events), Faults(world), Versions(self)
        self.bus_messages = Describer()
        """The last gossip from each node to each other one."""
        self.unproxied: dict[str, deque[Request]] = defaultdict(lambda: deque(maxlen=_UNPROXIED_MAX))
        """The requests that each replica has got on its plain port, and has not passed on."""
        self._directions: dict[Endpoint, Direction] = {}
        self._open_conversations: list[Conversation] = []
        self._looked_ms = -1
        self._step_ms: int | None = None
        """The time of the last step, until the first look after that time."""
        self._last_suspects: list[Anomaly] | None = None
        world.recording = world.network.tap = self
        self.sample()

    @property
    def now_ms(self) -> int:
        """The time since the start of the run."""
        return self.world.now_ms - EPOCH_MS

    def suspects(self) -> list[Anomaly]:
        """Return the lost writes, the writes that ran twice and the stale reads, in the order of time."""
        if self._last_suspects is not None:
            return self._last_suspects
        self._catch_up()
        self.sample()
        self.versions.scan_masters(self.world.nodes)
        return find_anomalies(self.versions, self.requests)

    def close(self) -> None:
        """Sample the state once more, and stop recording. The world calls this before it ends its processes."""
        self._last_suspects = self.suspects()
        self.world.recording = self.world.network.tap = None
        self._directions.clear()

    # -- machines ---------------------------------------------------------------------------------------

    def note(self, who: str, text: str) -> None:
        """Record a line of the trace."""
        self._catch_up()
        self.passwords.note_line(text)
        first, _, rest = text.partition(" ")
        kind = _PREFIXES.get(first, TraceKind.LOG) if who == "world" else TraceKind.LOG
        if kind is TraceKind.STEP:
            self.sample()
            self._step_ms = self.now_ms
        text = printable(self.world.with_names(text if kind is TraceKind.LOG else rest))
        self.events.append(Event(kind, self.now_ms, who, shortened(text, 4 * TEXT_LENGTH_MAX)))

    def function_of(self, lane: str) -> str:
        """Return the name of an instance's function. A lambda is named after the function that it calls."""
        if (name := self.functions.get(lane, "")) != "<lambda>":
            return name
        sites = (site for each in self.requests if each.lane == lane for site in reversed(each.call_sites))
        return next(
            (site.function for site in sites if site.function.isidentifier() and not site.is_installed), "lambda"
        )

    def sample(self) -> None:
        """Note the faults, the processes and the passwords that have changed just now."""
        self._sample(self.now_ms)
        for directives in (self.world.settings, *(node.directives for node in self.world.machines)):
            self.passwords.note_directives(directives)

    def sample_node(self, node: Node) -> None:
        """Note the state of a node whose process has run or has ended."""
        self._catch_up()
        has_new_state = self.lanes.sample_node(node, self.now_ms)
        self.versions.sample_node(node)
        if has_new_state or not node.is_running:
            self.versions.rescan(node)

    def _catch_up(self) -> None:
        """Sample the state once in each active millisecond.

        A step takes effect after its trace line, and has no hook.
        """
        if self._looked_ms != (now_ms := self.now_ms):
            self._looked_ms, step_ms, self._step_ms = now_ms, self._step_ms, None
            self._sample(now_ms if step_ms is None else step_ms)
            self._open_conversations = [each for each in self._open_conversations if each.note_if_open()]

    def _sample(self, at_ms: int) -> None:
        self.faults.sample(at_ms)
        for host in self.world.network.hosts.values():
            if self.lanes.has_changed(host):
                known_ms = max(host.started_ms, host.resumed_ms) if host.is_running else host.ended_ms
                is_known = host.is_powered and not host.is_stopped
                self.lanes.sample_node(host, max(known_ms - EPOCH_MS, 0) if is_known else at_ms)

    # -- connections ------------------------------------------------------------------------------------

    def sent(self, end: Endpoint, data: bytes) -> None:
        """Called when one end of a connection sends data."""
        if not end.port:  # A pair of sockets within one process.
            return
        self._catch_up()
        if end not in self._directions:
            self._open(end, data)
        direction = self._directions[end]
        direction.sent_bytes += len(data)
        direction.under_way.append((direction.sent_bytes, direction.read(data)))

    def arrived(self, end: Endpoint, size: int) -> None:
        """Called when further bytes of that end have reached the other machine."""
        if (direction := self._directions.get(end)) is not None:
            direction.arrived_bytes += size
            while direction.under_way and direction.under_way[0][0] <= direction.arrived_bytes:
                for on_arrival in direction.under_way.popleft()[1]:
                    on_arrival(self.now_ms)

    def _open(self, end: Endpoint, first: bytes) -> None:
        """Choose the readers for both directions of a connection."""
        assert end.peer is not None
        caller, called = (end, end.peer) if end.is_outbound else (end.peer, end)
        is_between_servers = isinstance(caller.host, Node) and caller.host is not called.host
        is_proxied = is_between_servers and not isinstance(caller.host, Sentinel) and b"\r\npassed-on\r\n" in first
        if end.port != BUS_PORT and isinstance(called.host, Node) and (is_proxied or not is_between_servers):
            conversation = Conversation(self, caller, is_proxied=is_proxied)
            self._open_conversations.append(conversation)
            self._directions[caller] = Direction(conversation.client_sends)
            self._directions[called] = Direction(conversation.server_sends)
        else:
            link = BusLink if end.port == BUS_PORT else ServerLink
            self._directions |= {one: Direction(link(self, one).sends) for one in (caller, called)}

    def take_original(self, passed_on: Request) -> Request | None:
        """Return the client request that a replica is proxying, or None for a request of the replica itself."""
        unproxied = self.unproxied[passed_on.lane]
        original = next((each for each in reversed(unproxied) if each.digest == passed_on.digest), None)
        if original is not None:
            unproxied.remove(original)
        return original
