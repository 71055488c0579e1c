"""Text in double quotes, as in MONITOR, configuration files and the AOF's manifest (``sdscatrepr`` in sds.c).

``split_inline`` in cluster.base.resp.parser reads it.
"""

from __future__ import annotations

_PLAIN = bytes(byte for byte in range(32, 127) if byte not in b'\\"')


def quote(value: bytes) -> bytes:
    """Return ``value`` in double quotes and with printable characters only. ``split_inline`` restores it."""
    if not value.translate(None, _PLAIN):
        return b'"%b"' % value
    # Python's escapes differ in three characters. The result has no NUL, so that can stand for an escaped backslash.
    text = value.decode("latin-1").encode("unicode_escape").replace(b"\\\\", b"\0")
    text = text.replace(b"\\x07", b"\\a").replace(b"\\x08", b"\\b").replace(b'"', b'\\"')
    return b'"%b"' % text.replace(b"\0", b"\\\\")


def needs_quotes(value: bytes) -> bool:
    """Return True if ``value`` has unprintable characters or would not survive ``split_inline`` (``sdsneedsrepr``)."""
    return b" " in value or bool(value.translate(None, _PLAIN))


def c_string(word: bytes) -> bytes:
    """Return the part of a word that C's string functions see: up to the first NUL byte."""
    return word[: word.index(0)] if 0 in word else word
