"""``python -m cluster.simulation``: its options, its trace, and what it prints for a failure."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from cluster.dialects.table import IN_ALL, VALKEY_9_1
from cluster.simulation.__main__ import main, parser, story_of
from cluster.simulation.story import Story, steps_in, tell

FAILING = "servers 1\r\n\r\nwait 10; kill node0  # Nothing starts it again.\r\nwait 20; expect node0 running\r\n"


def story(seed: int, *words: str, scenario: str = "random") -> Story:
    return story_of(scenario, seed, parser().parse_args(words))


@pytest.fixture
def failing(tmp_path: Path) -> str:
    (tmp_path / "story").write_bytes(FAILING.encode("utf-8-sig"))
    return str(tmp_path / "story")


@pytest.mark.slow
def test_one_seed_gives_one_trace_in_any_process() -> None:
    command = [sys.executable, "-m", "cluster.simulation", "--seed", "3", "--minutes", "0.04", "--trace", "-"]
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONHASHSEED"}

    traces = [subprocess.run(command, env=environment, capture_output=True, check=True).stdout for _ in range(2)]

    assert traces[0] == traces[1]
    assert traces[0].count(b"\n") > 50


def test_the_seed_draws_the_dialect_unless_an_option_names_it() -> None:
    assert {story(seed).settings["compatible_with"] for seed in range(12)} == set(IN_ALL)
    assert {story(seed, "--compatible-with", VALKEY_9_1).settings["compatible_with"] for seed in range(12)} == {
        VALKEY_9_1
    }


def test_options_set_the_length_and_the_sentinels() -> None:
    assert story(1, "--minutes", "1").steps.count("heal") >= 20
    assert any(step.startswith("watch 5") for step in story(0, "--sentinels", "5", scenario="sentinels").steps)


def test_a_failure_is_printed_as_a_test_with_the_steps_that_it_needs(
    failing: str, capsys: pytest.CaptureFixture[str]
) -> None:
    assert main(["--seed", "7", "--story", failing]) == 1

    output = capsys.readouterr().out
    assert "3 of 5 steps are needed" in output
    scope = {"tell": tell, "Story": Story, "steps_in": steps_in}
    exec(output[output.index("def test_seed_7") :], scope)
    with pytest.raises(AssertionError, match="node0 fails the expectation running"):
        scope["test_seed_7"]()


@pytest.mark.slow
def test_several_processes_name_every_seed_that_fails(failing: str) -> None:
    command = [sys.executable, "-m", "cluster.simulation", "4", "6", "--jobs", "2", "--story", failing]

    ended = subprocess.run(command, capture_output=True, text=True, check=False)

    assert ended.returncode == 1
    assert [line.split(",")[0] for line in ended.stdout.splitlines()] == ["seed 4", "seed 5", "2 seeds"]
