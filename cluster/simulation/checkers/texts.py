"""Values as the checker's messages show them."""

import reprlib
from typing import Final

_SHORT: Final = reprlib.Repr()
_SHORT.maxother = 70


def short(value: object) -> str:
    """Return the beginning and the end of a value's text."""
    return _SHORT.repr(value)
