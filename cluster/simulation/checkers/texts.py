"""Values as the checker's messages show them."""

import reprlib
from typing import Final

_SHORT: Final = reprlib.Repr()
_SHORT.maxother = 70
short: Final = _SHORT.repr
"""Return the beginning and the end of a value's text."""
