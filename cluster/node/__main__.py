"""``python -m cluster.node``, which ``redis-cluster-node`` runs, too."""

from __future__ import annotations

import gc
import os
import signal
import sys
from typing import Final

_SECOND_START: Final = "HASHSLOT_SECOND_START"
_ON_WINDOWS: Final = (
    "Hashslot does not run on Windows, because its servers need fork and Unix sockets. "
    "Run the tests or the command in WSL 2, or in a Linux container."
)
"""A copy of the message in hashslot/programs.py, because the server does not import that package."""


def main() -> None:
    """Run a node, then exit with its exit code."""
    if sys.platform == "win32":
        sys.exit(_ON_WINDOWS)
    # The standard library in PYTHONHOME may be that of another Python, and lack modules. A wrapper around Python may
    # set the variable again, so there is only one new start.
    is_second_start = os.environ.pop(_SECOND_START, None) is not None
    if os.environ.pop("PYTHONHOME", None) is not None and not is_second_start:
        os.environ[_SECOND_START] = "1"
        os.execv(sys.executable, sys.orig_argv)
    if signal.getsignal(signal.SIGINT) is signal.default_int_handler:
        signal.signal(signal.SIGINT, signal.SIG_DFL)  # Ctrl-C during the imports: no traceback.
    if os.getpid() == 1:  # The kernel drops a signal for which the first process of a container has no handler.
        for number in (signal.SIGTERM, signal.SIGINT):
            signal.signal(number, lambda number, _frame: os._exit(128 + number))
    gc.disable()  # Imports make little garbage.
    from cluster.node.startup.launch import run_process  # noqa: PLC0415 - From here on, Ctrl-C is quiet.

    sys.exit(run_process(sys.argv))


if __name__ == "__main__":
    main()
