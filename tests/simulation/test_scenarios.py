"""Every fixed script, and some drawn ones. A failure names its seed, which this command repeats:

python -m cluster.simulation --scenario NAME --seed SEED
"""

from __future__ import annotations

import pytest

from cluster.simulation.__main__ import parser, script_of
from cluster.simulation.scenarios import DEFAULT, SCENARIOS
from cluster.simulation.script import run


def is_variant(scripts: tuple[str, ...], seed: int) -> bool:
    """Return whether an earlier script of the scenario has the same comment, and so tests the same rule."""
    *earlier, comment = (script.strip().partition("\n")[0] for script in scripts[: seed + 1])
    return comment.startswith("#") and comment in earlier


AVAILABILITY = (
    *("crashes-of-most", "crashes-with-rivals", "crashes-without-replicas", "false-alarms", "flapping-link"),
    *("lost-cache", "partial-partition", "sentinel-lost-cache", "stale-fail-flags", "members-bootstrap"),
    *("members-in-time", "members-lost-shard", "members-updates-0", "members-updates-3", "members-updates-8"),
)
"""Prefixes of the cases whose subject is availability. CI samples them."""
TESTED_ELSEWHERE = ("durable-", "moves-rules", "half-the-masters", "late-candidate", "shared-users-durable")
"""Prefixes of the cases whose rules have other tests that CI always runs. CI samples them too."""
EXCEPTIONS = (
    *("durable-full-syncs-1", "durable-histories-0", "durable-impostor-0", "durable-moved-master-0"),
    *("durable-rivals-4", "durable-storage-1", "durable-switch-missed-3", "durable-takeovers-2", "durable-takeovers-4"),
    *("moves-rules-0", "moves-rules-13", "moves-rules-17", "moves-rules-20", "moves-rules-25", "moves-rules-29"),
    "moves-rules-30",
)
"""The cases with these prefixes that CI always runs, because another test may not cover their rule."""


def marker_of(name: str, seed: int) -> pytest.MarkDecorator:
    if is_variant(SCENARIOS[name].scripts, seed):
        return pytest.mark.release
    case = f"{name}-{seed}"
    is_sampled = case.startswith(AVAILABILITY + TESTED_ELSEWHERE) and case not in EXCEPTIONS
    return pytest.mark.slow if is_sampled else pytest.mark.ci


FIXED = [
    pytest.param(name, seed, marks=marker_of(name, seed))
    for name, scenario in SCENARIOS.items()
    for seed in range(len(scenario.scripts))
]
DRAWN = [name for name, scenario in SCENARIOS.items() if not scenario.scripts]
LATER_SEEDS = [pytest.param(seed, marks=pytest.mark.release) for seed in range(1, 10)]


def duration_ms(scenario: str, seed: int) -> int:
    """Run a seed as the command does, and return its virtual time."""
    return run(script_of(scenario, seed, parser().parse_args([]))).duration_ms


@pytest.mark.ci
@pytest.mark.parametrize("seed", [0, *LATER_SEEDS])
def test_the_checker_accepts_a_generated_script(seed: int) -> None:
    assert duration_ms(DEFAULT, seed) > 1000


@pytest.mark.parametrize(("scenario", "seed"), FIXED)
def test_the_checker_accepts_the_fixed_script(scenario: str, seed: int) -> None:
    assert duration_ms(scenario, seed) > 0


@pytest.mark.release
@pytest.mark.parametrize("scenario", DRAWN)
def test_the_checker_accepts_a_script_from_a_part_of_the_tables(scenario: str) -> None:
    assert duration_ms(scenario, 0) > 0
