"""The jobs that an operator gives to the real tool: the words of each command, and what its exit status promises.

Invariants  judges/history.py follows every write through all jobs but ``restore``, whatever the exit status is. A job
            adds the promise of its command. Its checks run when the faults have ended, and the cluster is calm.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from cluster.simulation.clients.keys import SLOTS_WITH_KEYS, log_key
from cluster.simulation.judges.history import Write
from cluster.simulation.machines.server import DIR, PORT
from cluster.simulation.operators.tool import contact

if TYPE_CHECKING:
    from cluster.simulation.machines.node import SimulatedNode
    from cluster.simulation.operators.tool_world import ToolWorld

BURST_MS: Final = 600
BURST_STEP_MS: Final = 4
"""Clients write so often at the beginning of a backup, so that snapshots of different moments show."""
QUIET_MS: Final = 250
"""The clients' last blocking command ends within this time."""


class Job:
    """One command, from its first run to its success. ``node`` and ``value`` choose what it works on."""

    def __init__(self, world: ToolWorld, node: SimulatedNode, value: int) -> None:
        self.world = world
        self.node = node
        self.value = value
        self.contact = contact(world.rng.choice(world.members()))

    def applies(self) -> bool:
        """Prepare the first run. Return False if the job makes no sense now."""
        return True

    def start(self) -> None:
        """Start a run of the tool."""
        raise NotImplementedError

    def ended(self) -> None:
        """Note the state at the end of a run, before the cluster has calmed down."""

    def failed(self) -> None:
        """Check the state after a run that has failed or was killed, and prepare the next one."""

    def problem(self) -> str:
        """Return what is wrong after the exit status 0, or nothing."""
        return ""

    def is_undone(self) -> bool:
        """Return whether a fault may have undone the work after the tool had seen it done."""
        return False


# Slots ---------------------------------------------------------------------------------------------------------------


class Reshard(Job):
    """``reshard``: two slots with keys and their neighbours go to the shard of the node."""

    options: tuple[str, ...] = ()

    def applies(self) -> bool:
        master = self.world.master_of(self.node)
        self._anchor = max((slot for slot in SLOTS_WITH_KEYS if master.serves(slot)), default=None)
        others = [slot for slot in SLOTS_WITH_KEYS if not master.serves(slot)]
        self._slots = sorted({others[(self.value + step) % len(others)] for step in (0, 1)}) if others else []
        return self._anchor is not None and bool(self._slots)

    def _target(self) -> SimulatedNode:
        assert self._anchor is not None
        return self.world.owner(self._anchor)

    def start(self) -> None:
        ranges = ",".join(f"{slot}-{slot + 1}" for slot in self._slots)
        self.world.tool.start(
            "reshard", self.contact, "--to", self._target().node_id, "--ranges", ranges, *self.options
        )

    def problem(self) -> str:
        stayed = [slot for slot in self._slots if self.world.owner(slot) is not self._target()]
        return f"the slots {stayed} have not moved" if stayed else self.world.open_slots()


class ReshardKeyByKey(Reshard):
    options = ("--key-by-key", "--pipeline", "3")

    def failed(self) -> None:
        self.world.fix()


class Fix(Job):
    """``fix``, for the slots that :func:`open_slot` has left open."""

    def start(self) -> None:
        self.world.tool.start("fix", self.contact, "--pipeline", 3)

    def problem(self) -> str:
        return self.world.open_slots()


