"""Returns free memory to the operating system, which Redis leaves to jemalloc.

Python returns the memory of small objects by itself. C's allocator keeps that of larger ones, and of the keys'
slabs (base/native/slabs.h), until it is asked. :class:`Trimmer` asks when the resident memory without data has
grown by much.

Trimming runs in slices of a quarter of a millisecond, and takes at most a twentieth of the time overall, unless the
data has halved since the last trim, as after FLUSHALL.

Only whole pages return, and nothing is moved: a page stays while one key is on it.

Units: bytes; monotonic µs.
"""

from __future__ import annotations

import gc
from collections.abc import Iterator
from typing import Final

from cluster.base import clock, system
from cluster.base.machine import MACHINE

_WORTH_BYTES: Final = 4 << 20
_WORTH_SHARE: Final = 16
"""Trimming begins when the spare memory has grown by 4 MB, and by a sixteenth of the data."""
_TIME_SHARE: Final = 20
_SLICE_US: Final = 250
_PIN_BYTES: Final = 64 << 10
"""Too large for most gaps in a growing heap, and below the size from which glibc uses mmap."""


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
        self._trimmed_data_bytes = 0
        self._steps: Iterator[None] | None = None
        """The rest of the running trim."""
        self._pin = bytes(_PIN_BYTES)

    def pin_heap(self) -> None:
        """Keep one block allocated near the end of the heap. Called ten times a second.

        glibc releases free memory at the end of the heap inside ``free``. If keys are deleted from oldest to newest,
        the last deletion would therefore release the whole heap in one stall.
        """
        block = bytes(_PIN_BYTES)
        if id(block) > id(self._pin):
            self._pin = block

    def tick(self, data_bytes: int) -> bool:
        """Begin a trim if that is worth it, and return whether one has begun.

        Called once a second, with the memory of keys and values, deleted ones included.
        """
        if self._steps is not None:
            return False
        is_shrinking, self._data_bytes = data_bytes < self._data_bytes, data_bytes
        spare_bytes = MACHINE.process.resident_bytes()[1] - data_bytes
        self._spare_bytes = min(self._spare_bytes, spare_bytes)
        has_grown = spare_bytes - self._spare_bytes > max(_WORTH_BYTES, data_bytes // _WORTH_SHARE)
        now_us = clock.monotonic_us()
        must_wait = now_us < self._earliest_us and 2 * data_bytes >= self._trimmed_data_bytes
        if not (has_grown or (self._needs_final_trim and not is_shrinking)) or must_wait:
            return False
        gc.collect()  # Empties Python's free lists, which hold on to pages. Nearly all objects are frozen.
        self._steps = system.release_free_memory_in_steps()
        self._earliest_us, self._trimmed_data_bytes = now_us, data_bytes
        self._needs_final_trim = has_grown
        return True

    def run_slice(self) -> bool:
        """Continue the running trim, and return whether it needs another slice."""
        steps, self._steps = self._steps, None  # An exception ends the trim.
        assert steps is not None
        began_us = clock.monotonic_us()
        for _ in steps:
            if clock.monotonic_us() - began_us >= _SLICE_US:
                self._steps = steps
                self._earliest_us += _SLICE_US * _TIME_SHARE
                return True
        # This uses the data size from before the trim, so keys that were deleted meanwhile can cause another one.
        self._spare_bytes = MACHINE.process.resident_bytes()[1] - self._data_bytes
        return False
