"""Python's garbage collector, limited so that its pauses stay short.

Reference counts free memory. Only reference cycles need the collector, and requests are written to make none. Strings
and packed collections are no work for it, but streams, pending entries and large collections are objects. A full
collection with 300,000 small streams blocks the server for 0.2 s.

Python automatically collects only new objects. It examines the last ``YOUNG_CONTAINERS`` containers, which takes about
1 ms. This also finds cycles that a busy server makes by mistake. Once a second, :meth:`Collector.tick` does the same
and then *freezes* all objects, which costs nothing. Collections ignore frozen objects, but reference counts still free
them. Every five minutes there is a full collection, if it is expected to be short.

If a cycle becomes garbage more than a second after its creation, it is frozen. With much data, it stays until MEMORY
PURGE, which examines all objects, however long this takes.
"""

from __future__ import annotations

import gc
from typing import Final

from cluster.base import clock

YOUNG_CONTAINERS: Final = 2000
"""The number of additional containers since the last collection at which Python starts a new one."""
FULL_PAUSE_NS: Final = 30_000_000
"""The longest expected time of an automatic full collection."""
FULL_EVERY_TICKS: Final = 300
_NEVER: Final = 1 << 30
_REFERENCE_NS: Final = 50
_REFERENCES: Final = 8
"""The assumed number of references in a container."""


def _collections() -> int:
    """Return the number of all collections so far. ``gc.get_count`` does not count them in CPython 3.14.0 to 3.14.4."""
    return sum(generation["collections"] for generation in gc.get_stats())


class Collector:
    """The control of this process's garbage collections."""

    def __init__(self) -> None:
        self._ticks = 0
        self._full_ns = 0
        """The duration of the last full collection."""
        self._frozen_references = 0
        """An upper limit of the references in objects that were frozen since then."""
        self._collections = 0
        """The number of collections at the last freeze."""

    def start(self) -> None:
        """Freeze the program, and switch on automatic collections of new objects."""
        self._freeze()
        gc.set_threshold(YOUNG_CONTAINERS, _NEVER, _NEVER)
        gc.enable()

    def tick(self) -> None:
        """Collect new garbage, then freeze all other objects. Called once a second."""
        self._ticks += 1
        young, collections = gc.get_count()[0], _collections() - self._collections
        if young or collections:
            gc.collect(0)
            self._frozen_references += (young + collections * YOUNG_CONTAINERS) * _REFERENCES
            self._freeze()
        expected_ns = self._full_ns + self._frozen_references * _REFERENCE_NS
        if self._ticks % FULL_EVERY_TICKS == 0 and expected_ns <= FULL_PAUSE_NS:
            self.collect_all()

    def _freeze(self) -> None:
        gc.freeze()
        self._collections = _collections()

    def collect_all(self) -> None:
        """Collect all garbage, including frozen objects, however long it takes (MEMORY PURGE)."""
        began_ns = clock.monotonic_ns()
        gc.unfreeze()
        gc.collect()
        self._freeze()
        self._full_ns = clock.monotonic_ns() - began_ns
        self._frozen_references = 0
