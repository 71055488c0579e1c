"""The manifest of an append-only file: the list of its files and their order.

:class:`Manifest` is the list as an immutable value, with the changes that a rewrite needs. :meth:`Manifest.format` and
:func:`parse_manifest` convert it to and from text. The text has a line for each file: ``file <name> seq <number> type
<b|h|i>``.

There is at most one base file. Incr files are in ascending order of their numbers, and no number is used twice while
the process runs. History files are no longer needed and wait for their removal. The numbers of base files and of incr
files are independent.

See aofManifest in aof.c. The error texts are Redis's.
"""

from __future__ import annotations

import enum
import io
import os
from typing import Final

import attrs

from cluster.base.errors import HashslotError
from cluster.base.resp.integers import atoll
from cluster.base.resp.parser import split_inline
from cluster.base.resp.quoting import needs_quotes, quote

LINE_BYTES_MAX: Final = 1024
_TRIMMED: Final = b" \t\r\n"


class ManifestError(HashslotError):
    """An error in the manifest. ``line`` is the invalid line, if there is one."""

    def __init__(self, reason: str, number: int = 0, line: bytes = b"") -> None:
        super().__init__(reason)
        self.reason = reason
        self.number = number
        self.line = line

    def log_lines(self) -> list[str]:
        """Return the lines that Redis logs for this error."""
        lines = ["\n*** FATAL AOF MANIFEST FILE ERROR ***\n"]
        if self.line:
            lines += [
                f"Reading the manifest file, at line {self.number}\n",
                f">>> '{self.line.decode('utf-8', 'backslashreplace')}'\n",
            ]
        return [*lines, f"{self.reason}\n"]


class FileKind(enum.Enum):
    """The kinds of files. The value is the letter in the manifest."""

    BASE = "b"
    """The whole data set at the time of a rewrite, as an RDB file or as commands."""
    HISTORY = "h"
    INCR = "i"
    """Commands that were executed since then."""


@attrs.frozen
class AofFile:
    """A line of the manifest."""

    name: str
    number: int
    kind: FileKind

    def format(self) -> bytes:
        """Return the line with its line end."""
        name = os.fsencode(self.name)
        # Redis does not quote an apostrophe, and then refuses to start with its own manifest.
        shown = quote(name) if needs_quotes(name) or b"'" in name else name
        return b"file %b seq %d type %b\n" % (shown, self.number, self.kind.value.encode())


@attrs.frozen
class Manifest:
    """All files of an append-only file."""

    base: AofFile | None = None
    history: tuple[AofFile, ...] = ()
    incrs: tuple[AofFile, ...] = ()
    base_number: int = 0
    incr_number: int = 0

    def format(self) -> bytes:
        """Return the text of the manifest file."""
        files = ([self.base] if self.base is not None else []) + [*self.history, *self.incrs]
        return b"".join(file.format() for file in files)

    @property
    def files(self) -> list[AofFile]:
        """The files to load, in order."""
        return ([self.base] if self.base is not None else []) + list(self.incrs)

    def with_base(self, filename: str, *, as_rdb: bool) -> Manifest:
        """Return a manifest with a new base file. The current one becomes a history file."""
        number = self.base_number + 1
        history = self.history
        if self.base is not None:
            history = (attrs.evolve(self.base, kind=FileKind.HISTORY), *history)
        name = f"{filename}.{number}.base.{'rdb' if as_rdb else 'aof'}"
        return attrs.evolve(self, base=AofFile(name, number, FileKind.BASE), base_number=number, history=history)

    def with_incr(self, filename: str) -> Manifest:
        """Return a manifest with a new incr file at the end."""
        number = self.incr_number + 1
        file = AofFile(f"{filename}.{number}.incr.aof", number, FileKind.INCR)
        return attrs.evolve(self, incrs=(*self.incrs, file), incr_number=number)

    def with_incrs_rewritten(self, *, keep_last: bool) -> Manifest:
        """Return a manifest in which the incr files are history, because the new base contains their data.

        ``keep_last``: the last incr file is still being written, and stays.
        """
        done = self.incrs[:-1] if keep_last else self.incrs
        history = tuple(attrs.evolve(file, kind=FileKind.HISTORY) for file in done)
        return attrs.evolve(self, incrs=self.incrs[len(done) :], history=(*history, *self.history))

    def without_history(self) -> Manifest:
        """Return a manifest without history files, after they were removed."""
        return attrs.evolve(self, history=())

    def adopting(self, filename: str) -> Manifest:
        """Return a manifest whose base is the single file of versions before 7.0."""
        return attrs.evolve(self, base=AofFile(filename, 1, FileKind.BASE), base_number=1)


def manifest_name(filename: str) -> str:
    return f"{filename}.manifest"


def temporary_incr_name(filename: str) -> str:
    """Return the name of the file for new commands while the first base is being written."""
    return f"temp-{filename}.incr"


def parse_manifest(text: bytes) -> Manifest:
    """Parse the text of a manifest. Raises ManifestError."""
    if not text:
        raise ManifestError("Found an empty AOF manifest")
    base: AofFile | None = None
    history: list[AofFile] = []
    incrs: list[AofFile] = []
    for number, raw in enumerate(io.BytesIO(text), start=1):  # Only LF ends a line.
        if raw.startswith(b"#"):
            continue
        file = _parse_line(raw, number)
        if file.kind is FileKind.HISTORY:
            history.append(file)
        elif file.kind is FileKind.INCR:
            if file.number <= (incrs[-1].number if incrs else 0):
                raise ManifestError("Found a non-monotonic sequence number", number, raw.strip(_TRIMMED))
            incrs.append(file)
        elif base is not None:
            raise ManifestError("Found duplicate base file information", number, raw.strip(_TRIMMED))
        else:
            base = file
    return Manifest(
        base=base,
        history=tuple(history),
        incrs=tuple(incrs),
        base_number=base.number if base is not None else 0,
        incr_number=incrs[-1].number if incrs else 0,
    )


def _parse_line(raw: bytes, number: int) -> AofFile:
    # Redis does not see the line end after a NUL either.
    if len(raw) > LINE_BYTES_MAX or not raw.endswith(b"\n") or b"\0" in raw:
        raise ManifestError("The AOF manifest file contains too long line", number)
    line = raw.strip(_TRIMMED)
    words = split_inline(line) if line else None
    # Unknown pairs are allowed, for later versions.
    if words is None or len(words) < 6 or len(words) % 2:
        raise ManifestError("Invalid AOF manifest file format", number, line)
    name = kind = None
    sequence = 0
    for key, value in zip(words[::2], words[1::2], strict=True):
        match key.lower():
            case b"file":
                name = value.split(b"\0", 1)[0]
                if b"/" in name or b"\\" in name:
                    raise ManifestError("File can't be a path, just a filename", number, line)
            case b"seq":
                sequence = atoll(value)
            case b"type":
                kind = value[:1]
    if not name or not sequence or not kind:
        raise ManifestError("Invalid AOF manifest file format", number, line)
    try:
        return AofFile(os.fsdecode(name), sequence, FileKind(kind.decode("latin-1")))
    except ValueError:
        raise ManifestError("Unknown AOF file type", number, line) from None
