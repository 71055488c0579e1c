"""Sentinels in a simulation: real engines that watch servers with real replication.

Role        :class:`SimulatedSentinel` runs an engine of cluster.sentinel with its configuration file and its
            connections, and checks its votes. :class:`WatchedServer` answers its commands.
            :class:`SentinelWorld` is the simulation of one master with its replicas and Sentinels.
Invariants  A vote is on disk before it leaves, unless the disk fails. A Sentinel gives one vote in an epoch, and no
            epoch has two leaders. The exception is a vote that was never on disk and was forgotten in a restart.
"""

from __future__ import annotations

import random
from collections import deque
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.errors import YIELDING_MASTER, CommandError
from cluster.failover.operations import FailoverMode
from cluster.gossip.state import FOREVER_MS
from cluster.replication.coordinated_failover import FailoverRefused
from cluster.replication.info import info_replication
from cluster.sentinel import directives, election
from cluster.sentinel.effects import Close, Effect, Event, Log, LogDelay, Open, Request, SaveConfig, Send
from cluster.sentinel.engine import SentinelEngine
from cluster.sentinel.state import Connection, Flag, Master, SentinelState
from cluster.settings import Settings
from cluster.simulation.base import Simulation
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.network import Call, Data, End, Socket
from cluster.simulation.machines.server import SimulatedServer
from cluster.slots.hashing import SLOT_COUNT

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation

MASTER: Final = "mymaster"
SENTINEL_PORT: Final = 26379
DOWN_AFTER_MS: Final = 1000
LAG_S: Final = 2
"""min-replicas-max-lag: a master without replicas refuses writes after this time."""

_NOT_WHILE_LOADING: Final = frozenset({"PING", "SLAVEOF", "FAILOVER"})
"""The commands of Sentinels that a server refuses while it loads a data set."""


class Violation(AssertionError):
    """The error for a broken rule of the protocol."""


@attrs.define(eq=False)
class _Channel:
    """A connection from a Sentinel, with the commands that have no answer yet."""

    connection: Connection
    requests: deque[Request] = attrs.field(factory=deque)
    unsent: list[Call] = attrs.field(factory=list)
    is_up: bool = False


