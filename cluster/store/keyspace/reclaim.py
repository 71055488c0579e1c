"""Freeing of large containers in small steps, so that no client waits for it.

Dropping the last reference to a table of a million members takes 100 ms. Large containers are therefore passed to
:meth:`Reclaimer.free_later`: by the code that replaces them (FLUSHALL), or by their own ``__del__``, which covers every
way in which a value can end (DEL, SET over it, RENAME, expiry, a failed load). Native tables put theirs into
``ABANDONED`` instead; see base/native/members.py. The node's periodic work then calls :meth:`Reclaimer.drain` for about
a millisecond at a time.

A container passed to this module has no other user. Elements are released one at a time; a large container inside an
element comes back through its own ``__del__``. If a container raises an exception, it is given up and the next one is
freed.

The waiting containers count as used memory. New data takes their place: :meth:`Reclaimer.keep_pace` frees as many bytes
as commands add. So they cannot pile up, and a command that only deletes never waits.

No thread frees the containers, because it would hold the GIL meanwhile.

Units: µs; elements; bytes.
"""

from __future__ import annotations

from collections import deque
from typing import Any, Final

import attrs

from cluster.base.clock import monotonic_us
from cluster.base.native import members
from cluster.base.native.members import ABANDONED
from cluster.base.native.table import Table
from cluster.base.unexpected_exceptions import ReportException, reraise

Container = list[Any] | dict[Any, Any] | deque[Any] | Table

LARGE: Final = members.LARGE
LAZY_EFFORT: Final = 64
"""UNLINK counts a value of more elements as lazily freed (LAZYFREE_THRESHOLD)."""
_BATCH: Final = 256
_SPARE_BYTES: Final = 4 << 20
"""How much the data set may grow before commands have to help with lazy freeing."""
_NO_LIMIT_US: Final = 1 << 60


@attrs.define
class _Waiting:
    """A container in the queue."""

    container: Any
    objects: int
    """The number of keys to count as lazily freed."""
    size_bytes: int
    """The memory of the elements that are left."""


class Reclaimer:
    """The queue of containers to free, first in, first out."""

    def __init__(self) -> None:
        self.queue: deque[_Waiting] = deque()
        """The waiting containers, except those in ``ABANDONED``. This object is never replaced."""
        self._pending_bytes = 0
        self._written_off_bytes = 0
        """The part of the waiting memory that does not count as used."""
        self._ceiling_bytes: int | None = None
        """The maximum that data and waiting containers may take together. None until ``keep_pace`` finds containers."""
        self.pending_objects = 0
        """Number of keys whose values are not freed yet (INFO lazyfree_pending_objects)."""
        self.freed_objects = 0
        self.report_exception: ReportException = reraise

    def free_later(self, container: Container, objects: int = 0, size_bytes: int = 0) -> None:
        """Free the elements of ``container``, which take ``size_bytes``, later. Count ``objects`` as lazily freed."""
        self.queue.append(_Waiting(container, objects, size_bytes))
        self._pending_bytes += size_bytes
        self.pending_objects += objects

    def __bool__(self) -> bool:
        return bool(self.queue or ABANDONED)

    def pending_bytes(self) -> int:
        """Return the memory of all waiting containers."""
        while ABANDONED:
            table = ABANDONED.pop()
            self.free_later(table, size_bytes=table.memory_bytes)
        return self._pending_bytes

    def counted_bytes(self) -> int:
        """Return the waiting memory that counts as used."""
        return self.pending_bytes() - self._written_off_bytes

    def write_off(self) -> None:
        """Stop counting the values that currently await lazy freeing.

        Clients expect ``used_memory`` to be low at once after FLUSHALL SYNC.
        """
        self._written_off_bytes = self.pending_bytes()

    def keep_pace(self, data_bytes: int) -> None:
        """Free as much as the data has grown since containers began to wait. ``data_bytes`` is its current size."""
        if self._ceiling_bytes is not None:
            self.shrink_to(self._ceiling_bytes - data_bytes, _NO_LIMIT_US)
        elif self:
            self._ceiling_bytes = data_bytes + self.pending_bytes() + _SPARE_BYTES

    def drain(self, budget_us: int) -> bool:
        """Free elements until none is left or the time is used up; return True if some are left."""
        self.shrink_to(-1, budget_us)
        return bool(self)

    def shrink_to(self, size_bytes: int, budget_us: int) -> None:
        """Free elements until at most ``size_bytes`` wait, none is left or the time is used up."""
        counted_bytes = self.counted_bytes()
        self._free_until(size_bytes, monotonic_us() + budget_us)
        self._written_off_bytes = max(min(self._written_off_bytes, self.pending_bytes() - counted_bytes), 0)

    def _free_until(self, size_bytes: int, deadline_us: int) -> None:
        while self.pending_bytes() > size_bytes and self.queue:
            waiting = self.queue[0]
            if not waiting.container:
                self._remove_first()
                self.freed_objects += waiting.objects
                continue
            try:
                left_bytes = self._free_batch(waiting.container, waiting.size_bytes)
            except Exception:
                self._remove_first()
                self.report_exception()
            else:
                self._pending_bytes += left_bytes - waiting.size_bytes
                waiting.size_bytes = left_bytes
            if monotonic_us() >= deadline_us:
                return

    def _remove_first(self) -> None:
        waiting = self.queue.popleft()
        self.pending_objects -= waiting.objects
        self._pending_bytes -= waiting.size_bytes
        if not self:
            self._ceiling_bytes = None

    def _free_batch(self, container: Container, size_bytes: int) -> int:
        """Free some elements, and return the memory of the others. Only a table knows it exactly."""
        count = len(container)
        if isinstance(container, dict):
            for _ in range(min(_BATCH, count)):
                container.popitem()
        elif isinstance(container, (list, deque)):
            self._pop_batch(container)
        else:
            container.drain(_BATCH)
            return container.memory_bytes
        return size_bytes * len(container) // count

    def _pop_batch(self, container: list[Any] | deque[Any]) -> None:
        freed = 0
        while container and freed < _BATCH:
            element = container.pop()
            if isinstance(element, (dict, list, deque)):
                if len(element) > LARGE:
                    self.free_later(element)
                else:
                    freed += len(element)
            freed += 1


RECLAIMER: Final = Reclaimer()
"""The only instance in this process. It is global because ``__del__`` gets no arguments."""
