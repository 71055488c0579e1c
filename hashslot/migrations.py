"""The slot migrations of a cluster as faults: when one may run, which are open, and how ``heal`` finishes them."""

from __future__ import annotations

import contextlib
import threading
from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Final

from hashslot import real_time
from hashslot.cluster_views import View, master_of_slots, views_of
from hashslot.errors import FaultError, ReplyError
from hashslot.faults import Fault
from hashslot.server import Server, fields
from hashslot.slot_moves import ASK_PATIENCE_S, Redirections, SlotMove, wait_until
from hashslot.waits import Wait

if TYPE_CHECKING:
    from hashslot.clusters import Cluster

MIGRATION_FAULTS: Final = ("half_migrate", "move_slot", "moving_slot")
_REST_S: Final = 0.2
"""The pause between two moves of a slot, in which clients catch up with its MOVED redirections."""
_OPEN_S: Final = 0.05
"""The time for which a slot that moves back and forth stays open, so that clients get ASK."""
_POLL_S: Final = 0.02
_STOPS_SOURCE: Final = ("loading",)
_STOPS_TARGET: Final = ("loading", "out_of_memory", "read_only")
_THREAD_NAME: Final = "hashslot slot traffic"
_SHOWN_KEYS: Final = 5
_ERRORS: Final = (OSError, ReplyError, LookupError, RuntimeError)


class Obstructed(RuntimeError):
    """Raised when another fault keeps a slot from moving."""


