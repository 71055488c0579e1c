"""The garbage collector during a run. Finalizers close sockets, so the collector runs only at fixed virtual times."""

from __future__ import annotations

import contextlib
import gc
import itertools
import logging
import sys
import warnings
from collections.abc import Iterator
from typing import Final

from cluster.simulation.application.run import Run

PERIOD_MS: Final = 60_000
_RUNS_PER_FULL_COLLECTION: Final = 10
"""The worlds of earlier runs are old garbage, and Python hardly gets to look for it between two runs."""
_RUNS: Final = itertools.count(1)


@contextlib.contextmanager
def manual_collection() -> Iterator[None]:
    """Keep Python from starting a collection by itself."""
    was_enabled = gc.isenabled()
    gc.disable()
    try:
        yield
    finally:
        if was_enabled:
            gc.enable()


class Collector:
    """The collections of one run. Make it within :func:`manual_collection`."""

    def __init__(self, run: Run) -> None:
        self._statistics = gc.get_stats()
        run.every(PERIOD_MS, gc.collect)

    def collect_the_rest(self) -> None:
        """Finalize the garbage of the run. Without a collection meanwhile, all of it is in the youngest generation."""
        is_young = gc.get_stats() == self._statistics
        gc.collect(0 if next(_RUNS) % _RUNS_PER_FULL_COLLECTION and is_young else 2)


@contextlib.contextmanager
def silence() -> Iterator[None]:
    """Drop logs, warnings and the exceptions of finalizers. A killed process has none."""
    hook, sys.unraisablehook = sys.unraisablehook, lambda _unraisable: None
    level = logging.root.manager.disable
    logging.disable(sys.maxsize)
    try:
        with warnings.catch_warnings(action="ignore"):
            yield
    finally:
        logging.disable(level)
        sys.unraisablehook = hook
