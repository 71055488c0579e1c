"""Removes memory addresses from what an application does: the order of sets of objects, and Celery's queue names."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator, MutableSet
from typing import Any, Final

from cluster.simulation.application.clients import LIBRARIES
from cluster.simulation.application.names import Patches, around
from cluster.simulation.application.scheduling import ApplicationThread

_NUMBER: Final = "_number_in_simulation"
_CLASSES: Final = (
    "threading:Thread",
    "concurrent.futures:Future",
    "kombu.transport.virtual.base:Channel",
    "vine.promises:promise",
    *(f"{library}{part}.connection:AbstractConnection" for library in LIBRARIES for part in ("", ".asyncio")),
)


def _number(
    thread: ApplicationThread, real: Callable[..., None], new: object, /, *args: object, **options: object
) -> None:
    vars(new).setdefault(_NUMBER, next(thread.process.numbers))
    real(new, *args, **options)


def _hash_by_number(real: Callable[[object], int]) -> Callable[[object], int]:
    return lambda thing: vars(thing).get(_NUMBER) or real(thing)


class _OrderedSet(MutableSet[object]):
    def __init__(self) -> None:
        self._items: dict[object, None] = {}

    def __contains__(self, item: object) -> bool:
        return item in self._items

    def __iter__(self) -> Iterator[object]:
        return iter(list(self._items))

    def __len__(self) -> int:
        return len(self._items)

    def add(self, value: object) -> None:
        self._items[value] = None

    def discard(self, value: object) -> None:
        self._items.pop(value, None)


def _start_hub(
    _thread: ApplicationThread, real: Callable[..., None], hub: Any, *args: object, **options: object
) -> None:
    real(hub, *args, **options)
    hub.on_tick = _OrderedSet()


def _uuid3(thread: ApplicationThread, real: Callable[..., object], namespace: object, name: str) -> object:
    """Number the names from which kombu derives its reply queues. They contain a thread's and an object's address."""
    if sys._getframe(3).f_globals.get("__name__") == "kombu.common":
        names = thread.process.numbered_names
        name = f"{thread.process.pid()} {names.setdefault((thread, name), len(names))}"
    return real(namespace, name)


PATCHES: Final[Patches] = {
    "kombu.asynchronous.hub:Hub.__init__": around(_start_hub),
    "uuid:uuid3": around(_uuid3),
    **{f"{kind}.__init__": around(_number) for kind in _CLASSES},
    **{f"{kind}.__hash__": _hash_by_number for kind in _CLASSES},
}
