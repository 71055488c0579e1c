"""Tests of the plugins in tests/support and of the rules in conftest.py, with small suites in their own processes."""

from __future__ import annotations

import os
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY

SAMPLED = {f"sampled[{number}]" for number in range(40)}
TIERS = {
    "tests/interop/test_kills.py": """
import pytest
from tests.support.examples import scaled

def test_kill(): print(f"{scaled(1000)} kills")

@pytest.mark.parametrize("nodes", [pytest.param("ours", marks=pytest.mark.story)])
def test_story(nodes): pass
""",
    "tests/test_sample.py": """
import pytest
pytestmark = pytest.mark.slow
open("imported", "w").close()

@pytest.mark.parametrize("number", range(40))
def test_sampled(number): pass
""",
    "tests/test_sizes.py": """
import pytest, subprocess
from tests.support.examples import scaled

@pytest.mark.ci
@pytest.mark.scaled
def test_size(): subprocess.run(["echo", f"size {scaled(1000)}"])
""",
    "tests/test_units.py": """
import hypothesis, pytest, subprocess, time
from hypothesis import strategies
from tests.support.servers import OurNode

def test_unit(): pass

def test_node(): OurNode().start()

def test_program(): subprocess.run(["true"])

def test_costly():
    until = time.process_time() + 0.6
    while time.process_time() < until: pass

@hypothesis.given(strategies.none())
def test_property(nothing): print(f"{hypothesis.settings().max_examples} examples")

@pytest.mark.ci
def test_skipped(): pytest.skip("no program")

@pytest.mark.release
def test_release(): pass

@pytest.mark.release(except_for=["usual"])
@pytest.mark.parametrize("variant", ["usual", "rare"])
def test_variant(variant): pass
""",
}
SHARED_STATE = {
    "tests/test_state.py": """
import os, pytest, threading, time
from cluster.base import clock
from tests.support.costs import counted_calls
from tests.support.sessions import ServerHarness

SEEN = []

def test_leaves_a_variable(): os.environ["LEFT"] = "1"

def test_leaves_a_server():
    SEEN.append(ServerHarness())
    threading.Thread(target=time.sleep, args=[600], daemon=True).start()

def test_after_them():
    assert "LEFT" not in os.environ
    assert clock.SOURCE.unix_ns is time.time_ns

def test_counts_without_marker():
    with counted_calls(): pass

@pytest.mark.isolated
def test_exits(): os._exit(7)

@pytest.mark.isolated
@pytest.mark.parametrize("number", [0, 1])
def test_alone(number):
    assert SEEN == list(range(number)) and threading.active_count() == 1
    SEEN.append(number)
    with counted_calls(): pass

@pytest.mark.isolated
def test_fails(): assert 1 + 1 == 3

@pytest.mark.isolated
@pytest.mark.timeout(1)
def test_hangs(): threading.Event().wait()

@pytest.mark.isolated
def test_after_a_timeout(): assert not SEEN
""",
    "tests/test_then.py": "def test_another_file(): pass",
}
WORKERS = {
    "tests/test_dies.py": """
import os, warnings

def test_warns(): warnings.warn("take care")

def test_kills_its_worker(): os._exit(9)

def test_fails_after_that(): assert 2 + 2 == 5
""",
}
LEFTOVER = """
import pytest
from tests.support.processes import spawn

@pytest.mark.ci
def test_leaves_a_process(tmp_path): spawn(["sleep", "600"], cwd=tmp_path, log=tmp_path / "log")
"""


def run_suite(directory: Path, files: dict[str, str], *words: str, ci: str = "") -> str:
    (directory / "pytest.ini").write_text("[pytest]\ntestpaths = tests\naddopts = --import-mode=importlib\n")
    for name, text in files.items():
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(text)
    command = [sys.executable, "-P", "-m", "pytest", "-p", "tests.conftest", "-qsrA", "--tb=line", *words]
    environment = os.environ | {"PYTHONPATH": str(REPOSITORY), "CI": ci, "PYTEST_ADDOPTS": ""}
    environment["HYPOTHESIS_STORAGE_DIRECTORY"] = str(REPOSITORY / ".hypothesis")  # Or it parses all modules anew.
    return subprocess.run(command, cwd=directory, env=environment, capture_output=True, text=True, check=False).stdout


