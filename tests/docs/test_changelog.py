"""Tests of the changelog's structure."""

import re

import cluster
from tests.support.pages import REPOSITORY


def test_the_changelog_begins_with_this_version() -> None:
    newest = next(line for line in (REPOSITORY / "CHANGELOG.md").read_text().splitlines() if line.startswith("## "))
    assert re.fullmatch(rf"## {re.escape(cluster.__version__)} \((\d{{4}}-\d\d-\d\d|unreleased)\)", newest)


def test_each_release_begins_with_three_lines_of_summary() -> None:
    summaries = dict(re.findall(r"^## (\S+).*\n\n((?:\w.*\n|`.*\n)*)", (REPOSITORY / "CHANGELOG.md").read_text(), re.M))

    assert cluster.__version__ in summaries
    assert [version for version, summary in summaries.items() if summary.count("\n") != 3] == []
