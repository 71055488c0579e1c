"""Runs: a seed and a scenario, the simulation of them, and the shortest list of faults that still fails.

Use         ``run(plan_run("rack-loss", seed=7))``. A :class:`Run` is a value: its repr is the code that makes it again.
"""

from __future__ import annotations

from collections.abc import Callable
from random import Random
from typing import Final

import attrs

from cluster.dialects.table import VALKEY_9_1
from cluster.simulation.configurations import draw
from cluster.simulation.durable import dense
from cluster.simulation.durable.dense_orders import repair
from cluster.simulation.durable.dense_world import DenseWorld
from cluster.simulation.durable.scenarios import DURABLE_SCENARIOS, SHAPES
from cluster.simulation.durable.world import DurableWorld
from cluster.simulation.faults import Fault, inject
from cluster.simulation.members import plans as members
from cluster.simulation.members.world import MembersWorld
from cluster.simulation.moves.scenarios import MOVE_SCENARIOS, plan_moves
from cluster.simulation.moves.world import MoveWorld
from cluster.simulation.operators.promises import Promises
from cluster.simulation.operators.restarts import RESTARTS
from cluster.simulation.operators.routines import PERSISTENCE, ROUTINES, SENTINEL_SERVERS, random_persistence
from cluster.simulation.operators.steps import OPERATOR_STEPS
from cluster.simulation.operators.tool_plans import TOOL_SCENARIOS
from cluster.simulation.operators.tool_world import TOOL_STEPS, ToolWorld
from cluster.simulation.scenarios import SCENARIOS, Cluster, Scenario, Settings
from cluster.simulation.sentinel import plans as sentinel_plans
from cluster.simulation.sentinel.world import DOWN_AFTER_MS, SentinelWorld
from cluster.simulation.sharing.plans import SHARING_SCENARIOS
from cluster.simulation.storage import plans as storage
from cluster.simulation.world import World

ALL_SCENARIOS: Final = (
    (SCENARIOS | ROUTINES | RESTARTS | TOOL_SCENARIOS | DURABLE_SCENARIOS | MOVE_SCENARIOS | storage.SCENARIOS)
    | members.MEMBERS_SCENARIOS
    | SHARING_SCENARIOS
)

DURATION_MS: Final = 20_000
HEAL_MS: Final = 90_000
SENTINELS: Final = 3
EVENTS_PER_SECOND: Final = 500
"""The events that each process may cause in a virtual second, on average. Each of its peers adds EVENTS_PER_PEER."""
EVENTS_PER_PEER: Final = 50

_SHAPES: Final[list[tuple[Cluster, Settings]]] = [
    (Cluster(3, 1), {}),
    (Cluster(3, 1), {}),
    (Cluster(3, 2), {}),
    (Cluster(3, 1), {}),
    (Cluster(3, 1), {"cluster_node_timeout": 500}),
    (Cluster(4, 1), {}),
    (Cluster(3, 1), {"cluster_node_timeout": 2000}),
]
"""The clusters to simulate if the size is not given: each seed takes the next one."""


@attrs.frozen
class Run:
    """All that determines a simulation."""

    seed: int
    cluster: Cluster
    faults: tuple[Fault, ...]
    duration_ms: int = DURATION_MS
    load_ms: int = 0
    settings: Settings = attrs.field(factory=dict)
    sentinels: int = 0
    """The number of Sentinels. 0: the servers are a cluster."""
    persistence: tuple[str, ...] = ()
    """The kind of persistence of each server. With it, the faults are a routine, which promises.py judges."""
    modes: tuple[str, ...] = ()
    """The value of ``durable-writes`` in each shard. With it, an operator takes part, and dense_world.py judges."""
    has_moves: bool = False
    """True if moves/world.py judges instead."""
    storage_world: str = ""
    """The name of a world of storage/plans.py, which judges the files of each server."""
    rows: tuple[str, ...] = ()
    """A story of swarm/stories.py. With it, only the seed and the settings count."""

    @property
    def events_max(self) -> int:
        """The number of events after which the run fails."""
        processes = self.cluster.nodes + self.sentinels
        end_ms = max([self.duration_ms, *(fault.at_ms for fault in self.faults)]) + HEAL_MS
        return processes * (EVENTS_PER_SECOND + EVENTS_PER_PEER * processes) * end_ms // 1000

    @property
    def timeout_ms(self) -> int:
        """The node timeout, or the down-after time of the Sentinels."""
        name = "down_after_milliseconds" if self.sentinels else "cluster_node_timeout"
        return int(self.settings.get(name, DOWN_AFTER_MS))

    def create(self, on_trace: Callable[[str], None] | None) -> World | SentinelWorld:
        """Return the healthy cluster, or the servers with their Sentinels, before the faults begin."""
        world: World | SentinelWorld
        if self.sentinels:
            world = SentinelWorld(self.seed, self.cluster.nodes, self.sentinels, **self.settings)
            self._prepare(world, on_trace)
            self._choose_history(world)
            world.create()
        else:
            world = self._new_world()
            self._prepare(world, on_trace)
            world.start_cluster(self.cluster.masters, self.cluster.replicas_each)
            self._choose_history(world)
            world.history.run_clients()
        return world

    def _new_world(self) -> World:
        if any(fault.kind in TOOL_STEPS for fault in self.faults):
            return ToolWorld(self.seed, 0, **self.settings)
        if "cluster_replicas" in self.settings:
            return MembersWorld(self.seed, **self.settings)
        if self.storage_world:
            return storage.WORLDS[self.storage_world](self.seed, **self.settings)
        if self.modes:
            return (MoveWorld if self.has_moves else DenseWorld)(
                self.seed, self.modes, self.cluster.nodes, **self.settings
            )
        return (DurableWorld if "durable_writes" in self.settings else World)(self.seed, 0, **self.settings)

    def _prepare(self, world: World | SentinelWorld, on_trace: Callable[[str], None] | None) -> None:
        world.on_trace = on_trace
        world.scheduler.events_max = self.events_max
        world.own_settings |= {index: PERSISTENCE[kind] for index, kind in enumerate(self.persistence)}

    def _choose_history(self, world: World | SentinelWorld) -> None:
        if self.persistence:
            world.history = Promises(world, self.cluster.masters, self.timeout_ms)


