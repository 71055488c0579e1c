"""Tests that the how-to pages name only commands, options and error texts that exist."""

from __future__ import annotations

import re
import shlex

import pytest

from cluster.admin.command_line import CommandLineError, parse
from tests.support.pages import REPOSITORY

DIRECTORY = REPOSITORY / "docs" / "how-to"

_CALL = re.compile(r"^ *(?:\$ )?redis-cluster-cli (.*)|`redis-cluster-cli ([^`]*:\d[^`]*)`", re.M)
"""A call in a block of code, or one with an address inside a sentence."""
_FROM_ELSEWHERE = {"Address already in use", "Not all 16384 slots are covered"}
"""The system words the first message, and the CLI puts the number into the second."""


@pytest.mark.ci
def test_the_cli_accepts_every_call() -> None:
    calls = [
        (page.name, re.sub(r"<[^<>]*>", "x", in_block or in_sentence))
        for page in sorted(DIRECTORY.glob("*.md"))
        for in_block, in_sentence in _CALL.findall(page.read_text().replace("\\\n", " "))
    ]
    refused = []
    for name, call in calls:
        try:
            parse(shlex.split(call, comments=True))
        except CommandLineError as error:
            refused.append(f"{name}: {call}: {error}")

    assert len(calls) > 50
    assert refused == []


def test_the_source_has_every_error_text() -> None:
    page = (DIRECTORY / "troubleshooting.md").read_text()
    labels = re.findall(r"^(?:\||###) (`[A-Zi][^|\n]*(?:\| `[^|\n]*)?)", page, re.M)
    texts = {part for label in labels for text in re.findall(r"`([^`]+)`", label) for part in text.split(" … ")}
    source = "".join(path.read_text() for path in (REPOSITORY / "cluster").rglob("*.py"))

    assert len(texts) > 30
    assert {text for text in texts if text not in source} == _FROM_ELSEWHERE
