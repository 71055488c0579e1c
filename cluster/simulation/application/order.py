"""Makes sets of threads, futures and connections iterate deterministically, instead of by memory address."""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from cluster.simulation.application.clients import LIBRARIES
from cluster.simulation.application.names import Patches, around
from cluster.simulation.application.scheduling import ApplicationThread

_NUMBER: Final = "_number_in_simulation"
_CLASSES: Final = (
    "threading:Thread",
    "concurrent.futures:Future",
    *(f"{library}{part}.connection:AbstractConnection" for library in LIBRARIES for part in ("", ".asyncio")),
)


def _number(
    thread: ApplicationThread, real: Callable[..., None], new: object, /, *args: object, **options: object
) -> None:
    vars(new).setdefault(_NUMBER, next(thread.process.numbers))
    real(new, *args, **options)


def _hash_by_number(real: Callable[[object], int]) -> Callable[[object], int]:
    return lambda thing: vars(thing).get(_NUMBER) or real(thing)


PATCHES: Final[Patches] = {
    **{f"{kind}.__init__": around(_number) for kind in _CLASSES},
    **{f"{kind}.__hash__": _hash_by_number for kind in _CLASSES},
}