@attrs.frozen
class Outcome:
    """The outcome of a run without a failure."""

    healed_ms: int
    """The time from the end of the faults until all nodes agreed."""
    writes: int
    lost: dict[str, int]
    """The number of lost acknowledged writes in each window (see history.py)."""

    def __str__(self) -> str:
        lost = ", ".join(f"{count} in the window {name!r}" for name, count in self.lost.items()) or "none"
        return f"healed after {self.healed_ms} ms, {self.writes} writes acknowledged, lost: {lost}"


def plan_run(
    scenario: str,
    seed: int,
    *,
    nodes: int | None = None,
    sentinels: int = SENTINELS,
    duration_ms: int | None = None,
    takeover: bool = False,
) -> Run:
    """Return the run of a scenario for a seed. ``takeover``: operators may force failovers without a vote."""
    row, rng = ALL_SCENARIOS[scenario], Random(f"{scenario} {seed}")
    duration_ms = row.duration_ms if duration_ms is None else duration_ms
    if scenario == "durable-dense":
        return _plan_dense(row, rng, seed, duration_ms)
    if scenario in storage.SCENARIOS:
        plan = storage.plan_of(scenario, rng, seed)
        shard = Cluster(1, plan.nodes - 1)
        return Run(seed, shard, plan.faults, 0, plan.load_ms, plan.settings, storage_world=plan.world)
    if scenario in MOVE_SCENARIOS:
        return _plan_moves(scenario, rng, seed, duration_ms)
    if scenario in members.MEMBERS_SCENARIOS:
        cluster = members.SHAPES[seed % len(members.SHAPES)] if nodes is None else cluster_of(nodes)
        timeout_ms = rng.choice((1000, 1000, 3000))
        own: Settings = {"cluster_replicas": cluster.replicas_each, "cluster_node_timeout": timeout_ms}
        return Run(seed, cluster, tuple(row.plan(rng, cluster, 0)), duration_ms, 0, own | row.settings)
    if row.has_operator:
        return _plan_routine(row, rng, seed, nodes, sentinels if row.has_sentinels else 0)
    if row.has_sentinels:
        faults = row.plan(rng, Cluster(3 + sentinels, 0), duration_ms)  # The machines: servers, then Sentinels.
        settings = ({} if row.undrawn else sentinel_plans.draw(rng)) | row.settings
        return Run(seed, Cluster(1, 2), tuple(faults), duration_ms, rng.choice(row.load_ms), settings, sentinels)
    shapes = SHAPES if scenario in DURABLE_SCENARIOS else _SHAPES
    cluster, settings = shapes[seed % len(shapes)]
    if nodes is not None:
        cluster, settings = cluster_of(nodes), {}
    elif row.cluster is not None:
        cluster = row.cluster
    elif scenario == "random" and seed % 10 == 9:
        cluster = Cluster(1, 2)  # Only a single shard has a plain port.
    if scenario in SCENARIOS or scenario in TOOL_SCENARIOS:
        settings = draw(rng, cluster.masters, without=row.undrawn) | settings
    faults = row.plan(rng, cluster, duration_ms)
    if any(fault.kind == "leave-shard" for fault in faults):
        settings = settings | {"compatible_with": VALKEY_9_1}  # The others lack CLUSTER REPLICATE NO ONE.
    if takeover and scenario not in DURABLE_SCENARIOS:
        faults = [
            attrs.evolve(fault, kind="failover-takeover") if fault.kind == "failover-force" else fault
            for fault in faults
        ]
    return Run(seed, cluster, tuple(faults), duration_ms, rng.choice(row.load_ms), settings | row.settings)


