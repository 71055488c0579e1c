"""The tutorial for tests of applications, typed from its page."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.tutorials import Terminal


@pytest.mark.slow
def test_the_first_test(tmp_path: Path) -> None:
    Terminal(tmp_path).type_page("docs/start/first-test.md")
