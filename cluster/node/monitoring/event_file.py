"""The file with a node's last events: a line for each (cluster/extensions/history/events.py).

Its name is that of nodes.conf plus ``.events``, so nodes that share a directory have different files.

It is written in place and without fsync, so it needs no second file on a full disk, and never delays the fsync of a
vote. An interrupted write damages single lines, which their checksums show.
"""

from __future__ import annotations

import errno
import os
import stat
from typing import BinaryIO, Final

from cluster.base.machine import MACHINE
from cluster.extensions.history.events import Event, decode_all

SUFFIX: Final = ".events"
BYTES_MAX: Final = 4 << 20
"""The maximum number of bytes that are read. A full journal has far fewer."""


def read_events(path: str) -> list[Event]:
    """Return the events in the file that are intact. Raises OSError."""
    with _open(path, os.O_RDONLY) as file:
        return decode_all(file.read(BYTES_MAX).split(b"\n"))


def write_events(path: str, lines: list[bytes]) -> None:
    """Replace the content of the file. Only its owner can read it, because it names users. Raises OSError."""
    with _open(path, os.O_WRONLY | os.O_CREAT) as file:
        file.write(b"".join(line + b"\n" for line in lines))
        file.truncate()


def _open(path: str, flags: int) -> BinaryIO:
    descriptor = MACHINE.files.open(path, flags | os.O_NONBLOCK | os.O_NOFOLLOW, 0o600)  # A named pipe would block.
    if not stat.S_ISREG(MACHINE.files.fstat(descriptor).st_mode):
        MACHINE.files.close(descriptor)
        raise OSError(errno.EINVAL, "Not a regular file")
    return MACHINE.files.open_file(descriptor, "rb" if flags == os.O_RDONLY else "wb")
