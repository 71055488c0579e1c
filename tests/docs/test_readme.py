"""Tests that the README's map of the code matches the code."""

import re

from tests.support.pages import REPOSITORY

README = (REPOSITORY / "README.md").read_text()


def test_map_lists_every_directory_of_the_package():
    directories = [path.parent.name for path in REPOSITORY.glob("cluster/*/__init__.py")]

    assert sorted(re.findall(r"^\| `(\w+)/` \|", README, re.M)) == sorted(directories)


def test_each_of_the_six_rules_links_to_the_file_that_defines_it():
    rules = re.findall(r"\[`(\w+)`\]\((cluster/\S+\.py)\)", README)

    assert len(rules) == 6
    assert [name for name, path in rules if f"\ndef {name}(" not in (REPOSITORY / path).read_text()] == []
