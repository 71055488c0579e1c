"""Letter case, for all of Unicode."""

from __future__ import annotations

from cluster.base.settings import decode_text, encode_text


def caseless(text: str) -> str:
    """Return the form in which texts are equal whatever their case.

    ``str.lower`` chooses between two sigmas by the next letter, and gives İ a second dot. Both would make words miss.
    """
    text = text.lower()
    return text if text.isascii() else text.replace("ς", "\N{GREEK SMALL LETTER SIGMA}").replace("i\u0307", "i")


def caseless_bytes(text: bytes) -> bytes:
    """Return the same for UTF-8. Other bytes stay as they are."""
    return text.lower() if text.isascii() else encode_text(caseless(decode_text(text)))
