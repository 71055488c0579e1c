"""Tests that the manual's commands can be pasted into an interactive zsh, the default shell of macOS."""

from __future__ import annotations

import re

from tests.support.pages import REPOSITORY

_BLOCK = re.compile(r"^ *```(sh|console)\n(.*?)^ *```", re.M | re.S)
_QUOTED = re.compile(r"""'[^']*'|"[^"]*"|\\.""")
_BASH_ONLY = re.compile(r"(^|\s)#|[\w.]\[|\w\?")
"""zsh passes a comment on as arguments, and rejects a pattern that matches no file, such as .[view]."""


def bash_only_commands(page: str) -> list[str]:
    return [
        line
        for kind, block in _BLOCK.findall(page)
        for line in map(str.strip, block.splitlines())
        if (kind == "sh" or line.startswith("$ ")) and _BASH_ONLY.search(_QUOTED.sub("''", line))
    ]


def test_comments_and_unquoted_patterns_are_found() -> None:
    wrong = ["make test  # slow", "pip install .[view]", "curl host/ready?full"]
    assert bash_only_commands("\n".join(["```sh", *wrong, "pip install '.[view]'", "```"])) == wrong


def test_the_manual_has_no_comments_or_unquoted_patterns_in_commands() -> None:
    pages = [page for pattern in ("*.md", "docs/**/*.md", "examples/**/*.md") for page in REPOSITORY.glob(pattern)]
    assert pages
    assert [(page.name, line) for page in pages for line in bash_only_commands(page.read_text())] == []
