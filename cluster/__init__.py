"""Hashslot: a Redis-compatible server centred on Redis Cluster. Its distribution is named ``hashslot``."""

from __future__ import annotations

import os as _os

__version__ = "0.10.0"
"""The version of Hashslot. The packaging, INFO, the log and both programs read it here."""
REDIS_VERSION = "7.0.15"
"""The version of Redis whose behaviour this server reproduces. Clients, logs and files name it as the version."""

# PyPI's "cluster" (python-cluster) has the same import name, and pip merges the two directories without a warning.
if _os.path.exists(_os.path.join(_os.path.dirname(__file__), "matrix.py")):
    raise ImportError(
        "the package 'cluster' of Hashslot and that of PyPI's 'cluster' (python-cluster) were installed into the "
        "same directory; install hashslot in its own virtual environment"
    )
