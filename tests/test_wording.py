"""Keeps retired terms out of the texts that the programs print. docs/reference/glossary.md has the current ones."""

import ast
import re

import pytest

from tests.support.pages import REPOSITORY

RETIRED = re.compile(
    r"(?<![\w-])(?:whole moves?|heirs?|charters?|kept files?|chores?|folders?|planned (?:stop|failover)s?"
    r"|processor time|former self|lenders?|anew|mend|the tool|the copies)(?![\w=-])"
)
SCENARIO_SCRIPTS = ("cluster/simulation/dense/", "cluster/simulation/scripts/", "cluster/simulation/tables/")
"""Their steps and machine names are a language that keeps its words."""


def retired_terms(source: str) -> list[str]:
    """Return the retired terms in strings of three or more words, except docstrings. Shorter ones are names."""
    if not any(RETIRED.search(line.lower()) for line in source.splitlines() if '"' in line):
        return []  # Parsing every file would take several seconds.
    nodes = list(ast.walk(ast.parse(source)))
    docstrings = {node.value for node in nodes if isinstance(node, ast.Expr)}
    texts = [str(node.value) for node in nodes if isinstance(node, ast.Constant) and node not in docstrings]
    return [term for text in texts if text.count(" ") >= 2 for term in RETIRED.findall(text.lower())]


def test_only_messages_are_searched() -> None:
    source = '"""The heir of a node."""\nlog(f"Whole move of {n}", "copy-folder a b", "heir", b"is no folder")'
    assert sorted(retired_terms(source)) == ["folder", "whole move"]


@pytest.mark.ci
def test_messages_use_no_retired_term() -> None:
    paths = [path for package in ("cluster", "hashslot", "tools") for path in (REPOSITORY / package).rglob("*.py")]
    found = {
        name: terms
        for path in paths
        if not (name := path.relative_to(REPOSITORY).as_posix()).startswith(SCENARIO_SCRIPTS)
        and (terms := retired_terms(path.read_text(encoding="utf-8")))
    }
    assert found == {}
