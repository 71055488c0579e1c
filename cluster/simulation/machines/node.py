"""A simulated node of a cluster: a simulated server with the real cluster engine.

Invariants  As in a real node, local effects are performed before the next input, and ``before_sleep`` follows every
            input. A crash can happen between any two effects of a batch. The next start finds only the state that was
            saved before.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final, assert_never

from cluster.errors import CommandError
from cluster.failover.engine import ClusterEngine
from cluster.failover.operations import FailoverMode
from cluster.failover.restore import Files
from cluster.gossip.effects import (
    NEEDS_DISK,
    CloseLink,
    DeleteKeysInSlots,
    DropShardChannels,
    Effect,
    EmptyDatabase,
    FinishPass,
    Log,
    LogLevel,
    OpenLink,
    OrderByCommand,
    PauseClients,
    PublishLocal,
    RefuseReplicas,
    SaveConfig,
    SaveDroppedBackup,
    Send,
    StartReplication,
    StopReplication,
    UnpauseClients,
    is_routine,
)
from cluster.gossip.messages import Message
from cluster.gossip.nodes import BUS_PORT_INCREMENT, ClusterHealth, Link, new_node_id
from cluster.gossip.nodes_conf import format_nodes_conf, persistent_fields
from cluster.gossip.nodes_conf_parser import parse
from cluster.gossip.state import ClusterState, Todo, new_state
from cluster.replication.facts import ReplicationFacts
from cluster.settings import Settings
from cluster.simulation.machines.data_set import Command
from cluster.simulation.machines.machine import Machine
from cluster.simulation.machines.network import Call, Data, End
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.moves.adapter import MoveAdapter
from cluster.slots.ledger import Ledger
from cluster.slots.ranges import bitmap_to_slots

if TYPE_CHECKING:
    from cluster.durability.engine import Durability
    from cluster.simulation.base import AnySimulation

_COLLISION: Final = "WARNING: configEpoch collision "
TICK_MS: Final = 100
REST_TICK_MS: Final = 1000
"""The time between ticks while the engine has nothing to do, as in cluster.gossip.bus."""
SYNC_MS: Final = 1000
"""A save without fsync is on disk after this time, as in cluster.gossip.bus."""


class SimulatedFacts(ReplicationFacts):
    """The answers to the cluster engine's questions (NodeFacts)."""

    def __init__(self, node: SimulatedNode) -> None:
        super().__init__(node.replication)
        self._node = node

    def keys_in_slot(self, slot: int) -> int:
        return int(slot in self._node.data.slots_with_keys)

    def is_database_empty(self) -> bool:
        return not self._node.data.slots_with_keys

    def has_visible_keys(self) -> bool:
        return not self.is_database_empty()

    def slots_under_way(self) -> int:
        return 0

    def was_flushed(self) -> bool:
        return self._node.was_flushed

    def populated_slots(self) -> list[int]:
        return sorted(self._node.data.slots_with_keys)


