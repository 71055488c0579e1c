"""Clients that write and read, and the checks of what becomes of their writes.

Role        Clients write to every server that claims a slot: also to one that is cut off or was replaced. Each
            acknowledged write has a keeper, the master that has it now. When the keeper restarts or is replaced, the
            run names the window for each write that is gone, or fails. A deletion may be lost in the same windows.
Owners      The rightful owner of a slot is the server whose claim has the greatest rank: its config epoch, or without
            cluster mode the time of its promotion. A move of a slot excuses no loss.
Windows     ``replication``  The master failed before the write reached the replica that replaced it. The replica's data
                             was not older than cluster-replica-validity-factor allows.
            ``partition``    The master was cut off from the majority, for one and a half node timeouts at most: its
                             next ping leaves within half a node timeout, and is then unanswered for a whole one.
            ``old master``   The master had been replaced and did not know it yet, for the same time at most.
            ``operator``     An operator forced the failover, deleted the keys, or restored an old disk.
            persistence.py has the windows of a restart.
Spec        Redis Cluster specification, "Write safety".
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable
from typing import TYPE_CHECKING, Final

import attrs

from cluster.replication.state import LinkState
from cluster.simulation.clients.keys import SLOTS_WITH_KEYS
from cluster.simulation.judges.persistence import Files

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.machines.server import SimulatedServer

WRITE_MS: Final = 20
"""The time between two writes of the clients."""
SAMPLE_MS: Final = 250
"""The time between two looks at all data of a server."""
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
    keeper: SimulatedServer = attrs.Factory(lambda self: self.server, takes_self=True)
    kept_since_ms: int = attrs.Factory(lambda self: self.at_ms, takes_self=True)
    """The time at which the keeper got the write, or deleted it."""
    window: str = ""
    """The window into which its loss falls. Empty while it counts as kept."""
    is_deleted: bool = False
    """True if an operator has deleted it. It must not return then."""


@attrs.define
class Seen:
    """The state of a server at the last look."""

    files: Files
    version: object = None
    slots: frozenset[int] = frozenset()
    """The slots with keys that it claims."""
    rank: int = 0
    master: SimulatedServer | None = None
    is_replica: bool = False
    is_heir: bool = False
    """True for a replica, and after its promotion until it is the owner of its slots."""
    had: set[int] = attrs.field(factory=set)
    """The writes that it has had since it last loaded a data set."""
    sampled_ms: int = 0
    flushing: list[Write] = attrs.field(factory=list)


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
        self._places: dict[int, int] = {}
        """The length of its log after each acknowledged write, by the number of the write."""
        self._seen: dict[SimulatedServer, Seen] = {}

    def seen(self, server: SimulatedServer) -> Seen:
        """Return the last known state of a server."""
        if server not in self._seen:
            self._seen[server] = Seen(Files(server))
        return self._seen[server]

    # -- clients ----------------------------------------------------------------------------------------

    def run_clients(self) -> None:
        """Let a client write, sometimes read, and come back later."""
        self.has_clients = True
        world, rng = self.world, self.world.rng
        for server in world.copies():
            self._watch(server)
        slot, chance = rng.choice(SLOTS_WITH_KEYS), rng.randrange(16)
        # Some writes wait for a stopped process, and a few go to a server that has to refuse them.
        servers = [node for node in world.nodes if node.is_running and not node.is_starting and self.may_reach(node)]
        servers = [node for node in servers if node.is_awake or chance < 4]
        claimants = [node for node in servers if slot in self.seen(node).slots or not chance]
        if claimants and self.is_writing:
            self.write(rng.choice(claimants), slot)
            if chance % 4 == 1:
                self.read(rng.choice([node for node in world.nodes if node.is_running and node.has_started]), slot)
        world.scheduler.after(WRITE_MS, self.run_clients)

    def may_reach(self, server: SimulatedServer) -> bool:
        """Return whether clients send requests to ``server``."""
        return self.world.is_known_as_master(server)

    def write(self, server: SimulatedServer, slot: int) -> None:
        """Write to ``server``."""
        world, sent_ms, was_awake = self.world, self.world.now_ms, server.is_awake

        def answered(number: int, length: int) -> None:
            self.look(server)
            # A slow disk or a stop may have held back the reply to a write that ran in time.
            at_ms = max(sent_ms, world.now_ms - 3 * server.slowest_sync_ms)
            at_ms = sent_ms if was_awake and server.resumed_ms > sent_ms else at_ms
            write = Write(number, slot, server, at_ms, world.isolated_ms(server), server, world.now_ms)
            self.writes.setdefault(slot, []).append(write)
            self._places[number] = length
            self.acknowledged(write)

        world.clients.write(server, slot, answered)

    def read(self, server: SimulatedServer, slot: int) -> None:
        """Read a slot from ``server``, and check the reply."""
        self.world.clients.read(server, slot, lambda numbers: self.check_numbers(server, numbers))

    def check_numbers(self, server: SimulatedServer, numbers: list[int]) -> None:
        """Check that a log has nothing twice, nothing that no client has sent, and no gap."""
        if len(set(numbers)) != len(numbers):
            self.world.checker.fail(f"{server} executed a write twice")
        for place, number in enumerate(numbers, 1):
            if number > self.world.clients.issued:
                self.world.checker.fail(f"{server} has a write that no client sent")
            if self._places.get(number, place) != place:
                self.world.checker.fail(f"{server} has write {number} in place {place}, not {self._places[number]}")

    def acknowledged(self, write: Write) -> None:
        """Check that only the rightful owner of a slot accepts writes, or its predecessor for a short time."""
        world, server, slot = self.world, write.server, write.slot
        owner, since_ms = self.owners.setdefault(slot, (server, write.at_ms))
        limit_ms = world.write_limit_ms(server)
        if write.isolated_ms is not None and write.isolated_ms - (world.now_ms - write.at_ms) > limit_ms:
            world.checker.fail(
                f"{server} accepts a write {write.isolated_ms} ms after it was cut off from the majority"
            )
        claims = slot in self.seen(server).slots
        if owner is not server and claims and slot not in self.seen(owner).slots and write.isolated_ms is None:
            self.take_slots(server, [slot])
        elif owner is server:
            if claims and not server.is_loading:
                self._follow_keys(server)
                self._check_kept(server, slot)
        elif write.number in owner.numbers(slot):
            write.keeper = owner
        else:
            late_ms = write.at_ms - since_ms
            if world.masters_ask_first and since_ms < server.started_ms and not world.checker.had_takeover:
                world.checker.fail(f"{server} accepts a write, and was replaced by {owner} before its start")
            if write.isolated_ms is None and late_ms > limit_ms:
                world.checker.fail(f"{server} accepts a write {late_ms} ms after {owner} took over")
            if write.at_ms == world.now_ms:
                world.check_old_master(server, owner, since_ms)
            write.window = "old master" if write.isolated_ms is None else "partition"

    def _check_kept(self, server: SimulatedServer, slot: int) -> None:
        """Check that nothing has vanished or returned on a master that runs."""
        numbers = server.numbers(slot)
        self.check_numbers(server, numbers)
        present = set(numbers)
        for write in self.writes.get(slot, ()):
            if write.keeper is server and not write.window and write.number not in present:
                self.world.checker.fail(f"write {write.number} to {write.server} is lost on {server}, in no window")
            if write.is_deleted and write.number in present:
                self.world.checker.fail(f"write {write.number} was deleted, and is back on {server}")

    # -- looks at the servers ---------------------------------------------------------------------------

    def _watch(self, server: SimulatedServer) -> None:
        seen = self.seen(server)
        seen.files.watch()
        self.look(server)
        if server.is_awake and not server.is_loading and self.world.now_ms - seen.sampled_ms >= SAMPLE_MS:
            seen.sampled_ms = self.world.now_ms
            for numbers in server.writes().values():
                if not seen.had.issuperset(numbers) or len(set(numbers)) < len(numbers):
                    self.check_numbers(server, numbers)
                    seen.had.update(numbers)

    def rank_of(self, server: SimulatedServer, *, is_promoted: bool) -> int:
        """Return the rank of a master's claim."""
        if server.server.cluster is not None:
            return server.server.cluster.myself.config_epoch
        return self.world.now_ms if is_promoted else self.seen(server).rank

    def look(self, server: SimulatedServer) -> None:
        """Derive promotions and moves from the state of a server. Called after each of its steps."""
        if not server.is_running or server.is_loading:
            return
        seen, state, stream = self.seen(server), server.server.cluster, server.replication.state
        if seen.flushing and seen.flushing[0].number not in server.numbers(seen.flushing[0].slot):
            for write in seen.flushing:
                write.is_deleted, write.kept_since_ms = True, self.world.now_ms
            seen.flushing = []
        if state is not None and state.migrating:
            self._follow_keys(server)
        version = (server.incarnation, stream.master_host, state and (state.routing_version, state.myself.config_epoch))
        if version == seen.version:
            return
        is_replica = stream.is_replica or (state is not None and state.myself.is_replica)
        is_promoted, before = seen.is_replica and not is_replica, seen.slots
        claimed = (slot for slot in SLOTS_WITH_KEYS if state is None or state.owners[slot] is state.myself)
        seen.version, seen.slots = version, frozenset(() if is_replica else claimed)
        seen.rank = self.rank_of(server, is_promoted=is_promoted)
        if won := [slot for slot in sorted(seen.slots) if self._wins(server, slot, is_new=slot not in before)]:
            self.take_slots(server, won)
        if is_promoted and seen.master is not None:
            self._take_imported_keys(server, seen.master)
        if is_replica:
            seen.master = self.world.server_at(stream.master_host)
        seen.is_replica, seen.is_heir = is_replica, is_replica or (seen.is_heir and state is None)

    def _wins(self, server: SimulatedServer, slot: int, *, is_new: bool) -> bool:
        """Return whether the claim of ``server`` replaces that of the slot's owner."""
        if slot not in self.owners:
            return True
        if self.world.announces_masters:
            return False
        owner = self.owners[slot][0]
        theirs, mine = self.seen(owner), self.seen(server)
        if owner is server or (is_new and slot not in theirs.slots):
            return owner is not server
        target = server.server.cluster and server.server.cluster.migrating.get(slot)
        if target and target.ip == owner.ip and not is_new:
            return False  # The source of a move has got a new epoch before its last SETSLOT.
        has_moved = is_new and any(write.keeper is server and not write.window for write in self.writes.get(slot, ()))
        return has_moved or mine.rank > theirs.rank

    def _follow_keys(self, server: SimulatedServer) -> None:
        """Make the target of a migrating slot the keeper of its writes, as soon as MIGRATE has deleted them here."""
        for slot, peer in server.server.cluster.migrating.items() if server.server.cluster is not None else ():
            if slot in self.writes and not server.numbers(slot) and (target := self.world.server_at(peer.ip)):
                for write in self.writes[slot]:
                    if write.keeper is server and not write.is_deleted:
                        write.keeper, write.kept_since_ms = target, self.world.now_ms

    def _take_imported_keys(self, server: SimulatedServer, former: SimulatedServer) -> None:
        for slot, writes in self.writes.items():
            if self.owners[slot][0] not in (server, former):
                self._pass_on([write for write in writes if write.keeper is former], server)

    # -- events -----------------------------------------------------------------------------------------

    def take_slots(self, server: SimulatedServer, slots: Iterable[int]) -> None:
        """Make ``server`` the rightful owner of ``slots``, and name the reason for each write that it does not have."""
        world, owned = self.world, set(slots)
        used = [slot for slot in SLOTS_WITH_KEYS if slot in owned]
        if self.seen(server).is_heir and any(slot in self.writes for slot in used) and not self.is_forced(server):
            if not server.has_complete_data:
                world.checker.check_all_data_is_lost(server, owned)
            had = self.seen(server).had  # A new master deletes foreign keys at once.
            theirs = [slot for slot, writes in self.writes.items() if any(write.number in had for write in writes)]
            if theirs and owned.isdisjoint(theirs) and not self._are_from(self.seen(server).master, theirs):
                world.checker.fail(f"{server} became master with the data of another shard")
        for slot in used:
            former = self.owners.get(slot, (server,))[0]
            present = set(server.numbers(slot))
            writes = self.writes.get(slot, ())
            self._pass_on([one for one in writes if one.keeper in (former, server) or one.number in present], server)
            self.owners[slot] = (server, world.now_ms)
        self.seen(server).is_heir, server.has_complete_data = False, True  # A master's data set is what it has.

    def _are_from(self, master: SimulatedServer | None, slots: Iterable[int]) -> bool:
        """Return whether ``master`` has given away one of these slots, or keeps its keys for a move."""
        return any(master in (write.server, write.keeper) for slot in slots for write in self.writes.get(slot, ()))

    def _pass_on(self, writes: list[Write], server: SimulatedServer) -> None:
        """Make ``server`` the keeper of writes of one slot."""
        present = set(server.numbers(writes[0].slot)) if writes else set()
        for write in writes:
            if write.number not in present:
                write.window = write.window or self.explain(write, server)
            elif not write.is_deleted or self.explain(write, server):
                write.window, write.is_deleted = "", False
            if write.keeper is not server:
                write.keeper, write.kept_since_ms = server, self.world.now_ms

    def is_forced(self, server: SimulatedServer) -> bool:
        """Return whether an operator has just forced a failover on ``server``."""
        return bool(server.forced_failover_ms) and self.world.now_ms - server.forced_failover_ms <= ORDER_MS

    def explain(self, write: Write, successor: SimulatedServer) -> str:
        """Return the window for a write or a deletion that a new owner lacks. Fails if there is none."""
        world, keeper, seen = self.world, write.keeper, self.seen(successor)
        age_ms = world.now_ms - write.kept_since_ms
        what = f"{'the deletion of ' * write.is_deleted}write {write.number}, which {keeper} has had for {age_ms} ms"
        if self.is_forced(successor) or seen.files.is_restored or self.seen(keeper).files.is_restored:
            return "operator"
        if write.isolated_ms is not None and write.number not in seen.had:
            return "partition"
        if not seen.is_heir:
            if world.checker.had_takeover or keeper.forced_failover_ms:
                return "operator"
            if successor.ended_ms >= write.kept_since_ms and seen.files.window:
                return seen.files.window  # The target of a move has restarted.
            if self.seen(keeper).is_replica:
                return "old master"  # Its promotion has not lasted.
            world.checker.fail(f"{successor} has got slot {write.slot} without {what}")
        if write.number in seen.had and not write.is_deleted and write.keeper is write.server:
            world.checker.fail(f"{successor} became master without {what}, although it had had it")
        if successor.saves_nothing and not successor.has_complete_data:
            return "memory"
        is_ordered = successor.ordered_failover_ms and world.now_ms - successor.ordered_failover_ms <= ORDER_MS
        if is_ordered and keeper is seen.master and keeper.is_awake and world.network.is_reachable(keeper, successor):
            if max(keeper.started_ms, successor.started_ms) < successor.ordered_failover_ms:
                world.checker.fail(f"{successor} lost {what}, in a manual failover")
        if 0 < world.data_age_ms_max(successor) < age_ms:
            world.checker.fail(f"{successor} became master without {what}. Its data is too old")
        return "replication"

    def excuse(self, slots: Iterable[int], window: str) -> None:
        """Allow the loss of the present writes of these slots. A write counts again when a new keeper has it."""
        for slot in slots:
            for write in self.writes.get(slot, ()):
                write.window = write.window or window

    def flushed(self, server: SimulatedServer) -> None:
        """Note that an operator is about to delete all keys of a master."""
        kept = [one for writes in self.writes.values() for one in writes if one.keeper is server and not one.window]
        self.seen(server).flushing = kept
        for write in kept:
            write.window = "operator"

    def on_log(self, server: SimulatedServer, text: str) -> None:
        """Note a line of a server's log."""
        self.seen(server).files.on_log(text)
        if text.startswith("Successful partial resynchronization with master"):
            self._check_continued(server, self.world.server_at(server.replication.state.master_host))

    def _check_continued(self, replica: SimulatedServer, master: SimulatedServer | None) -> None:
        """Check that a replica continues no stream if it has writes that a failover has lost."""
        for slot, (owner, since_ms) in self.owners.items():
            if owner is master and owner.is_running and owner.started_ms <= since_ms and not owner.is_loading:
                extra = set(replica.numbers(slot)).difference(owner.numbers(slot))
                for write in self.writes.get(slot, ()) if extra else ():
                    if write.number in extra and write.window in ("partition", "old master"):
                        self.world.checker.fail(f"{replica} continues the stream of {owner}, with write {write.number}")

    def ended(self, server: SimulatedServer) -> None:
        """Note the end of a process, whose memory is still as it was."""
        self.seen(server).files.ended()
        self.seen(server).flushing = []

    def lost_power(self, server: SimulatedServer) -> None:
        """Note that the power is about to fail."""
        if not server.is_running:
            self.seen(server).files.lost_power()

    def restored(self, server: SimulatedServer) -> None:
        """Note that an operator has replaced the files of ``server`` by older ones, or has deleted them."""
        self.seen(server).files.restored()

    def restarted(self, server: SimulatedServer) -> None:
        """Check the data that a process has loaded from its disk."""
        seen, loaded, state = self.seen(server), server.writes(), server.server.cluster
        files, seen.had = seen.files, set()
        files.started()
        for slot, (owner, _) in self.owners.items():
            is_mine = state is None or state.owners[slot] is state.myself
            if files.at_exit is not None and (is_mine or seen.is_replica):
                if loaded.get(slot) != files.at_exit.get(slot):
                    self.world.checker.fail(f"{server} was stopped in order, and starts with other data in slot {slot}")
            if not is_mine and owner is server and not files.is_restored:
                continue  # It has given the slot away. The next owner must have the writes.
            present = set(loaded.get(slot, ()))
            for write in self.writes.get(slot, ()):
                if write.keeper is server:
                    self._check_loaded(write, files, is_present=write.number in present)

    def _check_loaded(self, write: Write, files: Files, *, is_present: bool) -> None:
        if write.is_deleted if is_present else not write.window:
            is_own = write.keeper is write.server and not write.is_deleted
            if write.kept_since_ms < files.safe_ms or (is_own and not files.window):
                what = f"{'the deletion of ' * write.is_deleted}write {write.number}"
                self.world.checker.fail(f"{write.keeper} has lost {what} in a restart")
            write.window = files.window or "replication"
        if is_present and self.owners[write.slot][0] is write.keeper:
            write.window, write.is_deleted = "", False

    def replaced(self, server: SimulatedServer) -> None:
        """Check that a master's snapshot, which ``server`` has loaded, replaces no write that exists nowhere else."""
        self.seen(server).had = set()
        for slot, (owner, _) in self.owners.items():
            if owner.is_running and not owner.is_loading and slot in self.seen(owner).slots:
                self._check_kept(owner, slot)

    # -- the end ------------------------------------------------------------------------------------------

    def copies_are_equal(self) -> bool:
        """Return whether each replica has its master's data, and the same position in the same stream."""
        for server in self.world.copies():
            if not server.is_running or server.is_loading:
                return False
            state = server.replication.state
            if not state.is_replica:
                continue
            master = self.world.server_at(state.master_host)
            if state.link is not LinkState.CONNECTED or master is None:
                return False
            history = master.replication.state
            if (state.replid, state.master_repl_offset) != (history.replid, history.master_repl_offset):
                return False
            if server.writes() != master.writes():
                return False
        return True

    def check_copies(self) -> None:
        """Check that replicas that are in step have their masters' values, also those that no log describes."""
        for server in self.world.copies():
            master = self.world.server_at(server.replication.state.master_host)
            if master is not None and master.process.loop.is_idle and server.process.loop.is_idle:
                changed = master.contents().items() ^ server.contents().items()
                if keys := sorted({key for key, (_, expiry) in changed if expiry is None}):
                    self.world.checker.fail(f"{master} and {server} are in step, and differ in {keys[:3]}")

    def check_end(self) -> None:
        """Check that every acknowledged write is kept, or has a window."""
        for slot, writes in self.writes.items():
            owner = self.world.owner_of(slot)
            if owner is None:
                continue
            if self.owners[slot][0] is not owner:
                self.take_slots(owner, [slot])
            self._check_kept(owner, slot)
            present = set(owner.numbers(slot))
            for write in writes:
                if write.number in present:
                    write.window = ""
                elif not write.window:
                    self.world.checker.fail(f"write {write.number} to {write.server} is lost, in no window")

    def losses(self) -> dict[str, int]:
        """Return the number of lost acknowledged writes in each window."""
        windows = Counter(write.window for writes in self.writes.values() for write in writes if write.window)
        return dict(sorted(windows.items()))
