"""The simulation of a cluster whose operator uses the real tool, and holds it to its exit status.

Steps       A step ``tool-…`` starts a job of jobs.py in the background, and faults may follow. ``tool-finish`` ends the
            faults, and waits for the tool. After the status 0 the job must be done. Otherwise a second run must do it.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.gossip.nodes import ClusterHealth
from cluster.node.execution.checks import disk_error
from cluster.replication.state import LinkState
from cluster.simulation.judges.history import History, Write
from cluster.simulation.machines.node import SimulatedNode
from cluster.simulation.machines.server import SimulatedServer
from cluster.simulation.operators import jobs
from cluster.simulation.operators.tool import Tool, contact
from cluster.simulation.world import World

if TYPE_CHECKING:
    from cluster.simulation.base import AnySimulation
    from cluster.simulation.faults import Perform

CALM_MS_MAX: Final = 20_000
SPREAD_MS: Final = 1500


class ToolHistory(History):
    """The writes of all clients, with their order across shards."""

    def __init__(self, world: ToolWorld) -> None:
        super().__init__(world)
        self.next_numbers: dict[Write, int] = {}
        """The number of the first write that a client has sent after each acknowledgement."""

    def acknowledged(self, write: Write) -> None:
        self.next_numbers[write] = self.world.clients.issued + 1
        super().acknowledged(write)


class ToolWorld(World):
    """A cluster with an operator's machine."""

    history: ToolHistory

    def __init__(self, seed: int, nodes: int = 0, **settings: int | bool | str) -> None:
        super().__init__(seed, nodes, **settings)
        self.history = ToolHistory(self)
        self.tool = Tool(self)
        self.job: jobs.Job | None = None
        self.backup: jobs.Backup | None = None
        """The latest backup that has succeeded."""
        self.outsider: SimulatedNode | None = None
        """The node that is leaving or joining the cluster."""

    # -- the state of the cluster ---------------------------------------------------------------------

    def members(self) -> list[SimulatedNode]:
        return [node for node in self.nodes if node is not self.outsider]

    def master_of(self, node: SimulatedNode) -> SimulatedNode:
        return self.server_at(node.replication.state.master_host) or node

    def owner(self, slot: int) -> SimulatedNode:
        """Return the master that serves a slot. Fails if there is none."""
        return self.owner_of(slot) or self.checker.fail(f"slot {slot} has no master")

    def open_slots(self) -> str:
        """Return a text that names the slots that masters are moving key by key, or nothing."""
        slots = {slot for node in self.members() for slot in (*node.state.migrating, *node.state.importing)}
        return f"the slots {sorted(slots)} are open" if slots else ""

    def all_writes(self) -> list[Write]:
        return [write for writes in self.history.writes.values() for write in writes]

    def lost_writes(self) -> list[Write]:
        return [write for write in self.all_writes() if write.window]

    def _is_quiet(self) -> bool:
        """Start the nodes that are down. Return whether all members work, and no role or slot is changing."""
        self.heal()
        for node in self.members():
            stream, peers = node.replication.state, node.state.nodes.values()
            if node.is_loading or node.server.stopping.in_progress or node.state.manual.end_ms:
                return False
            # The error of a disk can outlast its repair. As in Redis, a replica then ends at the next write.
            if node.state.myself.is_replica and (stream.link is not LinkState.CONNECTED or disk_error(node.server)):
                return False
            if node.state.moves.moving or any(peer.is_fail or peer.is_pfail for peer in peers):
                return False
        return True

    def _is_calm(self) -> bool:
        """Return whether the cluster is quiet, and its members serve and agree."""
        if not self._is_quiet():
            return False
        views = []
        for node in self.members():
            peers = node.state.nodes.values()
            known = [peer for peer in peers if self.outsider is None or peer.ip != self.outsider.ip or peer.slot_count]
            views.append({peer.node_id: self._view_of(peer) for peer in known})
        return all(view == views[0] for view in views) and all(
            node.state.health is ClusterHealth.OK for node in self.members()
        )

    def calm_down(self) -> None:
        """End all faults, and wait until the cluster is calm."""
        self.run_until(self._is_calm, CALM_MS_MAX)
        for node in self.members():
            self._delete_stray_keys(node)

    def _delete_stray_keys(self, node: SimulatedNode) -> None:
        """Delete the keys of slots that have left key by key. A start from files can bring them back, as in Redis."""
        for slot in sorted(self.clients.split_slots) if node.state.myself.is_master and node.incarnation > 1 else ():
            owner, writes = self.owner_of(slot), self.history.writes.get(slot, ())
            is_needed = any(write.keeper is node and not write.window for write in writes)
            if owner is not None and owner is not node and slot not in owner.state.migrating and not is_needed:
                if keys := node.command("CLUSTER", "GETKEYSINSLOT", slot, 1000):
                    node.order("CLUSTER", "SETSLOT", slot, "IMPORTING", owner.node_id)
                    node.request([["ASKING"], ["DEL", *keys]], lambda _replies: None)
                    node.process.run_now()
                    node.order("CLUSTER", "SETSLOT", slot, "STABLE")

    # -- the operator ---------------------------------------------------------------------------------

    def fix(self) -> None:
        """Run ``fix`` in a calm cluster, where it must succeed."""
        if self.tool.call("fix", contact(self.members()[0])):
            self.checker.fail(f"fix fails without a fault: {self.tool.lines[-3:]}")
        self.calm_down()

    def fix_after_start(self) -> None:
        """Run ``fix`` if the nodes do not come to agree. An older nodes.conf lacks the slots that have come since."""
        self.run_until(self._is_quiet, CALM_MS_MAX)
        end_ms = self.now_ms + 2 * self.node_timeout_ms + SPREAD_MS
        self.run_until(lambda: self._is_calm() or self.now_ms >= end_ms, CALM_MS_MAX)
        if not self._is_calm():
            self.fix()

    def _lift_memory_limit(self) -> None:
        self.settings.pop("maxmemory", None)
        for node in self.copies():
            node.order("CONFIG", "SET", "maxmemory", 0)

    def begin(self, job: jobs.Job) -> None:
        """Start the first run of a job."""
        if job.applies():
            self.job = job
            job.start()

    def finish(self, *, is_troubled: bool) -> None:
        """Bring the job to its end. ``is_troubled``: there was a fault, so the first run may fail."""
        job, self.job = self.job, None
        if job is None:
            return
        if self._end_run(job) or job.is_undone():
            is_full = "maxmemory" in self.settings and any("maxmemory" in line for line in self.tool.lines)
            if not is_troubled and not is_full:
                self.checker.fail(f"the tool fails without a fault: {self.tool.lines[-3:]}")
            self._lift_memory_limit()
            job.failed()
            self.calm_down()
            incarnation = self.tool.incarnation
            job.start()
            if self.tool.incarnation != incarnation and self._end_run(job):
                self.checker.fail(f"the second run of the tool fails: {self.tool.lines[-3:]}")
        if problem := job.problem():
            self.checker.fail(f"the tool has exited with 0, but {problem}")

    def _end_run(self, job: jobs.Job) -> int:
        for node in self.nodes:
            if not node.is_powered:
                self.tool.reset(node)  # Otherwise the tool would wait for its timeout, which costs much to simulate.
        if isinstance(job, jobs.Shutdown):
            self.mend_network()
        else:
            self.heal()
        status = self.tool.wait()
        job.ended()
        self.calm_down()
        return status

    def check_healed(self, limit_ms: int = CALM_MS_MAX) -> int:
        """Finish what a shortened list of steps has left undone, and check the cluster."""
        self.finish(is_troubled=True)
        self.begin(jobs.AddNode(self, self.nodes[0], 0))
        self.finish(is_troubled=False)
        self.calm_down()
        return super().check_healed(limit_ms)


