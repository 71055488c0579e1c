"""Every invariant of ARCHITECTURE.md names a test that CI always runs."""

import importlib
import re

import pytest

from tests.support.pages import REPOSITORY
from tests.support.tiers import is_always_in_ci

pytestmark = pytest.mark.ci

SECTION = (REPOSITORY / "ARCHITECTURE.md").read_text().partition("## Invariants")[2].partition("\n## ")[0]


def markers_of(owner):
    marks = getattr(owner, "pytestmark", [])
    return {mark.name for mark in (marks if isinstance(marks, list) else [marks])}


def test_ci_always_runs_a_test_of_each_invariant():
    _heading, *rows = re.findall(r"^\| .*", SECTION, re.MULTILINE)
    assert rows
    for row in rows:
        tests = re.findall(r"`([\w/]+)\.py::(\w+)`", row)
        assert tests or "contracts in `.importlinter`" in row, row
        for path, name in tests:
            module = importlib.import_module(f"tests.{path.replace('/', '.')}")
            assert is_always_in_ci(markers_of(module) | markers_of(getattr(module, name))), name