class Migrations:
    """The migrations of one cluster. Callers hold the cluster's lock, and pass the servers of their own thread."""

    def __init__(self, cluster: Cluster) -> None:
        self.cluster = cluster
        self.open: dict[int, tuple[SlotMove, Fault]] = {}
        """The moves that have begun and not finished, by slot."""
        self.traffic: list[SlotTraffic] = []
        self._redirections = Redirections()
        self._imported_at: dict[int, dict[str, float]] = {}
        """Since when clients have been able to follow the ASKs of each master's last import, by slot and name."""

    def plan(self, slot: int, target: Server | None) -> SlotMove:
        """Return a move from the slot's master to ``target``, or to any other master."""
        views = views_of(self.cluster._reachable())
        source = master_of_slots(views, 1 << slot)
        masters = [node for node, view in views.items() if "master" in view.flags and node is not source]
        others = [node for node in masters if not views[node].slots & views[source].slots]
        if not others:
            raise ValueError("there is no other master")
        if target is source:
            raise ValueError(f"{target!r} already serves slot {slot}")
        if target is not None and target not in others:
            raise ValueError(f"{target!r} is not a running master")
        obstacles = []
        for other in others if target is None else [target]:
            move = SlotMove(slot, source, other, views)
            try:
                self.locate(move, list(views))
                return move
            except Obstructed as obstacle:
                obstacles.append(obstacle)
        raise obstacles[0]

    def locate(self, move: SlotMove, nodes: Sequence[Server]) -> dict[Server, View]:
        """Find the current masters of a move, and return the views on their side of a partition. Raises Obstructed."""
        cluster = self.cluster
        views = views_of(nodes)
        try:
            move.locate(views)
            side = {node.name for node in cluster._side_of(cluster.node(move.source.name))}
            views = {node: view for node, view in views.items() if node.name in side}
            if move.target not in views:
                raise LookupError(f"{move.source.name} and {move.target.name} are partitioned")
            move.locate(views)
            self._check_ends(move, views)
        except LookupError as problem:
            raise Obstructed(f"slot {move.slot} cannot move: {problem.args[0]}") from None
        return views

    def _check_ends(self, move: SlotMove, views: dict[Server, View]) -> None:
        """Raise LookupError unless both masters can take part in a migration, and a majority is on their side."""
        if self.cluster.node(move.target.name) in self.cluster._inaccessible():  # MIGRATE would block the source.
            raise LookupError(f"{move.target.name} refuses connections or answers too late")
        running = {view.id for view in views.values()}
        for end, names in ((move.source, _STOPS_SOURCE), (move.target, _STOPS_TARGET)):
            for fault in self.cluster._faults.active(*names, on=self.cluster.node(end.name)):
                raise LookupError(f"{end.name} has the fault {fault.name}")
            info, voters = fields(end.call("CLUSTER", "INFO")), views[end].voters
            if "fail" in (info["cluster_state"], info.get("durable_state")) or 2 * len(voters & running) <= len(voters):
                raise LookupError(f"the cluster is down for {end.name}")
            if "durable_state" in info and 2 * (1 + len(self._followers(end, views))) <= 1 + self.cluster.replica_count:
                raise LookupError(f"too few replicas of {end.name} acknowledge writes")

    def _followers(self, master: Server, views: dict[Server, View]) -> list[Server]:
        """Return the replicas of a master that no fault keeps from applying its writes."""
        stalled = {node.name for node in self.cluster._faults.servers_with("lagging", "loading")}
        return [node for node, view in views.items() if view.master == views[master].id and node.name not in stalled]

    def time_to_wait(self, move: SlotMove, nodes: Sequence[Server]) -> float | None:
        """Return the seconds until the target may import the slot, or None while clients may still be redirected."""
        imports = self._imported_at.get(move.slot, {})
        if move.is_open or move.target.name not in imports:
            return 0
        delay_s = self.cluster._delays.get(self.cluster.node(move.target.name), 0)
        if self._redirections.are_followed(nodes):
            return delay_s  # A command that has arrived after its ASKING may not have run yet.
        if real_time.monotonic() < max(imports.values()) + ASK_PATIENCE_S + 2 * delay_s:
            return None
        self._redirections.give_up()
        return 0

    def renew_patience(self) -> None:
        """Give clients their full time for an ASK again, because a fault may have kept them from its target."""
        for imports in self._imported_at.values():
            imports.update(dict.fromkeys(imports, real_time.monotonic()))

    def wait_for_clients(self, move: SlotMove) -> None:
        """Wait until the target may import the slot."""
        wait = Wait(f"clients to follow their ASK redirections before slot {move.slot} moves")
        while (seconds := self.time_to_wait(move, self.cluster._reachable())) is None:
            self._while_waiting()
            wait.sleep(_POLL_S)
        real_time.sleep(seconds)

    def _while_waiting(self) -> None:
        """Let the caller end a wait. A move in the background has no caller."""
        if threading.current_thread().name != _THREAD_NAME:
            self.cluster.while_waiting()

    def begin(self, move: SlotMove, fault: Fault) -> None:
        """Open the slot of a located move. From now on, ``heal`` finishes it."""
        move.open()
        self.open[move.slot] = (move, fault)

    def complete(self, move: SlotMove, fault: Fault, nodes: Sequence[Server], open_s: float = 0) -> None:
        """Move all keys and the slot, and wait until the servers that can know it do."""
        views = self.locate(move, nodes)
        if move.is_atomic:
            move.migrate_atomically(self._while_waiting)
        else:
            self.begin(move, fault)
            if open_s:
                move.move(move.keys())
                real_time.sleep(open_s)
            move.finish(self._while_waiting)
            del self.open[move.slot]
            self._imported_at.setdefault(move.slot, {})[move.target.name] = real_time.monotonic()
        if move.overwritten:
            shown = ", ".join(repr(key)[1:] for key in move.overwritten[:_SHOWN_KEYS])
            raise FaultError(
                f"{len(move.overwritten)} keys existed on both masters, and {move.target.name} lost its values: {shown}"
            )
        self.wait_for_replicas(move, views)
        # A replica that takes over with the old owner in its table would claim the slot back, or leave it unowned.
        ends = [node for end in (move.source, move.target) for node in (end, *self._followers(end, views))]
        wait_until(
            lambda: all(view.owner_of(move.slot) == views[move.target].id for view in views_of(ends).values()),
            f"the servers do not agree that slot {move.slot} has moved",
            self._while_waiting,
        )

    def wait_for_replicas(self, move: SlotMove, views: dict[Server, View]) -> None:
        """Wait until the replicas have the moved keys, so that a failover does not lose what it had not lost before."""
        for master in (move.target, move.source):
            goal = int(master.info("replication")["master_repl_offset"])
            for replica in self._followers(master, views):

                def has_keys(replica: Server = replica, goal: int = goal) -> bool:
                    info = replica.info("replication")
                    return info.get("master_link_status") != "up" or int(info["slave_repl_offset"]) >= goal

                wait_until(
                    has_keys, f"{replica.name} has not received the keys of slot {move.slot}", self._while_waiting
                )

    def follow_failovers(self) -> None:
        """Open the open slots on masters that have taken over or restarted, as far as other faults allow it now."""
        for move, _ in self.open.values():
            with contextlib.suppress(*_ERRORS):  # The next call tries again, and heal reports what remains.
                move.locate(views_of(self.cluster._reachable()))
                if move.has_new_masters and not self.cluster._sides:
                    move.open()

    def finish(self, slot: int) -> None:
        """Finish the move of an open slot. If the slot stays open, so does its fault."""
        move, fault = self.open[slot]
        try:
            self.complete(move, fault, self.cluster._reachable())
        except _ERRORS as failure:
            if slot in self.open:
                fault.error = str(failure)
                raise FaultError(f"the fault {fault} cannot be ended: {failure}") from None
            self.cluster._faults.fail(fault, str(failure))
        self.cluster._faults.end(fault)


