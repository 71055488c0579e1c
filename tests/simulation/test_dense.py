"""The dense generators write valid scripts, and CI runs one of each. A failure names its seed, which this repeats:

python -m cluster.simulation --scenario NAME --seed SEED
"""

from __future__ import annotations

import pytest

from checks.release import steps as release
from cluster.simulation.__main__ import parser, script_of
from cluster.simulation.dense import GENERATORS
from cluster.simulation.scenarios import GENERATED
from cluster.simulation.script import run, validate

OPTIONS = parser().parse_args([])


@pytest.mark.ci
@pytest.mark.parametrize(("seed", "name"), list(enumerate(GENERATORS)))
def test_dense_script_passes_the_checker(seed, name):
    assert run(script_of(name, seed, OPTIONS)).writes > 10


@pytest.mark.slow
@pytest.mark.parametrize("name", GENERATORS)
def test_dense_scripts_are_valid_and_leave_no_choice_to_the_run(name):
    for seed in range(60):
        steps = script_of(name, seed, OPTIONS).steps

        validate(steps)
        assert not [step for step in steps if "|" in step or ".." in step]


@pytest.mark.parametrize("name", GENERATORS)
def test_default_failover_behavior_is_in_half_of_the_scripts_and_default_persistence_in_a_quarter(name):
    scripts = [script_of(name, seed, OPTIONS).steps for seed in range(1000, 1008)]
    by_default = [steps for steps in scripts if "set failover-behavior default" in steps]

    assert len(by_default) == 4
    assert sum("set appendonly no" in steps and "set save" not in " ".join(steps) for steps in by_default) >= 2


def test_release_runs_every_generator():
    assert release.GENERATORS == GENERATED
