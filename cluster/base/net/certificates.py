"""Reads the fields of an X.509 certificate (RFC 5280, 4.1) that ``ssl`` reports only for a verified peer."""

from __future__ import annotations

import calendar
import re
from typing import Final, NamedTuple

_VERSION_TAG: Final = 0xA0
_TIME: Final = re.compile(rb"(\d\d|\d{4})(\d\d)(\d\d)(\d\d)(\d\d)(\d\d)Z")


class Certificate(NamedTuple):
    """The serial number, in OpenSSL's hexadecimal notation, and the validity period."""

    serial: str
    start_unix_s: int
    end_unix_s: int


def parse_certificate(der: bytes) -> Certificate | None:
    """Return None if the bytes are no certificate in DER."""
    try:
        signed = _elements(_elements(_elements(der)[0][1])[0][1])
        serial, _algorithm, _issuer, validity, *_ = (content for tag, content in signed if tag != _VERSION_TAG)
        start, end = (_unix_s(content) for _, content in _elements(validity))
    except (IndexError, ValueError):
        return None
    number = int.from_bytes(serial, signed=True)
    digits = abs(number).to_bytes(len(serial)).lstrip(b"\0").hex().upper() or "0"
    return Certificate("-" + digits if number < 0 else digits, start, end)


def end_unix_s(der: bytes) -> int | None:
    """Return the notAfter of a certificate in DER as Unix time, or None if the bytes are no certificate."""
    certificate = parse_certificate(der)
    return None if certificate is None else certificate.end_unix_s


def _unix_s(text: bytes) -> int:
    found = _TIME.fullmatch(text)
    if found is None:
        raise ValueError(text)
    year, *rest = map(int, found.groups())
    if len(found[1]) == 2:
        year += 2000 if year < 50 else 1900
    return calendar.timegm((year, *rest))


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
