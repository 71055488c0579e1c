"""The file with lost writes, which a returning master writes and ``redis-cluster-cli lost-writes`` reads.

The format is text: comments that begin with ``#``, then the writes in their order, as redis-cli reads them.

Each key has a comment: ``# key <database> "<name>" <number of writes>``.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import attrs

PREFIX: Final = "lost-writes-"
"""The beginning of the files' names."""
INFO_FIELD: Final = "lost_writes_files"
"""The field of INFO persistence with the names of a server's files, separated by commas. It is absent without any."""
INCOMPLETE: Final = "Not complete: "
"""The beginning of a remark about writes or facts that the file lacks."""

_ESCAPES: Final = {0x5C: b"\\\\", 0x22: b'\\"', 0x0A: b"\\n", 0x0D: b"\\r", 0x09: b"\\t", 0x07: b"\\a", 0x08: b"\\b"}
_MEANINGS: Final = {escape[1:]: b"%c" % byte for byte, escape in _ESCAPES.items()}
_SPECIAL: Final = re.compile(rb"[^ !#-\[\]-~]")
_ESCAPED: Final = re.compile(rb"\\(x[0-9a-f]{2}|.)")
_KEY_LINE: Final = re.compile(rb'# key (\d{1,19}) "((?:[^"\\]|\\.)*)" (\d{1,19})\b')
_NO_REMARKS: Final = (b"# For each key", b"# history ", b"# end ")
"""Comments that are not for the listing. Only files of 0.8 and earlier have the last two."""
_FILE_NAME: Final = re.compile(rf"{PREFIX}\d{{8}}-\d{{6}}\.\d{{3}}-(\d+)\.txt")


def port_in(name: str) -> str | None:
    """Return the port in the name of a file with lost writes, or None for any other name."""
    match = _FILE_NAME.fullmatch(name)
    return match[1] if match else None


@attrs.frozen
class LostKey:
    """A key with lost writes."""

    database: int
    name: bytes
    writes: int

    def line(self) -> bytes:
        """Return the comment about the key."""
        return b"# key %d %b %d" % (self.database, quote(self.name), self.writes)


@attrs.frozen
class LostWritesFile:
    """The comments of a file."""

    remarks: list[str]
    keys: list[LostKey]


def parse(content: bytes) -> LostWritesFile:
    """Read the comments of a file."""
    file = LostWritesFile([], [])
    for line in content.split(b"\n"):
        if match := _KEY_LINE.match(line):
            file.keys.append(LostKey(int(match[1]), _ESCAPED.sub(_meaning, match[2]), int(match[3])))
        elif line.startswith(b"#") and not line.startswith(_NO_REMARKS):
            file.remarks.append(line[1:].strip().decode("utf-8", "replace"))
    return file


def command_line(words: Sequence[bytes]) -> bytes:
    """Return a command as a line."""
    return b" ".join(map(quote, words))


def quote(word: bytes) -> bytes:
    """Return a word in double quotes, with escapes for bytes that are not printable."""
    return b'"%b"' % _SPECIAL.sub(_escape, word)


def _escape(match: re.Match[bytes]) -> bytes:
    byte = match[0][0]
    return _ESCAPES.get(byte) or b"\\x%02x" % byte


def _meaning(match: re.Match[bytes]) -> bytes:
    text = match[1]
    return bytes([int(text[1:], 16)]) if len(text) == 3 else _MEANINGS.get(text, text)
