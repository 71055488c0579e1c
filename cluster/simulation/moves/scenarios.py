"""The scenarios ``moves*``: whole moves of slots, with faults that hit either shard in a chosen state of the move."""

from __future__ import annotations

from functools import partial
from random import Random
from typing import Final

from cluster.simulation.configurations import draw
from cluster.simulation.durable.clients import BUSY_SLOTS
from cluster.simulation.faults import Fault
from cluster.simulation.moves.faults import STATES
from cluster.simulation.moves.stories import EVERYSEC, MAJORITIES, ORDINARY, STORIES, Shape, Step
from cluster.simulation.scenarios import Cluster, Planner, Scenario, Settings
from cluster.slots import exports, imports

STORY: Final = "moves-stories"
ROUND_MS: Final = 2000
DURATION_MS: Final = 2 * ROUND_MS
_APART: Final[Settings] = {"cluster_require_full_coverage": False, "cluster_allow_replica_migration": False}

_USUAL: Final = [
    index
    for index, state in enumerate(STATES)
    if state.name not in ("RESUMING", "TAKING_BACK", "IN_DOUBT", "DENYING") and state is not imports.State.DELETING
]
"""The states of a move without faults."""
_SWITCH: Final = [
    STATES.index(state)
    for state in (
        exports.State.RECORDING_GRANT,
        exports.State.GRANTED,
        imports.State.REQUESTED,
        imports.State.CLAIMED,
        imports.State.CONFIRMING,
    )
]
"""The states in which the slots change hands."""


def _blow(rng: Random, cluster: Cluster) -> list[Step]:
    """Return the kind, the nodes and the value of a few faults for one shard, whose master is node 0."""
    shard = tuple(range(1 + cluster.replicas_each))
    master, replica, long_ms = (0,), (rng.choice(shard[1:]),), rng.choice((300, 1500, 4000))
    return rng.choice(
        [
            [("kill-all", master, 0)],
            [("cut-power", master, 0)],
            [("crash", master, rng.choice((1, 50, 300)))],
            [("cut-power", master, 0), ("start", master, 0)],
            [("cut-power", shard, 0), ("start", shard, 0)],
            [("crash-later", master, rng.randrange(12))],
            [("shut-down", master, 0), ("start", master, 0)],
            [("stop", master, long_ms)],
            [("kill-all", replica, 0)],
            [("lag-replicas", master, long_ms), ("wait", (), rng.choice((5, 50, 200))), ("kill-all", master, 0)],
            [("lag-replicas", master, long_ms)],
            [("partition", master, 0)],
            [("partition", shard, 0)],
            [("partition", replica, 0)],
            [("partition", master, 0), ("failover-force", replica, 0)],
            [("reset-move-links", master, 0)],
            [("stall-move-links", master, long_ms)],
            [("stall-move-links", master, long_ms), ("failover", replica, 0)],
            [("failover", replica, 0)],
            [("failover-force", replica, 0)],
            [("new-history", master, 0)],
            [("bump-epoch", master, 0)],
            [("rewrite", master, 0), ("wait", (), rng.choice((0, 250))), ("crash", master, 1)],
            [("save-in-background", master, 0), ("wait", (), rng.choice((0, 250))), ("crash", master, 1)],
            [("cancel-moves", (), 0)],
        ]
    )


def _order(rng: Random, cluster: Cluster, at_ms: int, slots: list[int], drains_percent: int) -> Fault:
    kind = "drain" if rng.randrange(100) < drains_percent else "reshard"
    return Fault(at_ms, kind, (rng.randrange(cluster.nodes),), rng.choice(slots))


def _rounds(
    rng: Random, cluster: Cluster, duration_ms: int, *, drains_percent: int = 0, orders: tuple[str, ...] = ()
) -> list[Fault]:
    """Begin a move in each round, and hit its shards up to three times. ``orders``: further kinds of faults."""
    faults, everybody, slots = [], tuple(range(cluster.nodes)), rng.sample(BUSY_SLOTS, 2)
    for at_ms in range(0, duration_ms, ROUND_MS):
        faults.append(Fault(at_ms, "skew-links", (), rng.choice((0, 0, 30, 300))))
        faults.append(_order(rng, cluster, at_ms, slots, drains_percent))
        states = sorted(rng.choice(rng.choice((_USUAL, _SWITCH))) for _ in range(rng.randint(1, 2)))
        for state in states + [rng.randrange(len(STATES))] * rng.randrange(2):
            faults.append(Fault(at_ms, rng.choice(("await-source", "await-target")), (), state))
            if orders and rng.random() < 0.5:
                kind = rng.choice(orders)
                faults.append(Fault(at_ms, kind, (1,) if kind == "take-over" else (0,)))
            else:
                faults += [Fault(at_ms, *blow) for blow in _blow(rng, cluster)]
        if rng.random() < 0.2:
            faults.append(Fault(at_ms + rng.randrange(ROUND_MS), "empty-slot", (), rng.choice(slots)))
        faults.append(_order(rng, cluster, at_ms + rng.randrange(ROUND_MS), slots, drains_percent))
        repair_ms = at_ms + rng.choice((800, 1500, 1900))
        faults += [Fault(repair_ms, "mend"), Fault(repair_ms, "start", everybody)]
    return faults


