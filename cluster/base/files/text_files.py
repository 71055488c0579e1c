"""Text files that users edit: byte-order marks, the encodings that these announce, and line ends."""

from __future__ import annotations

import errno

import webencodings


def normalized_text(content: bytes) -> bytes:
    """Return a file's text without its byte-order mark, converted to UTF-8 if it is UTF-16. Raises OSError.

    Without a mark, the bytes stay unchanged in any encoding. If the text has no LF, each CR becomes one.
    """
    try:
        text: bytes = webencodings.decode(content, "utf-8", "surrogateescape")[0].encode(errors="surrogateescape")
    except UnicodeError:
        raise OSError(errno.EILSEQ, "The UTF-16 text is truncated or damaged") from None
    return text if b"\n" in text else text.replace(b"\r", b"\n")
