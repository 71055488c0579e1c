"""Returns free memory to the operating system, which Redis leaves to jemalloc.

Python returns the memory of small objects by itself. C's allocator keeps that of larger ones until it is asked.
:class:`Trimmer` asks when the resident memory that holds no data has grown by much.

Trimming blocks the server for longer the more free blocks there are. It takes at most a fiftieth of the time.

Only whole pages return, and nothing is moved: a page stays while one key is on it.

Units: bytes; monotonic µs.
"""

from __future__ import annotations

import gc
from typing import Final

from cluster import clock, system
from cluster.machine import MACHINE

_WORTH_BYTES: Final = 4 << 20
_WORTH_SHARE: Final = 16
"""Trimming begins when the spare memory has grown by 4 MB, and by a sixteenth of the data."""
_TIME_SHARE: Final = 50


class Trimmer:
    """The decision when to trim C's allocator."""

    def __init__(self) -> None:
        self._spare_bytes = MACHINE.process.resident_bytes()[1]
        """The least resident memory without data since the last trim."""
        self._data_bytes = 0
        """The size of the data at the last tick."""
        self._needs_final_trim = False
        """True until one more trim after the data has stopped shrinking. The last deleted keys can free most pages."""
        self._earliest_us = 0

    def tick(self, data_bytes: int) -> None:
        """Trim if that is worth it. Called once a second, with the memory of keys and values, deleted ones included."""
        is_shrinking, self._data_bytes = data_bytes < self._data_bytes, data_bytes
        spare_bytes = MACHINE.process.resident_bytes()[1] - data_bytes
        self._spare_bytes = min(self._spare_bytes, spare_bytes)
        has_grown = spare_bytes - self._spare_bytes > max(_WORTH_BYTES, data_bytes // _WORTH_SHARE)
        began_us = clock.monotonic_us()
        if (has_grown or (self._needs_final_trim and not is_shrinking)) and began_us >= self._earliest_us:
            gc.collect()  # Empties Python's free lists, which hold on to pages. Nearly all objects are frozen.
            system.release_free_memory()
            self._earliest_us = began_us + (clock.monotonic_us() - began_us) * _TIME_SHARE
            self._spare_bytes = MACHINE.process.resident_bytes()[1] - data_bytes
            self._needs_final_trim = has_grown
