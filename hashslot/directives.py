"""The text of redis.conf. The value of a directive is text as it stands in the file; a list repeats the directive."""

from __future__ import annotations

import os
import re
from collections.abc import Iterable, Mapping
from pathlib import Path
from typing import Any, Final

Directives = Mapping[str, Any]
_WORD: Final = re.compile(
    rb"""\s*+(?!\Z)([^ \t\r\n"']*+)(?:"((?:[^"\\]++|\\.)*+)"|'((?:[^'\\]++|\\'|\\(?!'))*+)')?(?=\s|\Z)""", re.DOTALL
)
"""Blanks, bare bytes, and perhaps a part in double or single quotes, as in ``split_inline`` of cluster/base/resp."""
_ESCAPE: Final = re.compile(rb"\\(?:x([0-9a-fA-F]{2})|(.))", re.DOTALL)
_ESCAPED: Final = {b"n": b"\n", b"r": b"\r", b"t": b"\t", b"b": b"\b", b"a": b"\a"}


def collect(pairs: Iterable[tuple[str, str]]) -> dict[str, Any]:
    """Return the directives with these names and values. A name may occur several times."""
    directives: dict[str, Any] = {}
    for name, value in pairs:
        directives[name] = [*values_of(directives, name), value] if name in directives else value
    return directives


def values_of(directives: Directives, name: str) -> list[str]:
    """Return the text of each line of a directive."""
    value = directives.get(name, [])
    values = value if isinstance(value, (list, tuple)) else [value]
    return [("yes" if one else "no") if isinstance(one, bool) else str(one) or '""' for one in values]


def word_of(directives: Directives, name: str) -> str:
    """Return the value of a directive with one argument, without quotes. It is empty if the directive is missing."""
    text = "".join(values_of(directives, name)[-1:])
    return words(text)[0] if text.startswith(("'", '"')) else text


def words(text: str) -> list[str]:
    """Return the arguments in a line, without quotes. Unbalanced quotes stay, and the server reports them."""
    return split_line(text) or text.split()


def split_line(text: str) -> list[str] | None:
    """Return the arguments in a line as a server reads them, or None if its quotes are not balanced."""
    line = os.fsencode(text).partition(b"\0")[0]
    arguments = []
    position = 0
    while found := _WORD.match(line, position):
        bare, double, single = found.groups(b"")
        arguments.append(os.fsdecode(bare + _ESCAPE.sub(_unescaped, double) + single.replace(b"\\'", b"'")))
        position = found.end()
    return None if line[position:].strip() else arguments


def _unescaped(escape: re.Match[bytes]) -> bytes:
    return bytes.fromhex(escape[1].decode()) if escape[1] else _ESCAPED.get(escape[2], escape[2])


def quoted(text: str | Path) -> str:
    """Return any text as one argument."""
    parts = (chr(byte) if 32 <= byte < 127 and byte not in b'"\\' else f"\\x{byte:02x}" for byte in os.fsencode(text))
    return f'"{"".join(parts)}"'


def as_argument(text: str) -> str:
    """Return any text as one argument, with quotes only if it needs them."""
    return text if re.fullmatch(r"[!#-&(-~]+", text) else quoted(text)


def text_of(directives: Directives) -> str:
    """Return the lines of a file."""
    return "".join(f"{name} {value}\n" for name in directives for value in values_of(directives, name))


def write_private(path: Path, text: str) -> None:
    """Write a file that only this user may read, because it can hold passwords."""
    path.touch(mode=0o600)
    path.chmod(0o600)
    path.write_bytes(os.fsencode(text))