class SlotTraffic:
    """A thread that moves a slot back and forth between two shards until ``stop``.

    Each move holds the cluster's lock, so other faults begin between two moves. It waits while they obstruct it.
    """

    def __init__(self, migrations: Migrations, move: SlotMove, fault: Fault, *, ends_with_heal: bool) -> None:
        self.fault: Fault = fault
        self.ends_with_heal = ends_with_heal
        self.count = 0
        """The number of completed moves."""
        self._migrations = migrations
        self._cluster = migrations.cluster
        self._move = move
        self._twins: dict[Server, Server] = {}
        self._stops = threading.Event()
        self._thread = threading.Thread(target=self._run, name=_THREAD_NAME, daemon=True)

    def start(self) -> None:
        """Make the first move, and start the thread."""
        self._step(self._cluster._reachable())
        self._migrations.traffic.append(self)
        self._thread.start()

    def stop(self) -> None:
        """Finish the current move and end the thread. Raises FaultError if a move has failed."""
        self.halt()
        slot, faults = self._move.slot, self._cluster._faults
        with self._cluster._lock:
            if slot in self._migrations.open and self._migrations.open[slot][1] is self.fault:
                with contextlib.suppress(FaultError):  # Another fault obstructs it, so heal finishes it.
                    self._migrations.finish(slot)
        if failures := faults.take_failures(self.fault):
            raise FaultError(failures[0])

    def _has_ended_within(self, seconds: float) -> bool:
        self._thread.join(seconds)
        return not self._thread.is_alive()

    def halt(self) -> None:
        """End the thread."""
        if self in self._migrations.traffic:
            self._migrations.traffic.remove(self)
            self._stops.set()
            Wait("the slot migration in the background to end").until(self._has_ended_within)
            for twin in self._twins.values():
                twin.hang_up()
            if not self._move.is_open:
                self._cluster._faults.end(self.fault)

    def _run(self) -> None:
        try:
            while not self._stops.wait(_REST_S):
                with contextlib.suppress(Obstructed):
                    seconds = self._locked(self._time_to_wait)
                    if seconds is not None and not self._stops.wait(seconds):
                        self._locked(self._step)
        except Exception as failure:  # Nobody else would learn of it.
            self._cluster._faults.fail(self.fault, str(failure))

    def _locked(self, action: Callable[[list[Server]], float | None]) -> float | None:
        """Run an action with the lock and this thread's own connections, unless the thread is told to stop first."""
        while not self._cluster._lock.acquire(timeout=_POLL_S):
            if self._stops.is_set():
                return None
        try:
            for node in self._cluster.nodes:
                twin = self._twins.setdefault(node, node.twin())
                twin.pid, twin.access = node.pid, node.access
            return action([self._twins[node] for node in self._cluster._reachable()])
        except ReplyError as refusal:
            if "CLUSTERDOWN" in refusal.text:  # The nodes have just detected an unnoticed fault.
                raise Obstructed from None
            raise
        finally:
            self._cluster._lock.release()

    def _time_to_wait(self, nodes: list[Server]) -> float | None:
        self._migrations.locate(self._move, nodes)
        return self._migrations.time_to_wait(self._move, nodes)

    def _step(self, nodes: list[Server]) -> None:
        move = self._move
        self._migrations.complete(move, self.fault, nodes, _OPEN_S)
        self._move = SlotMove(move.slot, move.target, move.source, views_of(nodes))
        self.count += 1
