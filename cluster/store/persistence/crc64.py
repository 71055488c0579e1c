"""CRC64 (Jones), the checksum at the end of RDB files and of DUMP payloads.

The CRC is reflected, with initial value 0, no final xor; ``b"123456789"`` gives 0xe9c6d914c4b8d9ca. Redis: crc64.c.

It is computed by ``anycrc`` if it is installed, otherwise by cluster/base/native/, which is crcmod in the Python build.
Without a C compiler, crcmod is installed as slow Python. The node logs this at its start, see ``EXTENSION_MISSING``.
"""

from __future__ import annotations

import functools
import sys
from collections.abc import Callable
from typing import Final

from cluster.base.native import kernel

try:
    import anycrc
except ImportError:
    anycrc = None

Bytes = bytes | bytearray | memoryview
CrcFunction = Callable[[Bytes, int], int]
"""A function ``function(data, crc_so_far) -> crc``. The first call gets 0."""

_SMALL_BYTES: Final = 65536

# The package hides its submodule ``crcmod.crcmod``, so it must be looked up in sys.modules.
EXTENSION_MISSING: Final = not getattr(sys.modules.get("crcmod.crcmod"), "_usingExtension", True)
"""True if crcmod is in use and runs as pure Python, which is much slower."""

short_crc64: CrcFunction = kernel.crc64
"""The function with the least overhead, for a few hundred bytes."""


@functools.cache
def bulk_crc64() -> CrcFunction:
    """Return the fastest function for whole files: anycrc if it is installed, else that of cluster/base/native/."""
    if anycrc is None:
        return short_crc64
    calculate: CrcFunction = anycrc.Model("CRC64-REDIS").calc
    return calculate


def crc64(data: Bytes, crc: int = 0) -> int:
    """Return the checksum of ``data``, continued from ``crc``."""
    if EXTENSION_MISSING or len(data) > _SMALL_BYTES:
        return bulk_crc64()(data, crc)
    return short_crc64(data, crc)
