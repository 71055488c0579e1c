"""Reading of integers in configuration files, INFO and hello messages, as C's ``atoi()`` does."""

from __future__ import annotations

import re
from typing import Final

_LEADING: Final = re.compile(r"\s*([+-]?\d{1,20})", re.ASCII)


def leading_integer(text: str) -> int:
    """Return the integer at the beginning of a text, or 0 if there is none."""
    match = _LEADING.match(text)
    return int(match.group(1)) if match else 0
