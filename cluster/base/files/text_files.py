"""Text files that users edit: byte-order marks, the encodings that these announce, and line ends."""

from __future__ import annotations

import codecs
from typing import Final

_MARKS: Final = (
    (codecs.BOM_UTF8, "utf-8"),
    (codecs.BOM_UTF32_LE, "utf-32"),  # Before the mark of UTF-16, with which it begins.
    (codecs.BOM_UTF32_BE, "utf-32"),
    (codecs.BOM_UTF16_LE, "utf-16"),
    (codecs.BOM_UTF16_BE, "utf-16"),
)


def normalized_text(content: bytes) -> bytes:
    """Return a file's text without its byte-order mark, converted to UTF-8 if the mark names another encoding.

    Text without a mark stays unchanged, and so does text that is not valid in the mark's encoding. If the text has no
    LF, each CR becomes one.
    """
    text = _without_mark(content)
    return text if b"\n" in text else text.replace(b"\r", b"\n")


def _without_mark(content: bytes) -> bytes:
    for mark, encoding in _MARKS:
        if content.startswith(mark):
            if encoding == "utf-8":
                return content[len(mark) :]
            try:
                return content.decode(encoding).encode()
            except UnicodeError:
                return content
    return content
