"""The tutorials for tests of applications, typed from their pages."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.support.tutorials import Terminal


@pytest.mark.slow
def test_the_first_test(tmp_path: Path) -> None:
    Terminal(tmp_path).type_page("docs/start/first-test.md")


@pytest.mark.slow
@pytest.mark.real_redis
def test_faults_in_real_redis(tmp_path: Path) -> None:
    Terminal(tmp_path).type_page("docs/start/real-redis.md")