def _one_blow(rng: Random, cluster: Cluster, _duration_ms: int, *, drains_percent: int = 20) -> list[Fault]:
    """Hit one move once. It must succeed without an operator."""
    blow = _blow(rng, cluster)
    while blow[0][0] == "cancel-moves":
        blow = _blow(rng, cluster)
    return [
        _order(rng, cluster, 0, list(BUSY_SLOTS), drains_percent),
        Fault(0, "wait", (), 5),  # An ordinary shard can lose the order as it can any write, until a replica has it.
        Fault(0, rng.choice(("await-source", "await-target")), (), rng.choice(_USUAL[1:])),
        *[Fault(0, *fault) for fault in blow],
        Fault(ROUND_MS, "mend"),
        Fault(ROUND_MS, "start", tuple(range(cluster.nodes))),
        Fault(ROUND_MS, "expect-moved", (), 8000),
    ]


def plan_moves(scenario: str, rng: Random, seed: int, duration_ms: int) -> tuple[Shape, Settings, list[Fault]]:
    """Return the shards, the settings and the faults of a seed. Each seed of the stories takes the next one."""
    if scenario == STORY:
        story = list(STORIES.values())[seed % len(STORIES)]
        steps = [*story.before, ("reshard", (1,), BUSY_SLOTS[0]), *story.steps]
        return story.shape, _APART | story.settings, [Fault(0, *step) for step in steps]
    row, shapes = _ROWS[scenario]
    shape = rng.choice(shapes)
    cluster = Cluster(len(shape.modes), shape.replicas_each)
    settings = draw(rng, cluster.masters, without=row.undrawn) | row.settings
    settings.pop("spare_replicas", None)
    faults = [Fault(0, "load-libraries")] if rng.random() < 0.3 else []
    if "maxmemory" in settings:
        settings["maxmemory"] = "2500kb"  # An import keeps a reserve of its own.
        faults.append(Fault(0, "fill-memory", tuple(range(cluster.masters))))
    return shape, settings, faults + row.plan(rng, cluster, duration_ms)


def _row(text: str, plan: Planner, settings: Settings | None = None, duration_ms: int = DURATION_MS) -> Scenario:
    # A move that must succeed needs room at its target.
    undrawn = ("memory",) * (not duration_ms) + ("persistence",) * ("appendonly" in (settings or {}))
    return Scenario(text, plan, settings or {}, (0, 0, 200), duration_ms=duration_ms, undrawn=undrawn)


_ORDINARY: Final = [ORDINARY, ORDINARY, ORDINARY, Shape(("no", "no", "no"), 2)]
_MAJORITIES: Final = [MAJORITIES, MAJORITIES, MAJORITIES, Shape(("yes", "yes", "yes"), 2)]
_MIXED: Final = [Shape(("yes", "no", "no"), 2), Shape(("yes", "yes", "no"), 2)]
_ALL: Final = _ORDINARY * 2 + _MAJORITIES + _MIXED
_FOLLOWING: Final[Settings] = {"cluster_allow_replica_migration": True}
_FORGETFUL: Final[Settings] = {"cluster_blacklist_ttl": 2}

_ROWS: Final[dict[str, tuple[Scenario, list[Shape]]]] = {
    "moves-once": (_row("one fault hits a whole move, which must succeed", _one_blow, duration_ms=0), _ALL),
    "moves-last": (
        _row("a shard gives away all slots, and follows them", partial(_one_blow, drains_percent=100), _FOLLOWING, 0),
        [Shape(("no", "no", "no", "no"), 1)],
    ),
    "moves-plain": (_row("whole moves between ordinary shards, with faults in each state", _rounds), _ORDINARY),
    "moves-everysec": (_row("the same with appendfsync everysec", _rounds, EVERYSEC), _ORDINARY),
    "moves-durable": (_row("the same between durable shards", _rounds), _MAJORITIES),
    "moves-mixed": (_row("the same between ordinary and durable shards", _rounds), _MIXED),
    "moves-drain": (_row("shards give away all slots, and get some back", partial(_rounds, drains_percent=50)), _ALL),
    "moves-flush": (_row("FLUSHALL hits whole moves", partial(_rounds, orders=("flush-master",))), _ALL),
    "moves-forget": (_row("masters forget their peers", partial(_rounds, orders=("forget-peers",)), _FORGETFUL), _ALL),
    "moves-takeover": (_row("takeovers hit whole moves", partial(_rounds, orders=("take-over",))), _ALL),
}
MOVE_SCENARIOS: Final = {name: row for name, (row, _) in _ROWS.items()} | {
    STORY: _row("a short story that needs one rule of whole moves", lambda *_: [], duration_ms=300)
}
