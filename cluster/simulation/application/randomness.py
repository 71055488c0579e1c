"""The randomness of an application. Each process has its own streams, which follow from the seed.

The functions of ``random`` stay as they are: :meth:`Run.switch_to` exchanges their state between turns.
``secrets``, ``SystemRandom`` and ``uuid4`` read ``os.urandom``.
"""

from __future__ import annotations

import contextlib
import random
import socket
import sys
import traceback
import uuid
from collections.abc import Callable, Iterator
from typing import Any, Final

from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.scheduling import ApplicationThread

_LAST_TIMES: Final = ("_last_timestamp", "_last_timestamp_v6", "_last_timestamp_v7")
"""The globals with which ``uuid`` keeps its times from going back."""


@contextlib.contextmanager
def fresh_uuids() -> Iterator[None]:
    """Let ``uuid`` forget the times of the real process and of earlier runs."""
    before = {name: value for name, value in vars(uuid).items() if name in _LAST_TIMES}
    vars(uuid).update(dict.fromkeys(before))
    try:
        yield
    finally:
        vars(uuid).update(before)


def _entropy(thread: ApplicationThread) -> random.Random:
    """Return the stream from which the caller draws.

    Imports and ``tempfile`` draw only in the first run that needs them. They have streams of their own, since they
    would otherwise shift all later UUIDs of that run.
    """
    process = thread.process
    for frame, _ in traceback.walk_stack(sys._getframe()):
        module = frame.f_globals.get("__name__")
        # Other top-level code is the test runner, such as a worker of pytest-xdist, which must not affect the run.
        spec = frame.f_globals.get("__spec__") if frame.f_code.co_name == "<module>" else None
        if module == "tempfile" or getattr(spec, "_initializing", False):
            return process.module_entropy.setdefault(module, random.Random(f"{process.random_seed} {module}"))
    return process.entropy


def _seed(
    thread: ApplicationThread, real: Callable[..., None], rng: random.Random, a: Any = None, version: int = 2
) -> None:
    real(rng, _entropy(thread).getrandbits(128) if a is None else a, version)


def _seed_module(thread: ApplicationThread, real: Callable[..., None], a: Any = None, version: int = 2) -> None:
    real(_entropy(thread).getrandbits(128) if a is None else a, version)


def _hardware_address(thread: ApplicationThread) -> int:
    return 2 << 40 | int.from_bytes(socket.inet_aton(thread.host.ip))


def _uuid1(
    thread: ApplicationThread, real: Callable[..., uuid.UUID], node: int | None = None, clock_seq: int | None = None
) -> uuid.UUID:
    """Return a UUID from Python's own code. Without arguments, it would ask the system's library."""
    return real(_hardware_address(thread) if node is None else node, clock_seq)


PATCHES: Final[Patches] = {
    "os:urandom": instead(lambda thread, size: _entropy(thread).randbytes(size)),
    "os:getrandom": instead(lambda thread, size, flags=0: _entropy(thread).randbytes(size)),
    "random:Random.seed": around(_seed),
    "random:seed": around(_seed_module),
    "uuid:getnode": instead(_hardware_address),
    "uuid:uuid1": around(_uuid1),
}
