"""Tests of the tool that generates mutants."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.conditions.files import TESTS
from tests.conditions.mutants import Switch
from tests.support.servers import REPOSITORY

RULE = "def may_erase(is_copied, is_old):\n    return is_copied and is_old\n"


def test_the_files_of_the_table_exist() -> None:
    names = [name for path, tests in TESTS.items() for name in (path, *tests)]

    assert [name for name in names if not (REPOSITORY / name).is_file()] == []


@pytest.mark.parametrize(
    ("body", "conditions"),
    [
        ("if a and not (b or c < 1): pass", ["a", "b", "c < 1"]),
        ("x = [a for a in b if a.c] if d else 0", ["a.c", "d"]),
        ("x = a or 'default'", ["a"]),
        ("is_x = a or b", ["a", "b"]),
        ("return a()", ["a()"]),
        ("while True: assert a < b", []),
    ],
)
def test_the_conditions_of_a_function(body: str, conditions: list[str]) -> None:
    switch = Switch()
    switch.prepare(f"TOP = 1 < 2\ndef f() -> bool:\n    {body}\n", "rule.py")

    assert [condition.text for condition in switch.conditions] == conditions


@pytest.mark.slow
@pytest.mark.parametrize(
    ("claim", "status", "survivors"),
    [
        ("not may_erase(False, True)", 0, []),
        ("True", 1, ["rule.py:2: is_copied -> always true"]),
        ("False", 2, []),
    ],
)
def test_a_condition_without_a_test_survives(tmp_path: Path, claim: str, status: int, survivors: list[str]) -> None:
    (tmp_path / "rule.py").write_text(RULE)
    test = f"def test():\n    assert may_erase(True, True) and not may_erase(True, False) and {claim}\n"
    (tmp_path / "test_rule.py").write_text(f"from rule import may_erase\n{test}")
    program = "from tests.conditions.__main__ import *; sys.exit(try_files({'rule.py': ['test_rule.py']}))"
    environment = os.environ | {"PYTHONPATH": str(REPOSITORY), "PYTEST_DISABLE_PLUGIN_AUTOLOAD": "1"}

    done = subprocess.run(
        [sys.executable, "-c", program], cwd=tmp_path, env=environment, capture_output=True, text=True, check=False
    )

    assert [line for line in done.stdout.splitlines() if line.startswith("rule.py:")] == survivors
    assert done.returncode == status
