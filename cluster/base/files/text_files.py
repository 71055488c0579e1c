"""Text files that users edit: byte-order marks, the encodings that these announce, and line ends."""

from __future__ import annotations

import codecs
import errno

import webencodings


def normalized_text(content: bytes) -> bytes:
    """Return a file's text without its byte-order mark, as UTF-8 if the mark names another encoding. Raises OSError.

    Without a mark, the bytes stay unchanged in any encoding. If the text has no LF, each CR becomes one.
    """
    errors = "strict" if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)) else "surrogateescape"
    try:
        if content.startswith((codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE)):  # webencodings has no UTF-32.
            content = content.decode("utf-32").encode()
        text: bytes = webencodings.decode(content, "utf-8", errors)[0].encode(errors=errors)
    except UnicodeError:
        raise OSError(errno.EILSEQ, "The text is truncated, or does not match its byte-order mark") from None
    return text if b"\n" in text else text.replace(b"\r", b"\n")
