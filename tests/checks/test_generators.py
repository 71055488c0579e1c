"""The release's gate for the simulator's generators, and the count of deciding clauses."""

import itertools

import pytest

from checks import generators
from checks.clauses import Tally
from tests.conditions.mutants import SWITCH


@pytest.fixture
def seeds(monkeypatch, tmp_path):
    """Let each script take 20 CPU seconds and seed 11 fail. Return the seeds that have run."""
    seeds, clock = [], itertools.count(step=20)
    monkeypatch.setattr(generators, "RECORDS", tmp_path)
    monkeypatch.setattr(generators, "KNOWN_ISSUES", tmp_path / "known-issues.md")
    monkeypatch.setattr(generators, "source_digest", lambda: "first")
    monkeypatch.setattr(generators, "process_time", lambda: next(clock))
    monkeypatch.setattr(
        generators, "failure_of", lambda script: seeds.append(script.seed) or "lost" * (script.seed == 11)
    )
    generators.KNOWN_ISSUES.touch()
    return seeds


def gate(minutes):
    return generators.main(["--minutes", str(minutes), "--seed", "10", "dense-restarts"])


@pytest.mark.parametrize(
    ("listed", "status"),
    [("", 1), ("dense-restarts --seed 11", 0), ("dense-restarts --seed 110", 1), ("dense-durable --seed 11", 1)],
)
def test_gate_fails_unless_known_issues_lists_the_failed_seed_of_that_generator(seeds, capsys, listed, status):
    generators.KNOWN_ISSUES.write_text(f"`python -m cluster.simulation --scenario {listed}` repeats it.")

    assert gate(1) == status

    assert seeds == [10, 11, 12]
    assert "--scenario dense-restarts --seed 11: lost" in capsys.readouterr().out


def test_gate_continues_a_search_and_remembers_its_failures(seeds):
    gate(1)

    assert gate(2) == 1
    assert seeds == [10, 11, 12, 13, 14, 15]


def test_gate_begins_anew_after_a_change_of_the_source(seeds, monkeypatch):
    gate(1)
    monkeypatch.setattr(generators, "source_digest", lambda: "second")

    gate(1)

    assert seeds == [10, 11, 12] * 2


def test_clause_decides_only_if_it_has_had_both_values():
    tally = Tally()
    module = {SWITCH: tally.decide}
    exec(tally.prepare("def fits(n) -> bool:\n    return n > 0 and n < 100", "rule.py"), module)

    assert [module["fits"](n) for n in (-1, 0, 1, 2, 3)] == [False, False, True, True, True]
    assert [tally.decisions(number) for number in range(2)] == [2, 0]
