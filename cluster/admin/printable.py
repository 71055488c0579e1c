"""Text from users and servers in a form that cannot control a terminal.

Control characters, marks that change the direction of writing, and bytes that are no UTF-8 become ``\\xNN``, byte by
byte. redis-cli reads that form between double quotes.
"""

from __future__ import annotations

import re
from typing import Final

_UNSAFE: Final = r"\x00-\x08\x0b\x0c\x0e-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff"
_IN_TEXT: Final = re.compile(rf"[{_UNSAFE}]|\r(?!\n)")
_IN_NAME: Final = re.compile(rf"[{_UNSAFE}\t\n\r]")


def printable(text: str) -> str:
    """Return a text with escapes for all that is unsafe. Tabs and ends of lines stay."""
    if text.replace("\n", "").isprintable():  # Much faster than the regular expression.
        return text
    return _IN_TEXT.sub(_escape, text)


def printable_name(name: bytes | str) -> str:
    """Return a name with escapes for all that is unsafe, on one line."""
    return _IN_NAME.sub(_escape, name if isinstance(name, str) else name.decode("utf-8", "surrogateescape"))


def _escape(match: re.Match[str]) -> str:
    is_byte = "\udc80" <= match[0] <= "\udcff"
    return "".join(
        f"\\x{byte:02x}" for byte in match[0].encode("utf-8", "surrogateescape" if is_byte else "surrogatepass")
    )
