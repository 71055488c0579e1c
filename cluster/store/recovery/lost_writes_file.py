"""The file with lost writes, which a returning master writes and ``redis-cluster-cli lost-writes`` reads.

The format is text: comments that begin with ``#``, then the writes in their order, as redis-cli reads them.

Each key has a comment: ``# key <database> "<name>" <number of writes>``. In a file with many keys, the later
ones have such a comment before each of their writes, and the numbers add up.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Sequence
from typing import Final

from cluster.base.resp.quoting import quote

PREFIX: Final = "lost-writes-"
"""The beginning of the files' names."""
SUFFIX: Final = ".txt"
INFO_FIELD: Final = "lost_writes_files"
"""The field of INFO persistence with the names of a server's files, separated by commas. It is absent without any."""
INCOMPLETE: Final = "Not complete: "
"""The beginning of a remark about writes or facts that the file lacks."""

_KEY_LINE: Final = re.compile(r'# key (\d{1,19}) ("(?:[^"\\]|\\.)*") (\d{1,19})\b')
_NO_REMARKS: Final = ("# For each key", "# history ", "# end ")
"""Comments that are not for the listing. Only files of 0.8 and earlier have the last two."""
_FILE_NAME: Final = re.compile(rf"{PREFIX}\d{{8}}-\d{{6}}\.\d{{3}}-(\d+)\.txt")


def port_in(name: str) -> str | None:
    """Return the port in the name of a file with lost writes, or None for any other name."""
    match = _FILE_NAME.fullmatch(name)
    return match[1] if match else None


def key_line(database: int, name: bytes, writes: int) -> bytes:
    """Return the comment about a key."""
    return b"# key %d %b %d" % (database, quote(name), writes)


def parse(content: bytes) -> tuple[list[str], list[str]]:
    """Return the remarks of a file, and a description of each key."""
    remarks, keys = [], []
    counts = Counter[tuple[str, str]]()
    for line in content.decode("utf-8", "replace").split("\n"):
        if match := _KEY_LINE.match(line):
            counts[match[1], match[2]] += int(match[3])
        elif line.startswith("#") and not line.startswith(_NO_REMARKS):
            remarks.append(line[1:].strip())
    for (database, name), writes in counts.items():
        place = "" if database == "0" else f" in database {database}"
        keys.append(f"{name}: {writes} write{'' if writes == 1 else 's'}{place}")
    return remarks, keys


def command_line(words: Sequence[bytes]) -> bytes:
    """Return a command as a line."""
    return b" ".join(map(quote, words))
