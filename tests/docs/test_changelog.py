"""Test of the changelog's first heading."""

import re

import cluster
from tests.support.pages import REPOSITORY


def test_the_changelog_begins_with_this_version() -> None:
    newest = next(line for line in (REPOSITORY / "CHANGELOG.md").read_text().splitlines() if line.startswith("## "))
    assert re.fullmatch(rf"## {re.escape(cluster.__version__)} \((\d{{4}}-\d\d-\d\d|unreleased)\)", newest)
