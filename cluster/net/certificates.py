"""Reads the expiry date of an X.509 certificate (RFC 5280, 4.1), which ``ssl`` reports only for a verified peer."""

from __future__ import annotations

import calendar
import re
from typing import Final

_VERSION_TAG: Final = 0xA0
_TIME: Final = re.compile(rb"(\d\d|\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)Z")


def end_unix_s(der: bytes) -> int | None:
    """Return the notAfter of a certificate in DER as Unix time, or None if the bytes are no certificate."""
    try:
        signed = _elements(_elements(_elements(der)[0][1])[0][1])
        _, validity = signed[4 if signed[0][0] == _VERSION_TAG else 3]
        found = _TIME.fullmatch(_elements(validity)[1][1])
        if found is None:
            return None
        year, *rest = map(int, found.groups())
        if len(found[1]) == 2:
            year += 2000 if year < 50 else 1900
        return calendar.timegm((year, *rest))
    except (IndexError, ValueError):
        return None


def _elements(der: bytes) -> list[tuple[int, bytes]]:
    """Return the tag and the content of each element of one level."""
    elements, at = [], 0
    while at < len(der):
        tag, size, at = der[at], der[at + 1], at + 2
        if size > 0x7F:  # The lower bits count the bytes of the size.
            size, at = int.from_bytes(der[at : at + size - 0x80]), at + size - 0x80
        elements.append((tag, der[at : at + size]))
        at += size
    return elements