class SimulatedNode(SimulatedServer):
    """A node of a simulated cluster."""

    def __init__(self, world: AnySimulation, index: int, settings: Settings) -> None:
        super().__init__(world, index, settings)
        self.bus_port = settings.port + BUS_PORT_INCREMENT
        self._tick_due_ms = 0
        self.has_unsaved_config = False
        """True after a save has failed, until the next one with fsync."""
        self._saved_content: tuple[object, ...] = ()
        """The fields of the last saved nodes.conf. Without a change it is not written again, as in a real node."""
        self.engine = self._new_engine(new_state(new_node_id(self.rng), self.now_ms))

    def __repr__(self) -> str:
        return f"<node {self.index} {self.state.myself!r} {self.state.health.name}>"

    @property
    def state(self) -> ClusterState:
        return self.engine.state

    def serves(self, slot: int) -> bool:
        """Return whether this node accepts a client's write to ``slot`` now.

        Like a pass of the reactor, this calls ``keep_alive`` first.
        """
        if not self.is_awake or self.is_starting or not self._may_serve(slot):
            return False
        self.input(self.engine.keep_alive)
        return self.is_running and self._may_serve(slot)

    def _may_serve(self, slot: int) -> bool:
        return self.state.owners[slot] is self.state.myself and self.accepts_queries() and not self._is_held(slot)

    def _is_held(self, slot: int) -> bool:
        return self.moves.holds(slot, is_write=True)

    def accepts_queries(self) -> bool:
        """Return whether this node is a master that serves its slots."""
        return self.state.myself.is_master and self.state.health is ClusterHealth.OK and not self.is_loading

    # -- process ------------------------------------------------------------------------------------

    def read_configuration(self) -> None:
        self.has_unsaved_config = False
        self._saved_content = ()
        if self.disk.nodes_conf:
            state = parse(self.disk.nodes_conf, self.now_ms).state
        else:
            state = new_state(new_node_id(self.rng), self.now_ms)
            self.disk.nodes_conf = self.disk.synced_nodes_conf = format_nodes_conf(state)
        self.engine = self._new_engine(state)

    def take_state(self, state: ClusterState, nodes_conf: str) -> None:
        """Go on with another state, as if the process had started with this nodes.conf."""
        self.disk.nodes_conf = self.disk.synced_nodes_conf = nodes_conf
        self.engine = self._new_engine(state)

    def starts_as_replica(self) -> bool:
        return self.state.myself.is_replica

    def begin_to_work(self) -> None:
        has_log = self.disk.log or self.settings.appendonly
        self.engine.loaded_files = self._log_files() if has_log else self._snapshot_files()
        self.moves.engine.files_loaded()
        self.perform(self.engine.verify_config_with_data(self.now_ms))
        self.sleep()
        self._sync_config()
        self._tick()

    def note_exit(self, *, has_saved: bool) -> None:
        self.engine.note_exit([self._snapshot_files(is_current=has_saved), self._log_files()], self.now_ms)
        self.save_cluster_state()

    def _snapshot_files(self, *, is_current: bool = False) -> Files:
        content = repr(self.disk.snapshot)
        return Files(_digest(content), _digest(f"{content} {self.disk.copied_ms}"), is_current)

    def _log_files(self) -> Files:
        content = _digest(repr(self.disk.log))
        return Files(content, content, is_current=True, has_writes=bool(self.disk.log))

    def _new_engine(self, state: ClusterState) -> ClusterEngine:
        now_ms = self.now_ms
        unix_ms = now_ms + self.unix_offset_ms
        engine = ClusterEngine(state, self.settings, SimulatedFacts(self), self.rng, now_ms, unix_ms)
        self.moves = MoveAdapter(self, engine.context, self._new_durability(engine))
        self.data.ledger = self.moves.engine.ledger
        return engine

    def _new_durability(self, _engine: ClusterEngine) -> Durability | None:
        return None

    def data_loaded(self, log: list[Command]) -> None:
        self.moves.data_replaced(log)

    def _run(self, command: Command) -> None:
        super()._run(command)
        self.moves.on_command(command)

    def _tick(self) -> None:
        self.input(lambda now_ms: self.engine.tick(now_ms, now_ms + self.unix_offset_ms))
        delay_ms = TICK_MS
        if self.disk.synced_nodes_conf == self.disk.nodes_conf and not self.has_unsaved_config:
            rest_ms = self.engine.next_tick_ms() - self.now_ms
            delay_ms = max(TICK_MS, min(REST_TICK_MS, rest_ms // TICK_MS * TICK_MS))
        self._schedule_tick(delay_ms + self.rng.randint(0, 10))

    def _schedule_tick(self, delay_ms: int) -> None:
        """Let the next tick come after ``delay_ms``, instead of the one that is planned."""
        due_ms = self._tick_due_ms = self.world.now_ms + delay_ms
        self.after(delay_ms, lambda: self._tick() if self._tick_due_ms == due_ms else None)

    def _tick_soon(self) -> None:
        """Let the next tick come within TICK_MS, because there is work for it."""
        if self._tick_due_ms > self.world.now_ms + TICK_MS:
            self._schedule_tick(TICK_MS)

    def _sync_config(self) -> None:
        """Sync a nodes.conf that was saved without fsync, or save it again after an error."""
        disk = self.disk
        if not disk.is_failing and disk.synced_nodes_conf != disk.nodes_conf:
            disk.synced_nodes_conf = disk.nodes_conf
        self.after(SYNC_MS, self._sync_config)

    # -- inputs ---------------------------------------------------------------------------------------

    def input(self, feed: Callable[[int], Sequence[Effect]]) -> None:
        """Give the engine one input at the present time, and perform all its effects."""
        if not self.is_running:
            return
        self.perform(feed(self.now_ms))
        self.sleep()
        if self.is_running:
            self.world.checker.after_input(self)

    def order(self, order: Callable[[int], Sequence[Effect]]) -> None:
        """Execute an operator's command. Raises CommandError if it is refused, also because it cannot be saved."""
        checkpoint = self.engine.checkpoint()
        effects = order(self.now_ms)
        if self.disk.is_failing and Todo.SAVE_CONFIG in self.state.todo:
            checkpoint.restore()
            raise CommandError(b"ERR the cluster configuration cannot be saved")
        self._tick_soon()
        self.input(lambda _now_ms: effects)

    def fail_over(self, mode: FailoverMode) -> None:
        """Send CLUSTER FAILOVER to this replica. Raises CommandError if it is refused."""
        before = self.ordered_failover_ms, self.forced_failover_ms
        if mode is FailoverMode.NORMAL:
            self.ordered_failover_ms = self.world.now_ms
        else:
            self.forced_failover_ms = self.world.now_ms
        try:
            self.order(lambda now_ms: self.engine.operations.failover(mode, now_ms))
        except CommandError:
            self.ordered_failover_ms, self.forced_failover_ms = before
            raise
        master = self.state.myself.master
        if not self.has_complete_data and mode is not FailoverMode.TAKEOVER and master and not master.is_fail:
            self.world.checker.fail(f"{self} accepts the order to replace its master without a complete data set")

    def replicate(self, master: Machine) -> None:
        """Send CLUSTER REPLICATE to this node."""
        assert isinstance(master, SimulatedNode)
        self.order(lambda now_ms: self.engine.operations.replicate(master.state.myself.node_id, now_ms))

    def accepted(self, peer_ip: str, port: int) -> End | None:
        if port != self.bus_port:
            return super().accepted(peer_ip, port)
        return self.engine.link_accepted(peer_ip, self.ip, self.now_ms) if self.is_running else None

    def on_connected(self, end: End, peer_ip: str) -> None:
        if isinstance(end, Link):
            self._tick_soon()
            self.input(lambda now_ms: self.engine.link_connected(end, peer_ip, self.ip, now_ms))
        elif end in self.moves.channels:
            self.moves.on_connected(end)
            self.sleep()
        else:
            super().on_connected(end, peer_ip)

    def on_connect_failed(self, end: End) -> None:
        if isinstance(end, Link):
            self._tick_soon()
            self.input(lambda now_ms: self.engine.link_failed(end, "Connection refused", now_ms, is_refused=True))
        elif end in self.moves.channels:
            self.on_closed(end)
        else:
            super().on_connect_failed(end)

    def on_closed(self, end: End) -> None:
        if isinstance(end, Link):
            self._tick_soon()
            self.input(lambda now_ms: self.engine.link_closed(end, now_ms, in_order=True))
        elif end in self.moves.channels:
            self.moves.on_closed(end)
            self.close_socket(end)
            self.sleep()
        else:
            super().on_closed(end)

    def on_reset(self, end: End) -> None:
        if isinstance(end, Link):
            self._tick_soon()
            self.input(lambda now_ms: self.engine.link_closed(end, now_ms))
        else:
            super().on_reset(end)

    def on_message(self, end: End, message: Data) -> None:
        if isinstance(end, Link):
            assert isinstance(message, Message)
            if self.is_running:
                effects = self.engine.on_message(end, message, self.now_ms)
                self.perform(effects)
                # Most messages change nothing but the times of PONGs. There is no data to save or to send then.
                if self.save_cluster_state() or effects:
                    self.save_and_send_data()
                if self.is_running:
                    self.world.checker.after_input(self)
        elif isinstance(message, Call):
            assert isinstance(message.value, tuple)
            self.moves.on_message(end, message.value)
            self.sleep()
        else:
            super().on_message(end, message)

    # -- effects --------------------------------------------------------------------------------------

    def save_cluster_state(self) -> bool:
        has_moves = self.moves.advance()
        return self._finish_cluster_pass() or has_moves

    def save_and_send_data(self) -> None:
        super().save_and_send_data()
        if self.moves.channels and self.is_running:
            self.moves.flush()

    def _finish_cluster_pass(self) -> bool:
        effects = self.engine.before_sleep(self.now_ms)
        if not effects:
            return False
        has_news = not all(map(is_routine, effects))
        if has_news:
            self._tick_soon()
        self.perform(effects)
        return has_news

    def is_master_unconfirmed(self) -> bool:
        return self.engine.is_master_unconfirmed()

    def has_manual_failover(self) -> bool:
        return self.state.manual.end_ms != 0

    def perform(self, effects: Sequence[Effect]) -> None:
        """Perform effects in the order given. A planned crash can end this between any two."""
        is_saved = True
        for effect in effects:
            if not self.goes_on():
                return
            match effect:
                case SaveConfig(fsync):
                    is_saved = self._save_config(fsync=fsync)
                case Send(_, message) if not is_saved and message.header.type in NEEDS_DISK:
                    pass
                case _:
                    self._perform_one(effect)

    def _save_config(self, *, fsync: bool) -> bool:
        if self.disk.is_failing:
            self.has_unsaved_config = True
            self.after(SYNC_MS, self._save_again)
            return False
        content = persistent_fields(self.state)
        if content != self._saved_content:
            self._saved_content = content
            self.disk.nodes_conf = format_nodes_conf(self.state)
        if fsync:
            self.disk.synced_nodes_conf = self.disk.nodes_conf
            self.has_unsaved_config = False
        return True

    def _save_again(self) -> None:
        if not self.disk.is_failing:
            self._save_config(fsync=True)

    def _perform_one(self, effect: Effect) -> None:
        network = self.world.network
        match effect:
            case Log(level, text):
                if level >= LogLevel.NOTICE:
                    self.note(text)
                self.world.checker.on_log(self, text)
                if text.startswith(_COLLISION) and self.forced_failover_ms:
                    # Two replicas took over the same master. This one has the greater epoch now.
                    self.world.history.take_slots(self, bitmap_to_slots(self.state.myself.slots))
            case Send(links, message):
                self.world.checker.on_send(self, links, message)
                for link in links:
                    network.send(link, message)
            case OpenLink(link, host, port):
                network.connect(self, link, host, port)
            case CloseLink(link):
                network.close(link)
            case StartReplication(host, port):
                self.follow(host, port)
            case StopReplication():
                self.become_master()
                self.world.history.take_slots(self, bitmap_to_slots(self.state.myself.slots))
            case DeleteKeysInSlots(slots):
                self.world.history.deleted(self, slots)
                self.delete_slots(slots)
                self.moves.engine.slots_lost(sum(1 << slot for slot in slots))
            case EmptyDatabase():
                self._run((b"FLUSHALL",))
                self.data.ledger = Ledger()
                self.data_loaded([])
            case PauseClients(until_ms):
                self.paused_until_ms = until_ms
            case UnpauseClients():
                self.paused_until_ms = 0
            case RefuseReplicas(everyone, addresses):
                self.replication.refuse_replicas(everyone, addresses)
            case OrderByCommand():
                pass  # No node of Redis is simulated.
            case DropShardChannels() | PublishLocal() | SaveConfig() | FinishPass() | SaveDroppedBackup():
                pass
            case _:
                assert_never(effect)


def _digest(text: str) -> str:
    return f"{zlib.crc32(text.encode()):x}"