def _plan_dense(row: Scenario, rng: Random, seed: int, duration_ms: int) -> Run:
    """Return a run whose seed also chooses the shards and their files."""
    cluster, modes, settings = dense.choose_cluster(rng)
    may_move = modes == ("yes", "yes") and settings.get("appendfsync") == "always"
    faults = dense.plan(rng, cluster, duration_ms, may_move=may_move)
    return Run(seed, cluster, tuple(faults), duration_ms, rng.choice(row.load_ms), settings, modes=modes)


def _plan_moves(scenario: str, rng: Random, seed: int, duration_ms: int) -> Run:
    """Return a run with whole moves, whose seed also chooses the shards and their configuration."""
    (modes, replicas_each), settings, faults = plan_moves(scenario, rng, seed, duration_ms)
    cluster, load_ms = Cluster(len(modes), replicas_each), rng.choice(MOVE_SCENARIOS[scenario].load_ms)
    return Run(seed, cluster, tuple(faults), duration_ms, load_ms, settings, modes=modes, has_moves=True)


def _plan_routine(row: Scenario, rng: Random, seed: int, nodes: int | None, sentinels: int) -> Run:
    """Return a routine, which takes as long as its steps do."""
    if sentinels:
        servers, machines = SENTINEL_SERVERS, Cluster(SENTINEL_SERVERS.nodes + sentinels, 0)
    else:
        servers = machines = row.cluster or cluster_of(nodes or rng.choice((6, 6, 9)))
    steps, persistence = tuple(row.plan(rng, machines, 0)), row.persistence or random_persistence(rng, servers)
    return Run(seed, servers, steps, 0, rng.choice(row.load_ms), row.settings, sentinels, persistence)


def cluster_of(nodes: int) -> Cluster:
    """Return a cluster of this size, with one replica for each master, or with two. Raises ValueError."""
    if nodes < 6 or (nodes % 2 and nodes % 3):
        raise ValueError("the number of nodes must be even or a multiple of three, and at least 6")
    return Cluster(nodes // 3, 2) if nodes % 2 else Cluster(nodes // 2, 1)


def run(plan: Run, on_trace: Callable[[str], None] | None = None) -> Outcome:
    """Simulate ``plan``. Raises AssertionError if a check fails."""
    world = plan.create(on_trace)
    world.load_ms = plan.load_ms
    inject(world, plan.faults, plan.duration_ms)
    world.trace("world", "END OF FAULTS")
    world.heal()
    OPERATOR_STEPS["link-up"](world, [node for node in world.nodes if plan.persistence and node.settings.masterauth], 0)
    if isinstance(world, DenseWorld):
        repair(world, world.now_ms)
    healed_ms = world.check_healed(HEAL_MS)
    world.shared.check_end()
    world.clients.compare_all()
    outcome = Outcome(healed_ms, sum(map(len, world.history.writes.values())), world.history.losses())
    world.trace("world", str(outcome))
    return outcome


def failure_of(plan: Run) -> str | None:
    """Simulate ``plan``, and return the text of its failure, or None."""
    try:
        run(plan)
    except Exception as failure:
        return f"{type(failure).__name__}: {failure}"
    return None


def shorten(plan: Run, runs_max: int = 200) -> Run:
    """Return ``plan`` with as few of its faults as still make it fail.

    This is delta debugging: leave out one part after the other, first large ones, then single faults. ``runs_max``
    limits the number of simulations.
    """
    faults, parts = list(plan.faults), 2
    while faults and runs_max > 0:
        size = max(1, len(faults) // parts)
        for start in range(0, len(faults), size):
            runs_max -= 1
            rest = faults[:start] + faults[start + size :]
            if failure_of(attrs.evolve(plan, faults=tuple(rest))) is not None:
                faults, parts = rest, max(parts - 1, 2)
                break
            if runs_max <= 0:
                break
        else:
            if size == 1:
                break
            parts = min(2 * parts, len(faults))
    return attrs.evolve(plan, faults=tuple(faults))


def as_test(plan: Run) -> str:
    """Return the source of a test that repeats ``plan``."""
    faults = "".join(
        f"        Fault({fault.at_ms}, {fault.kind!r}, {fault.nodes}, {fault.value}),\n" for fault in plan.faults
    ).replace("'", '"')
    return (
        f"def test_seed_{plan.seed}() -> None:\n"
        f"    faults = (\n{faults}    )\n"
        f"    run(Run({plan.seed}, {plan.cluster}, faults, {plan.duration_ms}, {plan.load_ms}, {plan.settings}, "
        f"{plan.sentinels}, {plan.persistence}, {plan.modes}, {plan.has_moves}, {plan.storage_world!r}))\n"
    )
