"""Imports numpy, which is large. Only an index with vectors or with many ranked documents imports this module."""

from __future__ import annotations

import os
from typing import Any

# The import would start threads, which is unsafe because a node forks.
os.environ.setdefault("OPENBLAS_NUM_THREADS", "1")
import numpy as np

__all__ = ["Array", "np"]

Array = np.ndarray[Any, Any]
