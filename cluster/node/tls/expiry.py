"""Reads the expiry date of a certificate file."""

from __future__ import annotations

import base64
import re
import stat
from typing import Final

from cluster.machine import MACHINE
from cluster.net.certificates import end_unix_s

_FILE_BYTES_MAX: Final = 1 << 20
_PEM: Final = re.compile(rb"-----BEGIN (?:TRUSTED |X509 )?CERTIFICATE-----([^-]*)-----END")


def end_of_certificate(path: str) -> int | None:
    """Return the Unix time at which the first certificate of a PEM file ends, or None if it cannot be read."""
    try:
        if not stat.S_ISREG(MACHINE.files.stat(path).st_mode):
            return None  # OpenSSL has emptied a pipe, and a second read would block.
        with MACHINE.files.open_file(path, "rb") as file:
            return end_unix_s(base64.b64decode(_PEM.findall(file.read(_FILE_BYTES_MAX))[0]))
    except (OSError, ValueError, IndexError):
        return None
