"""Stories: a seed draws a list of rows, and one function runs any such list.

Use         ``tell(7, draw(7))``, or ``tell(0, ["ordinary"] * 3 + ["snapshots", "queue", "kill", "reshard"])``.
Order       Set-ups and workloads hold for the whole story. Each fault begins an *episode* with the chores behind it.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from contextlib import closing, contextmanager
from random import Random
from typing import Final

from cluster.simulation.machines.server import Configuration
from cluster.simulation.swarm.chores import CHORES
from cluster.simulation.swarm.exclusions import may_draw
from cluster.simulation.swarm.faults import FAULTS
from cluster.simulation.swarm.judge import Judge
from cluster.simulation.swarm.setups import FILES, OPTIONS, SHARDS
from cluster.simulation.swarm.workloads import WORKLOADS
from cluster.simulation.swarm.world import World

SETUPS: Final = FILES | OPTIONS
EPISODES: Final = 3


def draw(seed: int) -> tuple[str, ...]:
    """Return the story of a seed: three shards, of which the first is ordinary, and some rows of each table."""
    rng = Random(f"swarm {seed}")

    def allowed(rows: list[str], more: Callable[[], list[str]]) -> list[str]:
        while True:
            drawn = more()
            if may_draw([*rows, *drawn]):
                return drawn

    def setup() -> list[str]:
        shards = ["ordinary", *rng.choices(list(SHARDS), (2, 1, 1), k=2)]
        options = [name for name in OPTIONS if rng.random() < 0.35]
        return [*shards, rng.choice(list(FILES)), *options, *rng.sample(list(WORKLOADS), rng.randint(2, 3))]

    def episode() -> list[str]:
        (fault,) = rng.choices(list(FAULTS), [row.weight for row in FAULTS.values()])
        chores = FAULTS[fault].chores or list(CHORES)
        return [fault, *rng.choices(chores, [CHORES[name].weight for name in chores], k=rng.randint(1, 2))]

    first = allowed([], setup)
    return (*first, *(name for _ in range(EPISODES) for name in allowed(first, episode)))


def tell(
    seed: int,
    rows: Sequence[str],
    settings: Configuration | None = None,
    on_trace: Callable[[str], None] | None = None,
) -> Judge:
    """Run a story, and return its judge. Raises AssertionError, which names the seed and the rows."""
    if unknown := set(rows).difference(SHARDS, SETUPS, WORKLOADS, CHORES, FAULTS):
        raise ValueError(f"no table has the rows {sorted(unknown)}")
    with closing(World(seed, on_trace)) as world:
        try:
            _run(world, rows, settings or {})
        except Exception as failure:
            raise AssertionError(f"{failure!s}\nseed {seed}, rows: {' '.join(rows)}") from failure
    return world.judge


def _run(world: World, rows: Sequence[str], settings: Configuration) -> None:
    world.trace("world", f"ROWS {' '.join(rows)}")
    shards, setups = (
        [SHARDS[name] for name in rows if name in SHARDS],
        [SETUPS[name] for name in rows if name in SETUPS],
    )
    world.start(shards, setups, settings)
    for name in rows:
        if name in WORKLOADS:
            world.add_clients(name, WORKLOADS[name])
    for fault, *chores in _episodes(rows):
        world.run(world.rng.randint(300, 1000))
        world.trace("world", f"EPISODE {fault}")
        with contextmanager(FAULTS[fault].around)(world):
            for chore in chores:
                world.trace("world", f"CHORE {chore}")
                CHORES[chore].perform(world)
                world.check()
                world.run(world.rng.randrange(500))
        world.check()


def _episodes(rows: Sequence[str]) -> list[list[str]]:
    episodes: list[list[str]] = []
    for name in rows:
        if name in FAULTS:
            episodes.append([name])
        elif name in CHORES:
            episodes = episodes or [["no-fault"]]
            episodes[-1].append(name)
    return episodes
