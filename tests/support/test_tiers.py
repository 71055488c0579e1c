"""Tests of tiers.py and of the rules in conftest.py, with a small suite in a process of its own."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY

SUITE = {
    "pytest.ini": "[pytest]\ntestpaths = tests\naddopts = --import-mode=importlib\n",
    "tests/chaos/test_kills.py": """
import pytest
from tests.support.examples import scaled

def test_kill(): print(f"{scaled(1000)} kills")

@pytest.mark.story
def test_story(): pass
""",
    "tests/test_units.py": """
import hypothesis, pytest
from hypothesis import strategies
from tests.support.examples import scaled
from tests.support.servers import RealRedis

def test_unit(): pass

def test_unmarked(): RealRedis()

@hypothesis.given(strategies.none())
def test_property(nothing): print(f"{hypothesis.settings().max_examples} examples")

@pytest.mark.slow
def test_slow(): pytest.skip("no program")

@pytest.mark.slow
@pytest.mark.scaled
def test_size(): print(f"size {scaled(1000)}")

@pytest.mark.release
def test_release(): pass

@pytest.mark.release(except_for=["usual"])
@pytest.mark.parametrize("variant", ["usual", "rare"])
def test_variant(variant): pass
""",
}


def run_suite(directory: Path, *words: str, ci: str = "") -> str:
    for name, text in SUITE.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    command = [sys.executable, "-P", "-m", "pytest", "-p", "tests.conftest", "-qsrA", "--tb=line", *words]
    environment = os.environ | {"PYTHONPATH": str(REPOSITORY), "CI": ci, "PYTEST_ADDOPTS": ""}
    environment["HYPOTHESIS_STORAGE_DIRECTORY"] = str(REPOSITORY / ".hypothesis")  # Or it parses all modules anew.
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False).stdout


def names_with(result: str, output: str) -> set[str]:
    return {line.split()[1].partition("::test_")[2] for line in output.splitlines() if line.startswith(result)}


@pytest.mark.slow
def test_the_first_tier_has_few_examples_and_no_real_server(tmp_path: Path) -> None:
    output = run_suite(tmp_path)

    assert names_with("PASSED", output) == {"unit", "property", "story", "variant[usual]"}
    assert names_with("FAILED", output) == {"unmarked"}
    assert "mark it with real_redis" in output
    assert "10 examples" in output


@pytest.mark.slow
def test_the_second_tier_has_the_rest_and_larger_sizes_and_no_skip_passes_in_ci(tmp_path: Path) -> None:
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/test_skipped.py").write_text("import pytest; pytest.importorskip('no_such_module')")
    (tmp_path / "tests/test_renamed.py").write_text(
        "import pytest\n@pytest.mark.release(except_for=['old'])\ndef test_renamed(): pass"
    )

    output = run_suite(tmp_path, "--tier", "test-all", "--continue-on-collection-errors", ci="true")

    assert names_with("PASSED", output) == {"kill", "size", "story"}
    assert names_with("FAILED", output) == {"slow"}
    assert "ERROR tests/test_skipped.py" in output
    assert "ERROR tests/test_renamed.py" in output
    assert "size 250" in output


@pytest.mark.slow
def test_the_third_tier_has_all_examples_and_the_full_sizes(tmp_path: Path) -> None:
    output = run_suite(tmp_path, "--tier", "release")

    assert names_with("PASSED", output) == {"property", "size", "release", "variant[rare]"}
    assert "100 examples" in output
    assert "size 1000" in output


@pytest.mark.release
def test_a_run_for_another_build_has_only_the_tests_with_servers(tmp_path: Path) -> None:
    output = run_suite(tmp_path, "--tier", "test-all", "--only-servers", "--hypothesis-profile=default")

    assert names_with("PASSED", output) == {"kill", "story"}
    assert "1000 kills" in output
