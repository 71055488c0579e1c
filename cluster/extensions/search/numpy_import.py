"""Imports numpy at its first use, unless that would end the node.

The loader of musl before 1.2.4 ignores the packed relocations in numpy's wheel, and the import then crashes the
process. Other builds of numpy need no such relocations, so musl's version cannot decide. Without glibc, a child
process therefore tries the import first.
"""

from __future__ import annotations

import functools
import importlib
import resource
import signal
from typing import Final

from cluster.base import system
from cluster.base.errors import reason_of
from cluster.base.late_imports import LATE_IMPORTS, NUMPY
from cluster.base.machine import MACHINE

TRIAL_S: Final = 10
"""The time limit of the child. A lock that another thread held at the fork can block it."""
_CRASHES: Final = frozenset({signal.SIGSEGV, signal.SIGBUS, signal.SIGILL, signal.SIGABRT})


def numpy_failure() -> str:
    """Import numpy and return "", or return why this process cannot use it."""
    try:
        return _try_once()
    except OSError as failure:  # The next call tries again.
        return f"no child process can try its import: {reason_of(failure)}"


def ranks_with_numpy() -> bool:
    """Return whether large indexes use numpy. They rank without it until a thread has imported it."""
    if LATE_IMPORTS.is_missing(NUMPY):
        LATE_IMPORTS.is_pending(NUMPY)
        return False
    return not numpy_failure()


@functools.cache
def _try_once() -> str:
    """Raises OSError if the child cannot start, or ends for a reason that tells nothing about numpy."""
    process = MACHINE.process
    if process.owns_interpreter and system.is_linux_without_glibc():
        status = process.wait(process.fork(_import_as_child, (), "numpy-import"), blocks=True) or 0
        if -status in _CRASHES:
            return "its import crashes, as it does with musl before 1.2.4"
        if status < 0:
            raise OSError(f"it has ended by signal {-status}")
    try:
        _import()
    except (ImportError, RuntimeError):  # numpy raises the latter if the CPU is too old for its build.
        return "it is missing or cannot be imported"
    return ""


def _import_as_child() -> int:
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))  # A core dump would be as large as the node.
    MACHINE.process.kill_after(TRIAL_S)
    _import()
    return 0


def _import() -> None:
    importlib.import_module("cluster.extensions.search.batches")