def _step(act: Callable[[ToolWorld, SimulatedNode, int], None], *, is_first: bool = False) -> Perform:
    def perform(world: AnySimulation, machines: list[SimulatedServer], value: int) -> None:
        assert isinstance(world, ToolWorld)
        if is_first:
            world.finish(is_troubled=True)
            world.calm_down()
        act(world, next((each for each in machines if isinstance(each, SimulatedNode)), world.nodes[0]), value)

    return perform


def _expect_empty(world: ToolWorld, node: SimulatedNode, _value: int) -> None:
    if node.writes():
        world.checker.fail(f"{node} saves nothing, and has started with old data")


def _job(kind: type[jobs.Job]) -> Perform:
    return _step(lambda world, node, value: world.begin(kind(world, node, value)), is_first=True)


TOOL_STEPS: Final[dict[str, Perform]] = {
    "tool-reshard": _job(jobs.Reshard),
    "tool-reshard-key-by-key": _job(jobs.ReshardKeyByKey),
    "tool-fix": _job(jobs.Fix),
    "tool-del-node": _job(jobs.DelNode),
    "tool-add-node": _job(jobs.AddNode),
    "tool-shutdown": _job(jobs.Shutdown),
    "tool-backup": _job(jobs.Backup),
    "tool-restore": _job(jobs.Restore),
    "tool-finish": _step(lambda world, _node, value: world.finish(is_troubled=bool(value))),
    "fix-after-start": _step(lambda world, _node, _value: world.fix_after_start()),
    "expect-empty": _step(_expect_empty),
    "half-move": _step(jobs.open_slot, is_first=True),
    "kill-tool": _step(lambda world, _node, value: world.tool.crash_later(value)),
    "cut-tool": _step(lambda world, node, _value: world.tool.cut_off(node)),
    "reset-tool": _step(lambda world, node, _value: world.tool.reset(node)),
}
"""The function for each step. ``kill-tool`` ends the tool after ``value`` further requests and writes."""
