"""Reads ``include`` files and ACL files as a node does, so that a set knows its servers' passwords and files.

A test process must not import the server, so this module repeats the rules of cluster/node/config/file.py and
cluster/store/acl/file.py, and a test compares them. It judges nothing: a mistake reaches the server, which reports it.
"""

from __future__ import annotations

import codecs
import contextlib
import glob
import os
from collections.abc import Iterable, Iterator
from pathlib import Path
from typing import Any, Final

from hashslot.directives import Directives, as_argument, collect, split_line, values_of

_INCLUDE_DEPTH_MAX: Final = 32
_INCLUDES_MAX: Final = 1000
_FILE_BYTES_MAX: Final = 64 << 20
_WIDE_MARKS: Final = {
    codecs.BOM_UTF32_LE: "utf-32",  # Before the mark of UTF-16, with which it begins.
    codecs.BOM_UTF32_BE: "utf-32",
    codecs.BOM_UTF16_LE: "utf-16",
    codecs.BOM_UTF16_BE: "utf-16",
}


def normalized_text(content: bytes) -> bytes:
    """Return a file's text without a byte-order mark, as UTF-8 if the mark names another encoding, and with LF."""
    text = content.removeprefix(codecs.BOM_UTF8)
    if encoding := next((name for mark, name in _WIDE_MARKS.items() if content.startswith(mark)), None):
        with contextlib.suppress(UnicodeError):
            text = content.decode(encoding).encode()
    return text if b"\n" in text else text.replace(b"\r", b"\n")


def acl_lines(path: str) -> list[str]:
    """Return all lines of an ACL file. Their words are separated by single spaces, and quotes are ordinary text."""
    lines = normalized_text(Path(path).read_bytes()).split(b"\n")
    return [os.fsdecode(line.partition(b"\0")[0].strip(b" \t\r")) for line in lines]


class Configuration:
    """The given directives together with those of the files that they include."""

    def __init__(self, given: Directives, server_directory: Path | None) -> None:
        """A relative ``include`` begins at ``server_directory``, which need not exist yet."""
        self._server_directory = server_directory
        self._includes = 0
        self.files: list[str] = []
        """The included files."""
        self._included_lines = list(self._expand((f"include {value}" for value in values_of(given, "include")), 0))
        self.included = collect(filter(None, map(_directive_in, self._included_lines)))
        """The directives of the included files."""
        sources = (self.included if name == "include" else {name: given[name]} for name in given)
        self.directives: dict[str, Any] = collect(
            (name, value) for source in sources for name in source for value in values_of(source, name)
        )
        """All directives, with the values in the order in which a server reads them."""

    def included_text_without(self, names: Iterable[str]) -> str:
        """Return the included files as one text, without some directives."""
        omitted = set(names)
        lines = [line for line in self._included_lines if (_directive_in(line) or ("",))[0] not in omitted]
        return "".join(f"{line}\n" for line in lines)

    def _expand(self, lines: Iterable[str], depth: int) -> Iterator[str]:
        """Replace each ``include`` by the lines of its files. One that a server would refuse stays."""
        for line in lines:
            match split_line(line):
                case [name, pattern] if name.lower() == "include" and depth < _INCLUDE_DEPTH_MAX:
                    text = self._read(pattern)
                    yield from [line] if text is None else self._expand(text.split("\n"), depth + 1)
                case _:
                    yield line

    def _read(self, pattern: str) -> str | None:
        self._includes += 1
        directory = "" if os.path.isabs(pattern) else self._server_directory
        if directory is None or self._includes > _INCLUDES_MAX:
            return None
        is_pattern = any(character in pattern for character in "*?[")
        if directory:
            pattern = os.path.normpath(os.path.join(glob.escape(str(directory)) if is_pattern else directory, pattern))
        paths = sorted(glob.glob(pattern)) if is_pattern else [pattern]
        files = [path for path in paths if not os.path.isdir(path)]
        if not all(os.path.isfile(path) and os.path.getsize(path) <= _FILE_BYTES_MAX for path in files):
            return None  # Reading a pipe would take its text from the servers.
        try:
            text = b"".join(normalized_text(Path(path).read_bytes()) for path in files)
        except OSError:
            return None
        self.files += files
        return os.fsdecode(text)


def _directive_in(line: str) -> tuple[str, str] | None:
    """Return the name and the value in a line, or None for a comment or a line that a server refuses."""
    name, *arguments = split_line(line) or ["#"]
    name = name.lower()
    if name.startswith("#") or not arguments or (name in ("requirepass", "aclfile") and len(arguments) > 1):
        return None
    return name, " ".join(map(as_argument, arguments))
