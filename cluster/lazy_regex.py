"""``re.compile`` for a constant that most nodes never use. Compiling takes 0.2 ms, and waits for the first use."""

from __future__ import annotations

import re
from typing import TYPE_CHECKING, Any

__all__ = ["regex"]


class _LazyPattern:
    """Has the methods of ``re.Pattern``. The functions of ``re`` do not accept it."""

    def __init__(self, pattern: Any, flags: int = 0) -> None:
        self._arguments = pattern, flags

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        member = vars(self)[name] = getattr(re.compile(*self._arguments), name)
        return member


if TYPE_CHECKING:
    from re import compile as regex
else:
    regex = _LazyPattern
