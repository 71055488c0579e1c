"""The seed of Python's hashes. It decides the order of scans, and only the start of the interpreter sets it."""

import os
import sys


def fix_hashes() -> None:
    """Start the program anew with a fixed seed of the hashes, unless the user has chosen one."""
    if not os.environ.get("PYTHONHASHSEED"):
        os.execve(sys.executable, [sys.executable, *sys.orig_argv[1:]], os.environ | {"PYTHONHASHSEED": "0"})
