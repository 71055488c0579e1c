"""The list of mutations fits the source, so that ``make mutations`` can run at any time."""

from __future__ import annotations

from unittest.mock import Mock

import attrs
import pytest

from cluster.simulation.scenarios import SCENARIOS
from tests.simulation.mutations import MUTATIONS, ROOT, Mutation
from tests.simulation.mutations import __main__ as command


def test_there_are_enough_mutations_with_different_names() -> None:
    assert len({mutation.name for mutation in MUTATIONS}) == len(MUTATIONS) >= 40


def test_each_mutation_changes_one_place() -> None:
    assert [each.name for each in MUTATIONS if (ROOT / each.file).read_text().count(each.old) != 1] == []


@pytest.mark.slow
@pytest.mark.parametrize("mutation", MUTATIONS, ids=lambda mutation: mutation.name)
def test_the_mutation_leaves_valid_code(mutation: Mutation) -> None:
    source = (ROOT / mutation.file).read_text()

    compile(source.replace(mutation.old, mutation.new), mutation.file, "exec")


def test_the_rows_name_scenarios_and_tests_that_exist() -> None:
    assert {mutation.scenario for mutation in MUTATIONS} <= set(SCENARIOS)
    for file, _, name in (mutation.test.partition("::") for mutation in MUTATIONS if mutation.test):
        assert f"\ndef {name}(" in (ROOT / file).read_text()


@pytest.mark.slow
def test_a_mutant_that_cannot_start_has_found_nothing(
    monkeypatch: pytest.MonkeyPatch, capsys: pytest.CaptureFixture[str]
) -> None:
    row = Mutation("broken", "cluster/simulation/__main__.py", "import argparse\n", "import no_such_module\n", "")
    monkeypatch.setattr(command, "MUTATIONS", [row])

    assert command.main(["--jobs", "1"]) == 1

    assert "NOT FOUND: the simulator has ended without a failed seed" in capsys.readouterr().out


@pytest.mark.parametrize(
    "error", ["NameError: name 'gone' is not defined", "AttributeError: 'Node' object has no attribute 'gone'"]
)
def test_a_seed_that_meets_an_undefined_name_has_found_nothing(error: str) -> None:
    failure = f"seed 0, scenario random: {error}"

    assert command.objection(MUTATIONS[0], failure) == "the mutated code cannot run"


def test_a_seed_that_fails_without_the_mutation_has_found_nothing(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("cluster.simulation.__main__.run", Mock(side_effect=AssertionError))
    failure = "seed 987654, scenario random: AssertionError: a write is lost"

    assert command.objection(MUTATIONS[0], failure) == "this run fails without the mutation too"


def test_a_test_that_cannot_start_has_found_nothing() -> None:
    row = attrs.evolve(MUTATIONS[0], test="tests/test_gone.py")

    assert command.objection(row, "exit code 4, 'not found'") == "pytest has ended without a failed test"
