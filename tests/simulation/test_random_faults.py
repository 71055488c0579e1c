"""The scenarios of the simulator, with a few seeds. After the faults all nodes must agree on a healthy cluster.

The error names the seed. This command repeats a run, with more faults:

    python -m cluster.simulation --scenario NAME --seed SEED --compatible-with redis-7.0
"""

from __future__ import annotations

import os
import subprocess
import sys
from random import Random

import attrs
import pytest

from cluster.dialects.table import IN_ALL, REDIS_7_0, VALKEY_9_1
from cluster.simulation.__main__ import main
from cluster.simulation.configurations import CHOICES, draw
from cluster.simulation.faults import Fault
from cluster.simulation.runs import ALL_SCENARIOS, Run, as_test, failure_of, plan_run, run, shorten
from cluster.simulation.scenarios import Cluster

BROAD = ("sentinels", "operator", "tool", "durable", "moves-mixed", "shared-users")
"""The scenarios that mix many faults. Dense faults, files and the fixed stories have test files of their own."""


def test_a_cluster_survives_random_faults() -> None:
    run(plan_run("random", 1))


@pytest.mark.parametrize(
    "scenario",
    [pytest.param(name, marks=pytest.mark.slow if name in BROAD else pytest.mark.release) for name in ALL_SCENARIOS],
)
def test_a_cluster_survives_the_scenario(scenario: str) -> None:
    run(plan_run(scenario, seed=0))


@pytest.mark.slow
def test_one_seed_gives_one_trace_in_any_process() -> None:
    command = [sys.executable, "-m", "cluster.simulation", "--seed", "3", "--minutes", "0.04", "--trace", "-"]

    traces = [
        subprocess.run(command, env=os.environ | {"PYTHONHASHSEED": seed}, capture_output=True, check=True).stdout
        for seed in ("1", "2")
    ]

    assert traces[0] == traces[1]
    assert traces[0].count(b"\n") > 50


def test_the_seed_draws_the_dialect_unless_an_option_names_it(monkeypatch: pytest.MonkeyPatch) -> None:
    dialects: list[str] = []

    def note(plan: Run, _on_trace: object) -> None:
        dialects.append(str(plan.settings["compatible_with"]))

    monkeypatch.setattr("cluster.simulation.__main__.run", note)
    main(["0", "12"])
    main(["0", "12", "--compatible-with", VALKEY_9_1])

    assert set(dialects[:12]) == set(IN_ALL)
    assert set(dialects[12:]) == {VALKEY_9_1}


@pytest.mark.slow
def test_a_replica_leaves_its_shard_whichever_dialect_the_option_names(capsys: pytest.CaptureFixture[str]) -> None:
    main(["--scenario", "durable-replacements", "--seed", "200088", "--compatible-with", REDIS_7_0, "--trace", "-"])

    trace = capsys.readouterr().out
    assert "FAULT leave-shard" in trace and "wrong number of arguments" not in trace


def test_seeds_draw_every_choice_and_the_defaults_most_often() -> None:
    drawn = [draw(Random(seed), 1) for seed in range(400)]

    for (_, default), *others in CHOICES.values():
        counts = [sum(choice.items() <= settings.items() for settings in drawn) for _, choice in others]
        assert all(0 < count < 240 for count in counts), (default, counts)


def test_a_failing_run_is_shortened_to_the_faults_that_it_needs(monkeypatch: pytest.MonkeyPatch) -> None:
    faults = tuple(Fault(at_ms, "kill", (at_ms % 6,)) for at_ms in range(20))
    plan = Run(7, Cluster(3, 1), faults)
    needed = {faults[3], faults[11]}
    monkeypatch.setattr(
        "cluster.simulation.runs.failure_of", lambda plan: "lost" if needed <= set(plan.faults) else None
    )

    short = shorten(plan)

    assert set(short.faults) == needed
    assert short == attrs.evolve(plan, faults=short.faults)
    source = as_test(short)
    assert "def test_seed_7()" in source
    assert 'Fault(3, "kill", (3,), 0)' in source


def test_a_node_that_lies_about_its_data_is_found(monkeypatch: pytest.MonkeyPatch) -> None:
    """The simulator must fail if a replica is elected while it loads a snapshot."""
    monkeypatch.setattr("cluster.replication.facts.ReplicationFacts.has_complete_data", lambda _self, _now_ms: True)
    faults = (Fault(1500, "new-history", (0,)), Fault(2600, "kill", (0,)))  # The snapshot has arrived by then.

    failure = failure_of(Run(1, Cluster(3, 1), faults, 4500, load_ms=4000))

    assert failure is not None
    assert "became master without a complete data set" in failure
