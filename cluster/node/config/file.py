"""The text of redis.conf: its lines and quoting, reading files, and the text of a fatal error.

Source: ``sdscatrepr`` in sds.c; ``loadServerConfig`` and ``loadServerConfigFromString`` in config.c.

Files, command line and arguments are bytes. ``decode_text`` and ``encode_text`` lose none of them, whatever the
encoding.
"""

from __future__ import annotations

import errno
import glob
import os
from collections.abc import Iterator
from typing import Final

import attrs

from cluster.base.compat.table import COMPAT_MODES, REDIS_7_0, CompatMode
from cluster.base.errors import ConfigError
from cluster.base.files.text_files import normalized_text
from cluster.base.machine import MACHINE
from cluster.base.resp.parser import split_inline
from cluster.base.settings import decode_text
from cluster.node.config.hidden_passwords import shown_line

FILE_BYTES_MAX: Final = 64 << 20
"""The greatest size of a file, and of standard input. So an ``include`` of a device that never ends is refused."""
_TRIMMED = b" \t\r\n"
_READ_SIZE = 65_536


@attrs.frozen(eq=False, repr=False)
class ConfigLine:
    """A line that holds a directive; ``arguments[0]`` is its name, in lower case."""

    number: int
    text: bytes
    arguments: list[bytes]


def directives(text: bytes) -> Iterator[ConfigLine]:
    """Yield the lines of ``text`` that hold a directive, numbered from 1. Raises ConfigError for unbalanced quotes."""
    for number, raw in enumerate(text.split(b"\n"), start=1):
        line = raw.strip(_TRIMMED)
        if not line or line.startswith(b"#"):
            continue
        arguments = split_inline(line)
        if arguments is None:
            raise fatal("Unbalanced quotes in configuration line", ConfigLine(number, line, []))
        if arguments:
            arguments[0] = arguments[0].lower()
            yield ConfigLine(number, line, arguments)


def fatal(reason: str, line: ConfigLine | None = None) -> ConfigError:
    """Create the error that ends the start, with the text that Redis prints, except for its last line end.

    Without ``line``, the error concerns the configuration as a whole. Passwords in the line are replaced.
    """
    where = ""
    if line is not None:
        shown = decode_text(shown_line(line.text, line.arguments))
        where = f"Reading the configuration file, at line {line.number}\n>>> '{shown}'\n"
    return ConfigError(f"{_heading(COMPAT_MODES[REDIS_7_0])}{where}{reason}")


def with_version(error: ConfigError, compat_mode: CompatMode) -> ConfigError:
    """Add the compatibility mode's version to an error from :func:`fatal`. The mode is known only during parsing."""
    return ConfigError(str(error).replace(_heading(COMPAT_MODES[REDIS_7_0]), _heading(compat_mode), 1))


def _heading(compat_mode: CompatMode) -> str:
    return f"\n*** FATAL CONFIG FILE ERROR ({compat_mode.word_before_version} {compat_mode.version}) ***\n"


def expand(path: str) -> list[str]:
    """Return the files that an ``include`` names, in order: the path itself, or all that match the pattern."""
    return sorted(glob.glob(path)) if any(character in path for character in "*?[") else [path]


def read(path: str) -> bytes:
    """Return a file's text. Raises OSError if it is too large or cannot be read. A directory has no text."""
    descriptor = MACHINE.files.open(path, os.O_RDONLY | os.O_CLOEXEC)
    try:
        return without_nuls(normalized_text(_read_all(descriptor)))
    finally:
        MACHINE.files.close(descriptor)


def read_standard_input() -> bytes:
    """Read all of standard input, for ``redis-cluster-node -``. Raises OSError if it is too long."""
    return without_nuls(normalized_text(_read_all(0)))


def _read_all(descriptor: int) -> bytes:
    text = bytearray()
    try:
        while len(text) <= FILE_BYTES_MAX and (chunk := MACHINE.files.read(descriptor, _READ_SIZE)):
            text += chunk
    except OSError:
        pass  # Use what could be read, as Redis's fgets() loop does.
    if len(text) > FILE_BYTES_MAX:
        raise OSError(errno.EFBIG, os.strerror(errno.EFBIG))
    return bytes(text)


def without_nuls(text: bytes) -> bytes:
    """Remove what C's line-wise reading loses: from each NUL byte, the rest of the line and the line end."""
    if b"\0" not in text:
        return text
    *lines, last = text.split(b"\n")
    return b"".join((line + b"\n").split(b"\0", 1)[0] for line in lines) + last.split(b"\0", 1)[0]