def open_slot(world: ToolWorld, node: SimulatedNode, value: int) -> None:
    """Begin to move a slot to the shard of the node, as an interrupted redis-cli does. Odd values move its log."""
    slot = SLOTS_WITH_KEYS[value // 2 % len(SLOTS_WITH_KEYS)]
    source, target = world.owner(slot), world.master_of(node)
    if source is not target and target.state.myself.slot_count:
        target.order("CLUSTER", "SETSLOT", slot, "IMPORTING", source.node_id)
        source.order("CLUSTER", "SETSLOT", slot, "MIGRATING", target.node_id)
        if value % 2:  # SETSLOT can wait for the replicas, and MIGRATE must not overtake it.
            world.run_until(lambda: slot in target.state.importing and slot in source.state.migrating, 5000)
            source.command("MIGRATE", target.ip, PORT, log_key(slot), 0, 1000, wait_ms=1000)


# Members -------------------------------------------------------------------------------------------------------------


class DelNode(Job):
    """``del-node``, with ``--move-slots`` for a master. The operator then switches the node off."""

    def applies(self) -> bool:
        self._id, others = self.node.node_id, [node for node in self.world.members() if node is not self.node]
        self.contact = contact(self.world.rng.choice(others))
        owners = [node for node in others if node.state.myself.slot_count]
        is_followed = any(each.replication.state.master_host == self.node.ip for each in self.world.followers)
        if self.world.outsider is not None or len(owners) < 2 or is_followed:
            return False
        self.world.outsider = self.node
        return True

    def start(self) -> None:
        if self._knowers():
            self.world.tool.start("del-node", self.contact, self._id, "--move-slots")

    def _knowers(self) -> list[SimulatedNode]:
        return [node for node in self.world.members() if self._id in node.state.nodes]

    def problem(self) -> str:
        return f"{self._knowers()} still know {self.node}" if self._knowers() else ""


class AddNode(Job):
    """``add-node --slave`` for a new process with an empty disk, in the place of the node that was removed."""

    def applies(self) -> bool:
        if self.world.outsider is None:
            return False
        self.node = self.world.outsider
        self.node.kill()
        self.node.disk.replace_files(DIR, {})
        self.world.history.restored(self.node)
        self.node.start()
        return True

    def start(self) -> None:
        """Start ``add-node``, or ``replicate`` if the node has joined. As redis-cli, the tool adds no node twice."""
        world = self.world
        if len(self.node.state.nodes) == 1:
            world.tool.start("add-node", contact(self.node), self.contact, "--slave")
            return
        world.outsider = None
        world.calm_down()
        world.tool.start("replicate", contact(self.node), world.owner(0).node_id)

    def problem(self) -> str:
        self.world.outsider = None
        self.world.calm_down()
        return "" if self.node.state.myself.is_replica else f"{self.node} is no replica"


class Shutdown(Job):
    """``shutdown``, followed by a start of all nodes."""

    def start(self) -> None:
        self.world.tool.start("shutdown", self.contact, "--wait", 3)

    def ended(self) -> None:
        members = self.world.members()
        self._running = [node for node in members if node.is_running]
        self._was_killed = any(node.process.exit_code for node in members if not node.is_running)
        self._slots = {node: bytes(node.state.myself.slots) for node in members}
        self._lost = self.world.lost_writes()

    def failed(self) -> None:
        for node in self.world.nodes:
            node.order("CLIENT", "UNPAUSE")  # After SIGKILL, it would last for 30 seconds.

    def problem(self) -> str:
        if self._running or self._was_killed:  # The tool cannot tell a node that is killed from one that obeys.
            return f"{self._running} have not stopped" if self._running else ""
        if changed := [node for node, slots in self._slots.items() if node.state.myself.slots != slots]:
            return f"{changed} have come back with other slots"
        lost = [write.number for write in self.world.lost_writes() if write not in self._lost]
        return f"the writes {lost} are lost" if lost else ""


# Backups -------------------------------------------------------------------------------------------------------------


class Backup(Job):
    """``backup``. The tool's machine loses its power afterwards. :class:`Restore` shows what the folder holds."""

    def start(self) -> None:
        world = self.world
        self.folder, self._last_ms = f"/backup-{world.tool.incarnation}", world.now_ms + BURST_MS
        self._issued_before, self._excused = world.clients.issued, world.lost_writes()
        self._deleted = {write.number for write in world.all_writes() if write.is_deleted}
        world.tool.start("backup", self.contact, self.folder)
        self._write_often()

    def _write_often(self) -> None:
        world = self.world
        if world.tool.is_running and world.now_ms < self._last_ms:
            slot = world.rng.choice(SLOTS_WITH_KEYS)
            if (owner := world.owner_of(slot)) is not None:
                world.history.write(owner, slot)
            world.scheduler.after(BURST_STEP_MS, self._write_often)

    def ended(self) -> None:
        self._issued_after = self.world.clients.issued

    def _is_there(self) -> bool:
        return self.world.tool.disk.read(f"{self.folder}/manifest.json") is not None

    def failed(self) -> None:
        if (
            self.world.tool.status == 1
            and self._is_there()
            and "but not all users" not in "".join(self.world.tool.lines)
        ):
            self.world.checker.fail(f"backup has failed, and has left {self.folder}")

    def problem(self) -> str:
        world = self.world
        self._excused += world.lost_writes()
        world.tool.disk.lose_power()
        world.backup = self
        return "" if self._is_there() else f"{self.folder} is gone after a power cut"

    def misfit(self, numbers: set[int], writes: list[Write]) -> str:
        """Return why these writes are no moment between the start and the end of the backup, or nothing."""
        latest = max(numbers | {0})
        if latest > self._issued_after:
            return f"write {latest} is younger than the backup"
        if revived := sorted(numbers & self._deleted):
            return f"the writes {revived} were deleted before the backup"
        latest, excused = max(latest, self._issued_before + 1), set(self._excused)
        earlier = [write for write in writes if self.world.history.next_numbers[write] <= latest]
        missing = [write.number for write in earlier if write.number not in numbers and write not in excused]
        return f"it lacks the writes {missing}, which precede write {latest}" if missing else ""


class Restore(Job):
    """``restore --replace`` of the latest backup, while the clients rest."""

    def applies(self) -> bool:
        world = self.world
        if world.backup is None:
            return False
        self._backup, world.history.is_writing = world.backup, False
        world.run(QUIET_MS)
        self._writes = world.all_writes()
        world.history.writes.clear()
        return True

    def start(self) -> None:
        self.world.tool.start("restore", self.contact, self._backup.folder, "--replace")

    def is_undone(self) -> bool:
        """Return whether a master has started from its files, which the tool does not wait for."""
        world = self.world
        return any(
            node.state.myself.slot_count
            and node.ended_ms >= world.tool.ended_ms - world.slack_ms
            and world.history.seen(node).files.window
            for node in world.nodes
        )

    def problem(self) -> str:
        world, history = self.world, self.world.history
        world.run_until(history.copies_are_equal, 30_000)
        numbers = {number for slot in SLOTS_WITH_KEYS for number in world.owner(slot).numbers(slot)}
        problem = self._backup.misfit(numbers, self._writes)
        for write in self._writes:
            write.is_deleted, write.keeper = write.number not in numbers, world.owner(write.slot)
            write.window, write.kept_since_ms = "operator" * write.is_deleted, world.now_ms
            history.writes.setdefault(write.slot, []).append(write)
        world.clients.compare_all()
        history.is_writing = True
        return problem
