"""Tests of docs/reference/builds.md, whose figure for pip other pages repeat."""

import re

import pytest

from tests.support.servers import REPOSITORY


@pytest.mark.parametrize("page", ["README.md", "docs/start/install.md", "docs/start/first-test.md"])
def test_a_page_repeats_the_measured_cost_of_compiling(page: str) -> None:
    table = (REPOSITORY / "docs/reference/builds.md").read_text()
    [measured] = re.findall(r"^\| pip, `make compiled` \| (\d+) s \|", table, re.MULTILINE)

    assert re.findall(r"\[(\d+) s of processor time\]\(\S*builds\.md", (REPOSITORY / page).read_text()) == [measured]
