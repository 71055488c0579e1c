"""Tests of the limits in docs/reference/limits.md: each row is exceeded once, under a cap on memory and work.

The modules of tests/limits/ register a function for each row, by subject.
"""

from __future__ import annotations

import importlib
from collections.abc import Iterator

import pytest

from tests.limits.rows import CAPPED, QUICK_ROWS, ROWS, TRIES, capped
from tests.support.sessions import ServerHarness

for _subject in ("commands", "connections", "documents", "files", "metrics", "other_nodes", "search"):
    pytest.register_assert_rewrite(f"tests.limits.{_subject}")
    importlib.import_module(f"tests.limits.{_subject}")


@pytest.fixture(autouse=True, scope="module")
def warmed_up() -> Iterator[None]:
    """Load what the first request or the first damaged value needs, so that it does not count as memory."""
    with ServerHarness() as bench:
        bench.connect().ask("EVAL", "return cjson.encode({1})", 0)
        yield


def test_every_row_is_tried() -> None:
    assert sorted(TRIES) == sorted(ROWS)


@pytest.mark.isolated
@pytest.mark.parametrize("name", ROWS)
def test_beyond_the_limit(name: str) -> None:
    """A try that needs much preparation measures only its refusal. Any other one is measured as a whole."""
    CAPPED.clear()
    TRIES[name]()
    if name in QUICK_ROWS and not CAPPED:
        capped(TRIES[name])
    CAPPED.clear()
