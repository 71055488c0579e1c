"""A thin node: the real cluster engine with ticks and links. Messages travel as objects.

The only faults are the end of a process, and cuts that never heal. Every change is on disk at once. A replica is up to
date while it hears its running master. The real node (machines/) has all the rest, and is too slow for hundreds of
nodes.
"""

from __future__ import annotations

from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

from cluster.failover.engine import ClusterEngine
from cluster.gossip.effects import CloseLink, Effect, OpenLink, Send, is_routine
from cluster.gossip.nodes import Link
from cluster.gossip.nodes_conf.parser import parse
from cluster.gossip.nodes_conf.serializer import format_nodes_conf
from cluster.gossip.state import ClusterState
from cluster.gossip.transport.bus import IDLE_TICK_MS, TICK_MS
from cluster.gossip.wire.messages import Message
from cluster.simulation.system.host import UNIX_OFFSET_MS

if TYPE_CHECKING:
    from cluster.simulation.large.world import LargeWorld


class ThinNode:
    """A node without data. It is also the LocalNode of its engine."""

    def __init__(self, world: LargeWorld, state: ClusterState) -> None:
        self._world, self._scheduler = world, world.scheduler
        self.ip = state.myself.ip
        self._peers: dict[Link, tuple[ThinNode, Link, int]] = {}
        """The other node, its end and the delay of each connected link."""
        self._tick_due_ms = 0
        self._run(state)

    @property
    def state(self) -> ClusterState:
        return self.engine.state

    def kill(self) -> None:
        """End the process. Its kernel closes the connections."""
        self.ended_ms, self._tick_due_ms = self._scheduler.now_ms, 0
        for link in list(self._peers):
            self._close(link)

    def stop_responding(self) -> None:
        """End the machine. No connection is closed, and none is refused."""
        self._world.cut([self], self._world.nodes)
        self.kill()

    def start(self) -> None:
        """Start a process with the nodes.conf of the last one."""
        self._run(parse(format_nodes_conf(self.state), self._scheduler.now_ms).state)

    def _run(self, state: ClusterState) -> None:
        now_ms, world = self._scheduler.now_ms, self._world
        self.ended_ms = 0
        """The time at which the process was killed; 0 while it runs."""
        self.engine = ClusterEngine(state, world.settings, self, world.rng, now_ms, now_ms + UNIX_OFFSET_MS)
        self._plan_tick(world.rng.randint(1, TICK_MS))

    def finish(self, _local_effects: Sequence[Effect]) -> None:
        """End an input of the engine, and perform the effects on the bus. The others concern data and disk."""
        writes: dict[Link, list[Message]] = {}
        for effect in self.engine.before_sleep(self._scheduler.now_ms):
            if not is_routine(effect):
                self._tick_soon()
            match effect:
                case Send(links, message):
                    for link in links:
                        writes.setdefault(link, []).append(message)
                case OpenLink(link, host, _):
                    self._scheduler.after(self._world.delay_ms_max, partial(self._connect, self.engine, link, host))
                case CloseLink(link):
                    self._close(link)
        for link, messages in writes.items():  # As on the bus, a link's messages leave and arrive together.
            if link in self._peers and self._reaches(self._peers[link][0]):
                peer, end, delay_ms = self._peers[link]
                self._scheduler.after(delay_ms, partial(peer._receive, end, list(map(self._world.carry, messages))))

    # -- ticks ----------------------------------------------------------------------------------------

    def _tick(self) -> None:
        now_ms = self._scheduler.now_ms
        if now_ms == self._tick_due_ms:
            self.finish(self.engine.tick(now_ms, now_ms + UNIX_OFFSET_MS))
            rest_ms = (self.engine.next_tick_ms() - now_ms) // TICK_MS * TICK_MS
            self._plan_tick(max(TICK_MS, min(IDLE_TICK_MS, rest_ms)) + self._world.rng.randint(0, 10))

    def _plan_tick(self, delay_ms: int) -> None:
        self._tick_due_ms = self._scheduler.now_ms + delay_ms
        self._scheduler.after(delay_ms, self._tick)

    def _tick_soon(self) -> None:
        if self._tick_due_ms > self._scheduler.now_ms + TICK_MS:
            self._plan_tick(TICK_MS)

    # -- links ----------------------------------------------------------------------------------------

    def join(self, link: Link, peer: ThinNode) -> Link:
        """Connect ``link`` at once, and return its other end. Only the peer's engine is told."""
        end = peer.engine.link_accepted(self.ip, peer.ip, self._scheduler.now_ms)
        delay_ms = self._world.rng.randint(0, self._world.delay_ms_max)
        self._peers[link], peer._peers[end] = (peer, end, delay_ms), (self, link, delay_ms)
        return end

    def _reaches(self, peer: ThinNode) -> bool:
        return (self, peer) not in self._world.cut_ms

    def _connect(self, engine: ClusterEngine, link: Link, host: str) -> None:
        if engine is not self.engine or self.ended_ms or not link.is_open:
            return
        peer, now_ms = self._world.by_ip[host], self._scheduler.now_ms
        if not (self._reaches(peer) and peer._reaches(self)):
            return
        self._tick_soon()
        if peer.ended_ms:
            self.finish(engine.link_failed(link, "Connection refused", now_ms, is_refused=True))
        else:
            self.join(link, peer)
            self.finish(engine.link_connected(link, host, self.ip, now_ms))

    def _close(self, link: Link) -> None:
        if link in self._peers:
            peer, end, delay_ms = self._peers.pop(link)
            if self._reaches(peer):
                self._scheduler.after(delay_ms, partial(peer._notice_end, end))

    def _receive(self, link: Link, messages: list[Message]) -> None:
        if link in self._peers:
            for message in messages:
                self.engine.on_message(link, message, self._scheduler.now_ms)
            self.finish(())

    def _notice_end(self, link: Link) -> None:
        if self._peers.pop(link, None) is not None:
            self._tick_soon()
            self.finish(self.engine.link_closed(link, self._scheduler.now_ms, in_order=True))

    # -- the answers to the engine ----------------------------------------------------------------------

    def master_link_lost_ms(self) -> int:
        master = self.state.myself.master
        if master is None:
            return 0
        peer = self._world.by_ip[master.ip]
        return peer.ended_ms or self._world.cut_ms.get((peer, self), 0)

    def master_link_age_ms(self, now_ms: int) -> int:
        return now_ms - (self.master_link_lost_ms() or now_ms)

    def replicas_heard_since(self, since_ms: int) -> int:
        return sum(not self._world.by_ip[replica.ip].ended_ms for replica in self.state.myself.replicas)

    def is_replicating(self) -> bool:
        return self.state.myself.is_replica

    def whole_stream_run_id(self) -> int | None:
        master = self.state.myself.master
        return master.run_id if master is not None and self._world.by_ip[master.ip].ended_ms else None

    def is_in_sync(self) -> bool:
        return not self.master_link_lost_ms()

    def populated_slots(self) -> list[int]:
        return []

    def _yes(self, *_arguments: int, **_named: int) -> bool:
        return True

    def _no(self, *_arguments: int, **_named: int) -> bool:
        return False

    has_synchronised = has_complete_data = is_database_empty = _yes
    replication_offset = has_missed_command = keys_in_slot = slots_under_way = _no
    has_unreplicated_writes = needed_memory_bytes = was_in_full_sync = _no

    def replication_history(self) -> str:
        return ""
