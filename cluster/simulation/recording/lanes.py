"""The states of the machines over time: role, epoch, slots and offset."""

from __future__ import annotations

from collections import defaultdict
from functools import lru_cache
from typing import NamedTuple

from cluster.gossip.nodes import ClusterHealth
from cluster.simulation.machines.cli import Cli
from cluster.simulation.machines.node import Node
from cluster.simulation.machines.sentinel import Sentinel
from cluster.simulation.recording.events import Event, TraceKind
from cluster.simulation.recording.texts import joined
from cluster.simulation.system.host import Host
from cluster.slots.ranges import bits_to_ranges


class State(NamedTuple):
    """The texts of one band on a lane."""

    role: str
    """master, replica, sentinel, loading, frozen, down, or for a client running or ended."""
    of: str = ""
    """The master that a replica follows, or that a Sentinel names."""
    epoch: str = ""
    slots: str = ""
    note: str = ""

    def __str__(self) -> str:
        role = f"{self.role} of {self.of}" if self.of else self.role
        return ", ".join(filter(None, (role, self.epoch, self.slots and f"slots {self.slots}", self.note)))


class Lanes:
    """The bands and offsets of all machines, by their names."""

    def __init__(self, events: list[Event]) -> None:
        self._events = events
        self.bands: dict[str, list[tuple[int, State]]] = defaultdict(list)
        self.offsets: dict[str, list[tuple[int, int]]] = defaultdict(list)
        self.promoted_ms: dict[str, int] = {}
        """The last time at which each replica has become a master."""
        self._roles: dict[str, str] = {}
        self._process_states: dict[Host, tuple[object, ...]] = {}

    def has_changed(self, host: Host) -> bool:
        """Return whether a process has begun, ended, frozen or thawed since the last look."""
        return host.incarnation > 0 and self._process_states.get(host) != _process_state(host)

    def sample_node(self, host: Host, now_ms: int) -> bool:
        """Note the present state of a machine. Return whether it is new."""
        self._process_states[host] = _process_state(host)
        name, state, bands = host.name, _state_of(host), self.bands[host.name]
        since_ms, last_state = bands[-1] if bands else (now_ms, None)
        if is_new := state != last_state:
            now_ms = max(now_ms, since_ms)
            bands.append((now_ms, state))
            if isinstance(host, Node) or (len(bands) > 1 and not isinstance(host, Cli)):
                self._events.append(Event(TraceKind.CHANGE, now_ms, name, str(state)))
        if isinstance(host, Node) and state.role in ("master", "replica"):
            if (self._roles.get(name), state.role) == ("replica", "master"):
                self.promoted_ms[name] = now_ms
            self._roles[name] = state.role
            offset, offsets = host.replication.state.master_repl_offset, self.offsets[name]
            if not offsets or offsets[-1][1] != offset:
                offsets.append((now_ms, offset))
        return is_new


def _process_state(host: Host) -> tuple[object, ...]:
    return host.incarnation, host.is_running, host.is_stopped, host.is_powered


def _state_of(host: Host) -> State:
    if not host.is_running:
        has_ended = not isinstance(host, Node) and host.process.exit_code >= 0 and host.is_powered
        return State("ended") if has_ended else State("down", note="" if host.is_powered else "no power")
    if host.is_stopped:
        return State("frozen")
    if not isinstance(host, Node):
        return State("running")
    if isinstance(host, Sentinel):
        return _state_of_sentinel(host)
    if not host.has_started or host.is_loading:
        return State("loading")
    return _state_of_server(host)


def _state_of_sentinel(sentinel: Sentinel) -> State:
    if not hasattr(sentinel, "server") or not sentinel.sentinel_engine.state.masters:
        return State("sentinel")
    epoch = f"epoch {sentinel.sentinel_engine.state.current_epoch}"
    watched = sentinel.world.node_at(sentinel.watched.address.ip)  # In a failover, clients get the successor earlier.
    note = f"considers {watched} down" if sentinel.watched.is_down else ""
    return State("sentinel", sentinel.master.name, epoch, note=note)


def _state_of_server(node: Node) -> State:
    notes = [] if node.is_master or node.replication.state.link_up else ["no link"]
    epoch = slots = ""
    if node.in_cluster:
        myself = node.state.myself
        slots = _slots_text(myself.slot_bits)
        epoch = f"epoch {myself.config_epoch}" if node.is_master else ""
        if node.is_durable:
            epoch = ", ".join(filter(None, (f"term {node.shard.term}", epoch)))
            if node.is_master and not node.leads:
                notes.append("not elected")
        if node.state.health is not ClusterHealth.OK:
            notes.append("CLUSTERDOWN")
        for job in node.migrations.engine.jobs.values():
            notes.append(f"{'export' if job.entry.is_export else 'import'}: {job.state.name.lower().replace('_', ' ')}")
    master = "" if node.is_master or node.master is node else node.master.name
    return State("master" if node.is_master else "replica", master, epoch, slots, ", ".join(notes))


@lru_cache(maxsize=256)
def _slots_text(bits: int) -> str:
    return joined(map(str, bits_to_ranges(bits)), ", ")
