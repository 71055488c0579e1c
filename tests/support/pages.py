"""Helpers for the tests that generate parts of the manual."""

from __future__ import annotations

import re
from pathlib import Path

REPOSITORY = Path(__file__).resolve().parents[2]

_GENERATED = re.compile(r"(<!-- Generated from [^\n]*\n).*?(<!-- end -->)", re.S)


def cells(*texts: str) -> str:
    """Return a row of a Markdown table."""
    return "| " + " | ".join(text.replace("|", r"\|") for text in texts) + " |"


def title_of(page: Path) -> str:
    """Return the first heading of a page."""
    return page.read_text().partition("\n")[0].removeprefix("# ")


def with_generated(page: str, *parts: str) -> str:
    """Return the page with new text between each ``<!-- Generated from … -->`` and its ``<!-- end -->``."""
    remaining = iter(parts)
    text, count = _GENERATED.subn(lambda match: f"{match[1]}\n{next(remaining)}\n\n{match[2]}", page)
    assert count == len(parts), f"the page marks {count} generated parts instead of {len(parts)}"
    return text
