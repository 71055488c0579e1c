"""Imports numpy at its first use, unless that would end the node.

The loader of musl before 1.2.4 ignores the packed relocations in numpy's wheel, and the import then crashes the
process. Other builds of numpy need no such relocations, so musl's version cannot decide. Without glibc, a child
process therefore tries the import first.
"""

from __future__ import annotations

import functools
import importlib

from cluster import system
from cluster.errors import reason_of
from cluster.machine import MACHINE


def numpy_failure() -> str:
    """Import numpy and return "", or return why this process cannot use it."""
    try:
        return _try_once()
    except OSError as failure:  # The next call tries again.
        return f"no child process can try its import: {reason_of(failure)}"


@functools.cache
def _try_once() -> str:
    process = MACHINE.process
    if process.owns_interpreter and system.is_linux_without_glibc():
        status = process.wait(process.fork(_import, (), "numpy-import"), blocks=True)
        if status is not None and status < 0:
            return "its import crashes, as it does with musl before 1.2.4"
    try:
        _import()
    except ImportError:
        return "it is missing or cannot be imported"
    return ""


def _import() -> int:
    importlib.import_module("cluster.search.batches")
    return 0