class SimulatedSentinel(Machine):
    """A Sentinel engine with its configuration file, on a machine of its own."""

    def __init__(self, world: SentinelWorld, index: int, number: int, lines: list[str]) -> None:
        super().__init__(world, index, f"sentinel{number}", f"10.1.0.{number + 1}")
        self.disk = lines
        self.disk_is_full = False
        self.disk_ms = 0
        """The time that a save takes. The process stands still meanwhile."""
        self.is_saved = True
        """The last attempt to save succeeded."""
        self.listening_until_ms = 0
        """Until then, a process that cannot save must not vote in an epoch in which it has voted before."""
        self.events: list[tuple[int, str, str]] = []
        self.votes: dict[int, str] = {}
        """The votes that candidates have received, by epoch. A restart keeps them."""
        self.forgotten: set[int] = set()
        """The epochs of votes that were not on disk when the process ended."""
        self.engine: SentinelEngine
        self._sentinels = world
        self._sockets: dict[Connection, Socket] = {}
        self._is_saving = False
        self._delayed: list[Callable[[], None]] = []
        """The inputs that wait for the disk."""
        self._was_stopped = False

    @property
    def master(self) -> Master:
        return self.engine.state.masters[MASTER]

    # -- the process ----------------------------------------------------------------------------------

    def prepare_start(self) -> int:
        self._sockets.clear()
        self._delayed.clear()
        self._is_saving = self._was_stopped = False
        return 0

    def deliver(self, action: Callable[[], None]) -> None:
        if self._is_saving:
            self._delayed.append(action)
        else:
            super().deliver(action)

    def _stand_still(self, duration_ms: int, then: Callable[[], None]) -> None:
        """Wait for the disk, then go on with ``then``. Every other input waits too."""
        if not duration_ms:
            then()
            return
        self._is_saving, incarnation = True, self.incarnation

        def go_on() -> None:
            if self.is_running and self.incarnation == incarnation:
                self._is_saving = False
                delayed, self._delayed = self._delayed, []
                for action in (then, *delayed):
                    self.deliver(action)

        self.world.scheduler.after(duration_ms, go_on)

    def stop(self) -> None:
        super().stop()
        self._was_stopped = True

    def finish_start(self) -> None:
        """Create the engine from the configuration file."""
        now_ms = self.now_ms
        self.listening_until_ms = now_ms + election.LISTENING_MS
        saved = max((int(line.split()[2]) for line in self.disk if line.startswith("leader-epoch ")), default=0)
        self.forgotten.update(epoch for epoch in self.votes if epoch > saved)
        self.engine = SentinelEngine(SentinelState(), random.Random(self.rng.random()), now_ms)
        self.engine.ctx.my_port = SENTINEL_PORT
        for number in range(3):
            for line in self.disk:
                argv = line.split()
                if directives.read_round(argv[0]) == number:
                    directives.apply(self.engine.ctx, argv)
        self.engine.take()
        self.perform(self.engine.started(now_ms))
        self.deliver(self._tick)

    def _tick(self) -> None:
        self.perform(self.engine.tick(self.now_ms))
        self.after(self.rng.randint(50, 100), self._tick)

    def set_disk_failing(self, is_failing: bool) -> None:
        self.disk_is_full = is_failing

    def fail_over(self, mode: FailoverMode) -> None:
        """Order a failover: a coordinated one, or one that does not ask the master. Raises CommandError."""
        is_coordinated = mode is FailoverMode.NORMAL
        self.engine.ctx.now_ms = self.now_ms
        try:
            self.engine.operations.fail_over(MASTER, is_coordinated=is_coordinated)
        finally:
            self.perform(self.engine.take())
        for server in self._sentinels.nodes:
            if is_coordinated:
                server.ordered_failover_ms = self.world.now_ms
            else:
                server.forced_failover_ms = self.world.now_ms

    # -- effects ----------------------------------------------------------------------------------------

    def perform(self, effects: list[Effect]) -> None:
        """Save if an effect asks for it, then perform the others in the order given."""
        if any(isinstance(effect, SaveConfig) for effect in effects):
            took_ms = self.disk_ms
            self._stand_still(took_ms, lambda: self._save_and_perform(effects, took_ms))
        else:
            self._perform(effects)

    def _save_and_perform(self, effects: list[Effect], took_ms: int) -> None:
        self.is_saved = not self.disk_is_full
        if self.is_saved:
            self.disk = [f"{name} {value}" for name, value, _ in directives.lines(self.engine.state)]
        self.engine.config_saved(self.now_ms, took_ms=took_ms, is_saved=self.is_saved)
        self._perform(effects)

    def _perform(self, effects: list[Effect]) -> None:
        for effect in effects:
            match effect:
                case SaveConfig():
                    pass
                case Event():
                    self.events.append((self.now_ms, effect.name, effect.text))
                    self._on_event(effect)
                case Open() | Send() | Close():
                    self._transmit(effect)
                case Log() | LogDelay():
                    pass
                case _:
                    raise AssertionError(f"not simulated: {effect}")

    def _on_event(self, event: Event) -> None:
        self.note(f"{event.name} {event.text}")
        if event.name == "+elected-leader":
            self._check_election()
        elif event.name == "+tilt" and not self._was_stopped:
            raise Violation(f"{self} is in TILT, although its process was never stopped")
        elif event.name == "+promoted-slave":
            # From now on the Sentinels send clients to this server. An order to become master that arrives after its
            # failover was given up changes a role, but not the rightful master.
            promoted = self._sentinels.server_at(event.text.split()[2])
            if promoted is not None:
                self.world.history.take_slots(promoted, range(SLOT_COUNT))

    # -- votes ------------------------------------------------------------------------------------------

    def answer_command(self, argv: tuple[str, ...]) -> object:
        """Return the reply to another Sentinel, in the types of hiredis."""
        now_ms = self.now_ms
        match argv:
            case ("PING",):
                return b"PONG"
            case ("SENTINEL", "MYID"):
                return self.engine.state.my_id.encode()
            case ("PUBLISH", _, payload):
                self.perform(self.engine.hello_received(payload, now_ms))
                return 1
            case ("SENTINEL", "is-master-down-by-addr", host, port, epoch, candidate):
                self.engine.ctx.now_ms = now_ms
                opinion = self.engine.operations.is_master_down(host, int(port), int(epoch), candidate)
                self.perform(self.engine.take())
                if opinion.leader is not None:
                    leader, vote_epoch = opinion.leader, opinion.leader_epoch
                    self.deliver(lambda: self._check_vote(leader, vote_epoch))
                return [int(opinion.is_down), (opinion.leader or "*").encode(), opinion.leader_epoch]
        return b"OK"

    def _check_vote(self, leader: str, epoch: int) -> None:
        """Check that this is the only vote in an epoch, and that it is on disk if the disk works."""
        if self.votes.setdefault(epoch, leader) != leader:
            is_listening = self.disk_is_full and self.now_ms < self.listening_until_ms
            if epoch not in self.forgotten or is_listening:
                raise Violation(f"{self} voted for {leader} and {self.votes[epoch]} in epoch {epoch}")
            self.votes[epoch] = leader
        if self.is_saved and not self._has_saved_vote(epoch):
            raise Violation(f"{self} gave a vote of epoch {epoch} that is not on disk")

    def _has_saved_vote(self, epoch: int) -> bool:
        """Return whether the disk has the vote of an epoch. After a restart, the Sentinel then does not vote again."""
        return f"leader-epoch {MASTER} {epoch}" in self.disk

    def _check_election(self) -> None:
        """Check that a majority has voted for this new leader, and that no other was elected in the same epoch."""
        master, my_id = self.master, self.engine.state.my_id
        sentinels, leaders = self._sentinels.sentinels, self._sentinels.leaders
        if master.flags & Flag.FORCE_FAILOVER:
            return
        epoch = master.failover_epoch
        if master.leader == my_id and master.leader_epoch == epoch:
            self._check_vote(my_id, epoch)
        votes = sum(each.votes.get(epoch) == my_id for each in sentinels)
        if votes <= len(sentinels) // 2:
            raise Violation(f"{self} leads in epoch {epoch} with {votes} votes")
        if leaders.setdefault(epoch, my_id) != my_id and not any(epoch in each.forgotten for each in sentinels):
            raise Violation(f"two leaders in epoch {epoch}")

    # -- connections ------------------------------------------------------------------------------------

    def _transmit(self, effect: Open | Send | Close) -> None:
        network = self.world.network
        match effect:
            case Open(connection, ip, port):
                socket = self._sockets[connection] = Socket(port, user=_Channel(connection))
                network.connect(self, socket, ip, port)
            case Send(connection, argv, request) if connection in self._sockets:
                socket = self._sockets[connection]
                channel = _channel_of(socket)
                channel.requests.append(request)
                if channel.is_up:
                    network.send(socket, Call(argv))
                else:
                    channel.unsent.append(Call(argv))
            case Close(connection) if connection in self._sockets:
                socket = self._sockets.pop(connection)
                socket.is_open = False
                network.close(socket)

    def reset_connection(self, connection: Connection) -> None:
        """Break a connection, or the attempt to make it."""
        socket = self._sockets[connection]
        self.world.network.close(socket, is_reset=True)
        self._lose(socket)

    def accepted(self, peer_ip: str, port: int) -> End | None:
        return Socket(port) if self.is_running else None

    def on_connected(self, end: End, peer_ip: str) -> None:
        assert isinstance(end, Socket)
        channel = _channel_of(end)
        channel.is_up = True
        for call in channel.unsent:
            self.world.network.send(end, call)
        channel.unsent.clear()
        self.perform(self.engine.connected(channel.connection, self.ip, self.now_ms))

    def on_connect_failed(self, end: End) -> None:
        self._lose(end, is_refused=True)

    def on_closed(self, end: End) -> None:
        self._lose(end, in_order=True)

    def on_reset(self, end: End) -> None:
        self._lose(end)

    def _lose(self, end: End, *, in_order: bool = False, is_refused: bool = False) -> None:
        assert isinstance(end, Socket)
        if end.is_open and isinstance(end.user, _Channel):
            end.is_open = False
            connection = end.user.connection
            self._sockets.pop(connection, None)
            self.perform(self.engine.disconnected(connection, self.now_ms, in_order=in_order, is_refused=is_refused))

    def on_message(self, end: End, message: Data) -> None:
        assert isinstance(end, Socket) and isinstance(message, Call)
        if not isinstance(end.user, _Channel):
            assert isinstance(message.value, tuple)
            reply = Call(self.answer_command(message.value))
            self.deliver(lambda: self.world.network.send(end, reply))
        elif end.is_open:
            channel, now_ms = end.user, self.now_ms
            if message.is_push:
                self.perform(self.engine.published(channel.connection, message.value, now_ms))
            elif channel.requests:
                request = channel.requests.popleft()
                self.perform(self.engine.answered(channel.connection, request, message.value, now_ms))


