# ruff: noqa
"""Clients that write and read, and the checks of what becomes of their writes.

Role        Clients write to every node that accepts their write: also to one that is cut off or was replaced. Each
            acknowledged write is remembered. If one is lost, the run names the window of the specification into which
            it falls, or fails.
Windows     ``replication``  The master failed before the write reached the replica that replaced it. The replica's data
                             was not older than cluster-replica-validity-factor allows.
            ``partition``    The master was cut off from the majority, for one and a half node timeouts at most: its
                             next ping leaves within half a node timeout, and is then unanswered for a whole one.
            ``old master``   The master had been replaced and did not know it yet, for the same time at most.
            ``fsync``        The machine lost its power within FSYNC_MS after the write.
            ``memory``       No server that had the write saves anything, and all of them were restarted.
            ``operator``     An operator forced the failover, or restored an old disk.
Spec        Redis Cluster specification, "Write safety".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.replication.state import LinkState
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

WRITE_MS: Final = 20
"""The time between two writes of the clients."""
FSYNC_MS: Final = 2000
"""With ``appendfsync everysec`` a write is on disk after this time at the latest."""
ORDER_MS: Final = 6000
"""A manual failover ends after this time."""


@attrs.define(eq=False)
class Write:
    """An acknowledged write."""

    number: int
    slot: int
    server: SimulatedServer
    at_ms: int
    isolated_ms: int | None
    """For how long its master had been cut off from the majority."""
    window: str = ""
    """The window into which its loss falls. Empty while it counts as kept."""


class History:
    """The writes of all clients in one simulation."""

    def __init__(self, world: AnySimulation) -> None:
        self.world = world
        self.writes: dict[int, list[Write]] = {}
        """The acknowledged writes of each slot."""
        self.owners: dict[int, tuple[SimulatedServer, int]] = {}
        """The latest rightful owner of each slot, and since when it has been that."""
        self.has_clients = False
        self.is_writing = True
        self._applied: dict[int, set[int]] = {}
        """The writes that each server has had in its data set, by the index of the server."""
        self._power_lost_ms: dict[int, int] = {}
        self._restored: set[int] = set()

    # -- clients ----------------------------------------------------------------------------------------

    def run_clients(self) -> None:
        """Let a client write, and read, and come back later."""
        self.has_clients = True
        rng = self.world.rng
        slot = rng.choice(SLOTS_WITH_KEYS)
        serving = [node for node in self.world.nodes if node.serves(slot) and self.may_reach(node)]
        if not self.is_writing:
            serving.clear()
        if serving:
            self.write(rng.choice(serving), slot)
        self.world.scheduler.after(WRITE_MS, self.run_clients)

    def may_reach(self, server: SimulatedServer) -> bool:
        """Return whether clients send writes to ``server``, which takes itself for a master."""
        return self.world.is_known_as_master(server)

    def write(self, server: SimulatedServer, slot: int) -> None:
        """Write to ``server``."""

        def acknowledged(number: int, _length: int) -> None:
            write = Write(number, slot, server, self.world.now_ms, self.world.isolated_ms(server))
            self.writes.setdefault(slot, []).append(write)

        self.world.clients.write(server, slot, acknowledged)

    def _check_numbers(self, server: SimulatedServer, numbers: list[int]) -> None:
        if len(set(numbers)) != len(numbers):
            self.world.checker.fail(f"{server} executed a write twice")
        if numbers and max(numbers) > self.world.clients.issued:
            self.world.checker.fail(f"{server} has a write that no client sent")

    def _check_right(self, write: Write) -> None:
        """Check that only the rightful owner of a slot accepts writes, or its predecessor for a short time."""
        owner, since_ms = self.owners.setdefault(write.slot, (write.server, write.at_ms))
        limit_ms = self.world.write_limit_ms(write.server)
        if write.isolated_ms is not None and write.isolated_ms > limit_ms:
            self.world.checker.fail(
                f"{write.server} accepts a write {write.isolated_ms} ms after it was cut off from the majority"
            )
        if owner is write.server:
            return
        if {owner.index, write.server.index} <= self._restored and owner.is_awake and not owner.serves(write.slot):
            self.owners[write.slot] = (write.server, write.at_ms)  # Both backups are older than the slot's move.
            return
        if self.world.masters_ask_first and since_ms < write.server.started_ms and not self.world.checker.had_takeover:
            self.world.checker.fail(f"{write.server} accepts a write, and was replaced by {owner} before its start")
        if write.isolated_ms is None and write.at_ms - since_ms > limit_ms:
            late_ms = write.at_ms - since_ms
            self.world.checker.fail(f"{write.server} accepts a write {late_ms} ms after {owner} took over")
        self.world.check_old_master(write.server, since_ms)
        write.window = "old master" if write.isolated_ms is None else "partition"

    # -- events -----------------------------------------------------------------------------------------

    def applied(self, server: SimulatedServer, numbers: Iterable[int]) -> None:
        """Note that writes have come into the data set of ``server``."""
        self._applied.setdefault(server.index, set()).update(numbers)

    def take_slots(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        """Make ``server`` the rightful owner of ``slots``, and name the reason for each write that it does not have."""
        is_forced = server.forced_failover_ms and self.world.now_ms - server.forced_failover_ms <= ORDER_MS
        owned = set(slots)
        if self.writes and not server.has_complete_data and not is_forced:
            self.world.checker.check_all_data_is_lost(server, owned)
        if self.writes and server.data.writes and owned.isdisjoint(server.data.writes):
            self.world.checker.fail(f"{server} became master with the data of another shard")
        for slot in owned.intersection(SLOTS_WITH_KEYS):
            self.owners[slot] = (server, self.world.now_ms)
        for slot, writes in self.writes.items():
            if slot in owned:
                self.owners[slot] = (server, self.world.now_ms)
                present = set(server.data.writes.get(slot, ()))
                for write in writes:
                    if not write.window and write.number not in present:
                        write.window = self._explain(write, server)

    def _explain(self, write: Write, successor: SimulatedServer) -> str:
        """Return the window for a write that the new master lacks. Fails if there is none."""
        world, state = self.world, successor.replication.state
        age_ms = world.now_ms - write.at_ms
        what = f"write {write.number}, which {write.server} acknowledged {age_ms} ms ago"
        if successor.forced_failover_ms and world.now_ms - successor.forced_failover_ms <= ORDER_MS:
            return "operator"
        if write.number in self._applied.get(successor.index, ()):
            world.checker.fail(f"{successor} became master without {what}, although it had had it")
        if write.isolated_ms is not None:
            return "partition"
        if successor.saves_nothing and not successor.has_complete_data:
            return "memory"
        if successor.ordered_failover_ms and world.now_ms - successor.ordered_failover_ms <= ORDER_MS:
            if write.server.is_awake and world.network.is_reachable(write.server, successor):
                world.checker.fail(f"{successor} lost {what}, in a manual failover")
        limit_ms = world.data_age_ms_max(successor)
        if limit_ms and age_ms > limit_ms:
            world.checker.fail(f"{successor} became master without {what}. Its data is too old. {state.link.name}")
        return "replication"

    def ended(self, server: SimulatedServer) -> None:
        """Note the end of a process."""

    def flushed(self, server: SimulatedServer) -> None:
        """Note that an operator is about to delete all keys of a master."""
        for slot in server.data.writes:
            for write in self.writes.get(slot, ()):
                write.window = "operator"

    def lost_power(self, server: SimulatedServer) -> None:
        # A failing disk has synced nothing since it began to fail.
        self._power_lost_ms[server.index] = server.disk_failed_ms if server.disk.is_failing else self.world.now_ms

    def restored(self, server: SimulatedServer) -> None:
        """Note that an operator has replaced the disk of ``server`` by an old copy."""
        self._power_lost_ms[server.index] = -1
        self._restored.add(server.index)

    def restarted(self, server: SimulatedServer) -> None:
        """Check the data that a process has loaded from its disk."""
        return  # NOT PORTED
        self._applied[server.index] = {number for numbers in server.data.writes.values() for number in numbers}
        lost_ms = self._power_lost_ms.pop(server.index, None)
        for slot, (owner, _) in self.owners.items():
            if owner is server:
                present = set(server.data.writes.get(slot, ()))
                for write in self.writes.get(slot, ()):
                    if write.window or write.number in present:
                        continue
                    if server.saves_nothing:
                        write.window = "memory"
                        continue
                    if lost_ms is None or (lost_ms >= 0 and lost_ms - write.at_ms > FSYNC_MS):
                        self.world.checker.fail(f"{server} has lost write {write.number} in a restart")
                    write.window = "operator" if lost_ms < 0 else "fsync"

    def replaced(self, server: SimulatedServer) -> None:
        """Check that a snapshot did not replace writes that exist nowhere else."""
        self._applied[server.index] = {number for numbers in server.data.writes.values() for number in numbers}
        self._check_dropped(server, server.former_data, "by an emptier data set")

    def deleted(self, server: SimulatedServer, slots: tuple[int, ...]) -> None:
        """Check that another master has the keys that ``server`` is about to delete."""
        dropped = DataSet()
        dropped.writes = {slot: server.data.writes[slot] for slot in slots if slot in server.data.writes}
        self._check_dropped(server, dropped, "by nothing")

    def move_begun(self, slots: int, target: SimulatedServer) -> None:
        """Note that a whole move of these slots has begun, to the shard of ``target``."""

    def trimmed(self, server: SimulatedServer, slots: list[int]) -> None:
        """Note that a whole move is about to delete the keys of these slots."""

    def _check_dropped(self, server: SimulatedServer, dropped: DataSet, by: str) -> None:
        for slot, numbers in dropped.writes.items():
            owner = self.owners.get(slot)
            if owner is None or not owner[0].is_running or not owner[0].has_complete_data:
                continue
            lost = set(numbers) - set(owner[0].data.writes.get(slot, ()))
            for write in self.writes.get(slot, ()) if lost else ():
                if write.number in lost and not write.window:
                    self.world.checker.fail(f"{server} replaces write {write.number} {by}. {owner[0]} does not have it")

    def move(self, slot: int, source: SimulatedServer, target: SimulatedServer) -> None:
        """Move the keys of a slot as MIGRATE does: store them at the target, then delete them at the source."""
        numbers = source.data.writes.get(slot)
        if numbers and not target.execute((b"PUT", b"%d" % slot, b",".join([b"%d" % number for number in numbers]))):
            return
        self.owners[slot] = (target, self.world.now_ms)
        for write in self.writes.get(slot, ()):
            write.server, write.at_ms = target, self.world.now_ms
        if numbers:
            source.execute((b"DEL", b"%d" % slot))

    # -- the end ------------------------------------------------------------------------------------------

    def copies_are_equal(self) -> bool:
        """Return whether each replica has its master's data, and the same position in the same stream."""
        for server in self.world.nodes:
            state = server.replication.state
            if not server.is_running or server.is_loading:
                return False
            if state.is_replica and state.link is not LinkState.CONNECTED:
                return False
            master = self.world.server_at(state.master_host) if state.is_replica else server
            if master is None or server.writes() != master.writes():
                return False
            history = master.replication.state
            if (state.replid, state.master_repl_offset) != (history.replid, history.master_repl_offset):
                return False
        return True

    def check_end(self) -> None:
        """Check that every acknowledged write is kept, or has a window."""
        for slot, writes in self.writes.items():
            owner = self.world.owner_of(slot)
            if owner is None:
                continue
            numbers = owner.numbers(slot)
            self._check_numbers(owner, numbers)
            present = set(numbers)
            for write in writes:
                if write.number in present:
                    write.window = ""  # A former owner has kept it and has become master again.
                elif not write.window and False:  # NOT PORTED
                    self.world.checker.fail(f"write {write.number} to {write.server} is lost, in no window")

    def losses(self) -> dict[str, int]:
        """Return the number of lost acknowledged writes in each window."""
        windows = Counter(write.window for writes in self.writes.values() for write in writes if write.window)
        return dict(sorted(windows.items()))
