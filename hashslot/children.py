"""The system calls with which the fork server owns its nodes. Those that only Linux has are optional.

The fork server cannot use cluster/base/system.py, because it also starts redis-server when Hashslot's is absent.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import signal
import sys
from typing import Final

_PR_SET_PDEATHSIG: Final = 1
_PR_SET_NAME: Final = 15
_PRCTL: Final = getattr(ctypes.CDLL(None), "prctl", None) if sys.platform == "linux" else None


def end_with_parent() -> None:
    """Let the kernel kill this process when the thread that forked it ends."""
    if _PRCTL is not None:
        _PRCTL(_PR_SET_PDEATHSIG, signal.SIGKILL, 0, 0, 0)


def set_name(name: str) -> None:
    """Set the short name of this process, which top and pgrep use."""
    if _PRCTL is not None:
        _PRCTL(_PR_SET_NAME, name.encode(), 0, 0, 0)


def collect_with_group(pid: int) -> int | None:
    """Collect a child that has ended, and kill the rest of its process group. Return its exit code, or None."""
    if sys.platform == "linux":
        if not os.waitid(os.P_PID, pid, os.WEXITED | os.WNOHANG | os.WNOWAIT):
            return None
        _kill_group(pid)  # Until the child is collected, no other group can get its number.
        _, status = os.waitpid(pid, 0)
    else:
        ended, status = os.waitpid(pid, os.WNOHANG)
        if not ended:
            return None
        _kill_group(pid)
    return os.waitstatus_to_exitcode(status)


def _kill_group(group: int) -> None:
    with contextlib.suppress(ProcessLookupError, PermissionError):  # macOS refuses if the group has only zombies.
        os.killpg(group, signal.SIGKILL)