def _channel_of(socket: Socket) -> _Channel:
    assert isinstance(socket.user, _Channel)
    return socket.user


class WatchedServer(SimulatedServer):
    """A server without cluster mode, which Sentinels watch and reconfigure."""

    def __init__(self, world: AnySimulation, index: int, settings: Settings) -> None:
        super().__init__(world, index, settings)
        self.run_id = ""
        self.configured_master = ""
        """The replicaof line of the configuration file."""
        self._queued: dict[Socket, list[tuple[str, ...]]] = {}
        """The commands after MULTI."""
        self._subscribers: list[Socket] = []
        self.intercept: Callable[[tuple[str, ...]], object] | None = None
        """Called with each command of a Sentinel. A result other than None is the reply, and nothing is executed."""

    def replicate(self, master: Machine) -> None:
        """Send REPLICAOF to this replica. ``master`` may be a replica too, but not one of this server."""
        above: SimulatedServer | None = master if isinstance(master, WatchedServer) else None
        while above is not None and above is not self:
            above = self.world.server_at(above.replication.state.master_host)
        state = self.replication.state
        if above is self or not state.is_replica:
            raise CommandError(b"ERR a master would lose its data")
        if state.master_host != master.ip:
            self.follow(master.ip, self.settings.port)
            self.sleep()

    def read_configuration(self) -> None:
        self.run_id = f"{self.rng.getrandbits(160):040x}"
        self._queued.clear()
        self._subscribers.clear()
        if self.configured_master:
            self.replication_adapter.perform(
                self.replication.follow_at_start(self.configured_master, self.settings.port)
            )

    def is_monitored(self) -> bool:
        return bool(self._subscribers)

    def on_closed(self, end: End) -> None:
        if end in self._subscribers:
            assert isinstance(end, Socket)
            self._subscribers.remove(end)
        super().on_closed(end)

    def on_message(self, end: End, message: Data) -> None:
        if isinstance(message, Call):
            assert isinstance(end, Socket) and isinstance(message.value, tuple)
            reply = self._answer(end, message.value)
            self.sleep()
            self.world.network.send(end, Call(reply))
        else:
            super().on_message(end, message)

    def _answer(self, socket: Socket, argv: tuple[str, ...]) -> object:
        queued = self._queued.get(socket)
        if queued is not None and argv != ("EXEC",):
            queued.append(argv)
            return b"QUEUED"
        if self.intercept is not None and (reply := self.intercept(argv)) is not None:
            return reply
        if self.is_loading and argv[0] in _NOT_WHILE_LOADING:
            return Exception("LOADING Redis is loading the dataset in memory")
        state = self.replication.state
        match argv:
            case ("PING",):
                return Exception(YIELDING_MASTER.decode()) if state.is_yielding else b"PONG"
            case ("INFO",):
                fields = info_replication(state, self.replication.feed, self.settings, self.now_ms)
                lines = [f"run_id:{self.run_id}", *(f"{name}:{value}" for name, value in fields)]
                if self.data.writes:
                    lines.append(f"db0:keys={len(self.data.writes)},expires=0,avg_ttl=0")
                return "\r\n".join(lines).encode()
            case ("MULTI",):
                self._queued[socket] = []
            case ("EXEC",):
                return [self._answer(socket, each) for each in self._queued.pop(socket, [])]
            case ("SLAVEOF", "NO", "ONE"):
                self.become_master()
            case ("SLAVEOF", host, port) if (host, int(port)) != (state.master_host, state.master_port):
                self.follow(host, int(port))
            case ("CONFIG", "REWRITE") if not self.disk.is_failing:
                self.configured_master = state.master_host or ""
            case ("SUBSCRIBE", channel):
                self._subscribers.append(socket)
                return [b"subscribe", channel.encode(), 1]
            case ("PUBLISH", channel, payload):
                for subscriber in self._subscribers:
                    message = [b"message", channel.encode(), payload.encode()]
                    self.world.network.send(subscriber, Call(message, is_push=True))
                return len(self._subscribers)
            case ("FAILOVER", "TO", host, port, "TIMEOUT", timeout_ms):
                try:
                    effects = self.replication.start_failover((host, int(port)), int(timeout_ms), False, self.now_ms)
                except FailoverRefused as refusal:
                    return Exception(f"ERR {refusal}")
                self.replication_adapter.perform(effects)
            case ("FAILOVER", "ABORT"):
                effects = self.replication.abort_failover("Failover manually aborted", self.now_ms)
                self.replication_adapter.perform(effects)
        return b"OK"