def names_with(result: str, output: str) -> set[str]:
    return {line.split()[1].partition("::test_")[2] for line in output.splitlines() if line.startswith(result)}


@pytest.mark.slow
def test_the_first_tier_has_few_examples_and_a_budget(tmp_path: Path) -> None:
    output = run_suite(tmp_path, TIERS, "--durations=1")

    assert names_with("PASSED", output) == {"unit", "costly", "property", "story[ours]", "variant[usual]"}
    assert names_with("FAILED", output) == {"node", "program"}
    assert "must not start a process" in output
    assert re.search(r"^\d+\.\d s tests/test_units.py::test_costly$", output, re.MULTILINE)
    assert "10 examples" in output
    assert not (tmp_path / "imported").exists()


@pytest.mark.slow
def test_the_later_tiers_run_the_rest_and_no_skip_passes_in_ci(tmp_path: Path) -> None:
    broken = {
        "tests/test_skipped.py": "import pytest; pytest.importorskip('no_such_module')",
        "tests/test_renamed.py": "import pytest\n@pytest.mark.release(except_for=['old'])\ndef test_renamed(): pass",
    }

    third = run_suite(tmp_path, TIERS, "--tier", "release")
    second = run_suite(tmp_path, TIERS | broken, "--tier", "test-all", "--continue-on-collection-errors", ci="true")

    sample = names_with("PASSED", second) & SAMPLED
    assert 0 < len(sample) < len(SAMPLED) / 2
    assert names_with("PASSED", second) == {"kill", "size"} | sample
    assert names_with("FAILED", second) == {"skipped"}
    assert "ERROR tests/test_skipped.py" in second
    assert "ERROR tests/test_renamed.py" in second
    assert "--sample " in second
    assert "size 250" in second
    assert names_with("PASSED", third) == {"property", "size", "release", "variant[rare]"} | SAMPLED
    assert "100 examples" in third
    assert "size 1000" in third


@pytest.mark.release
def test_a_run_for_another_build_has_only_the_tests_with_servers(tmp_path: Path) -> None:
    output = run_suite(tmp_path, TIERS, "--tier", "test-all", "--only-servers", "--hypothesis-profile=default")

    assert names_with("PASSED", output) == {"kill"}
    assert "1000 kills" in output


@pytest.mark.ci
def test_no_test_sees_the_state_of_another(tmp_path: Path) -> None:
    output = run_suite(tmp_path, SHARED_STATE, "tests")

    assert names_with("ERROR", output) == {"leaves_a_variable"}
    assert "left global state changed: os.environ (LEFT)" in output
    assert names_with("FAILED", output) == {"counts_without_marker", "exits", "fails", "hangs"}
    assert "has ended with status 7" in output
    assert {"after_them", "alone[0]", "alone[1]", "after_a_timeout", "another_file"} <= names_with("PASSED", output)


@pytest.mark.ci
def test_forked_workers_report_each_result_and_their_own_deaths(tmp_path: Path) -> None:
    output = run_suite(tmp_path, WORKERS | {"tests/test_leftover.py": LEFTOVER}, "--workers=2", "tests")

    assert names_with("PASSED", output) == {"warns", "leaves_a_process"}
    assert names_with("FAILED", output) == {"kills_its_worker", "fails_after_that"}
    assert "in this test, a worker has ended with status 9" in output
    assert "assert (2 + 2) == 5" in output
    assert "UserWarning: take care" in output
    assert "processes left behind by tests" in output
    assert "ERROR worker" in output
