"""Tests that the relative links of all Markdown files lead to a file, and their anchors to a heading."""

from __future__ import annotations

import functools
import os
import re
from collections import Counter
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.support.pages import REPOSITORY

_NOT_SOURCES = {"build", "dist", "node_modules", "__pycache__"}
_FENCED_CODE = re.compile(r"^ *```.*?^ *```$", re.M | re.S)
_INLINE_CODE = re.compile(r"`[^`]*`")
_RELATIVE_LINK = re.compile(r"\]\((?![a-z]+:)([^)\s]+)\)")


def pages(root: Path) -> Iterator[Path]:
    """Yield the Markdown files, without those of hidden directories, builds and virtual environments."""
    for directory, subfolders, files in os.walk(root):
        subfolders[:] = [
            name
            for name in sorted(subfolders)
            if name[0] != "." and name not in _NOT_SOURCES and not Path(directory, name, "pyvenv.cfg").exists()
        ]
        yield from (Path(directory, name) for name in sorted(files) if name.endswith(".md"))


def prose(page: Path) -> str:
    return _FENCED_CODE.sub("", page.read_text())


@functools.cache
def anchors(page: Path) -> set[str]:
    """Return the anchors of the headings, as GitHub makes them: a repeated one gets -1, -2 and so on."""
    headings = re.findall(r"^#+ (.*)", prose(page), re.M)
    counts = Counter(re.sub(r"[^\w -]", "", heading.lower()).replace(" ", "-") for heading in headings)
    return {f"{name}-{index}" if index else name for name, count in counts.items() for index in range(count)}


def broken_links(root: Path) -> list[str]:
    broken = []
    for page in pages(root):
        for link in _RELATIVE_LINK.findall(_INLINE_CODE.sub("", prose(page))):
            path, _, anchor = link.partition("#")
            target = page.parent / path if path else page
            if not target.exists() or (anchor and target.suffix == ".md" and anchor not in anchors(target)):
                broken.append(f"{page.relative_to(root)}: {link}")
    return broken


@pytest.mark.slow
def test_all_links_resolve() -> None:
    assert REPOSITORY / "docs" / "reference" / "commands.md" in pages(REPOSITORY)
    assert broken_links(REPOSITORY) == []


def test_missing_files_and_headings_are_found(tmp_path: Path) -> None:
    (tmp_path / "a.md").write_text("# Node's `port`\n\n```\n# comment\n```\n")
    (tmp_path / "b.md").write_text(
        "[1](a.md#nodes-port) [`2`](a.md#comment) [3](c.md) [4](#top) [5](https://example.org) `[6](code)`\n"
    )

    assert broken_links(tmp_path) == ["b.md: a.md#comment", "b.md: c.md", "b.md: #top"]