class SentinelWorld(Simulation[WatchedServer]):
    """The simulation of one master with its replicas and Sentinels. The master accepts writes only with a replica."""

    def __init__(self, seed: int, servers: int = 3, sentinels: int = 3, **settings: int | bool | str) -> None:
        down_after_ms = settings.pop("down_after_milliseconds", DOWN_AFTER_MS)
        crash_timeout_ms = settings.pop("crash_timeout", 0)
        super().__init__(seed, {"min_replicas_to_write": 1, "min_replicas_max_lag": LAG_S} | settings)
        self.leaders: dict[int, str] = {}
        """The elected Sentinel of each epoch."""
        self._last_acks_ms: dict[int, int] = {}
        """The last time at which a replica's ACKs could reach a server, by the server's index."""
        for index in range(servers):
            server = WatchedServer(self, index, self.new_settings())
            server.configured_master = self.nodes[0].ip if self.nodes else ""
            self.nodes.append(server)
            self.network.hosts[server.ip, server.settings.port] = server
        lines = [
            f"monitor {MASTER} {self.nodes[0].ip} {self.nodes[0].settings.port} {sentinels // 2 + 1}",
            f"down-after-milliseconds {MASTER} {down_after_ms}",
            *([f"crash-timeout {MASTER} {crash_timeout_ms}"] if crash_timeout_ms else []),
            f"failover-timeout {MASTER} 5000",
        ]
        self.sentinels = [SimulatedSentinel(self, servers + number, number, lines) for number in range(sentinels)]
        for sentinel in self.sentinels:
            self.network.hosts[sentinel.ip, SENTINEL_PORT] = sentinel

    def create(self) -> None:
        """Start all processes, and wait until the Sentinels have found each other and the replicas."""
        for machine in self.hosts():
            machine.start()
        self.observe()
        self.run_until(self.is_discovered, 60_000)
        self.run_until(self.history.copies_are_equal, 30_000)
        self.history.run_clients()

    def hosts(self) -> list[Machine]:
        return [*self.nodes, *self.sentinels]

    def write_limit_ms(self, server: WatchedServer) -> int:
        """Return the lag that a master tolerates, and a second each for its whole seconds, its cron and the last ACK.

        A master that is cut off together with a replica may accept writes for as long as that lasts. So may one that
        only receives: the ACKs of its replicas arrive.
        """
        if not server.settings.min_replicas_to_write or self._has_acks(server) or self.hears_majority(server):
            return FOREVER_MS
        without_acks_ms = self.now_ms - self._last_acks_ms.get(server.index, 0)
        with_acks_ms = max((self.isolated_ms(server) or 0) - without_acks_ms, 0)
        return with_acks_ms + (LAG_S + 3) * 1000 + self.slack_ms

    def _has_acks(self, server: WatchedServer) -> bool:
        replicas = [other for other in self.nodes if other.replication.state.master_host == server.ip]
        return any(other.is_awake and self.network.passes(other, server) for other in replicas)

    def observe(self) -> None:
        super().observe()
        self._last_acks_ms |= {node.index: self.now_ms for node in self.nodes if self._has_acks(node)}

    def is_known_as_master(self, server: WatchedServer) -> bool:
        """Return whether the Sentinels near ``server`` send clients to it. The newest configuration counts."""
        near = [each for each in self.sentinels if each.is_awake and self.network.is_reachable(each, server)]
        newest = max(near, key=lambda sentinel: sentinel.master.config_epoch, default=None)
        return newest is not None and newest.master.current_address().ip == server.ip

    def data_age_ms_max(self, server: SimulatedServer) -> int:
        """Return 0: how long the master has been down does not count, so there is no limit."""
        return 0

    def hears_majority(self, server: WatchedServer) -> bool:
        """Return whether a replica can reach ``server``. A master without replicas must refuse writes."""
        if server.replication.state.is_replica:
            return True
        replicas = [other for other in self.nodes if other.replication.state.master_host == server.ip]
        return any(other.is_awake and self.network.is_reachable(server, other) for other in replicas)

    # -- the end ----------------------------------------------------------------------------------------

    def heal(self) -> None:
        """End all faults."""
        self.mend_network()
        for machine in self.hosts():
            machine.effects_until_crash = None
            machine.set_disk_failing(False)
            if isinstance(machine, SimulatedSentinel):
                machine.disk_ms = 0
            machine.resume()
            if not machine.is_running:
                machine.start()

    def is_discovered(self) -> bool:
        """Return whether all Sentinels know all servers and all Sentinels."""
        return all(
            len(sentinel.master.replicas) == len(self.nodes) - 1
            and len(sentinel.master.sentinels) == len(self.sentinels) - 1
            for sentinel in self.sentinels
        )

    def is_healed(self) -> bool:
        """Return whether all Sentinels agree on one master, and all other servers follow it."""
        addresses = {sentinel.master.current_address().ip for sentinel in self.sentinels}
        master = self.server_at(addresses.pop())
        if addresses or master is None or any(sentinel.master.is_down for sentinel in self.sentinels):
            return False
        sources = {server.replication.state.master_host for server in self.nodes if server is not master}
        return sources == {master.ip} and not master.replication.state.is_replica

    def check_healed(self, limit_ms: int = 180_000) -> int:
        """Wait until all agree, then check the copies. Return the milliseconds until they agreed."""
        took_ms = self.run_until(self.is_healed, limit_ms)
        self.history.is_writing = False
        self.run_until(self.history.copies_are_equal, limit_ms)
        self.history.check_end()
        self.history.is_writing = True
        return took_ms
