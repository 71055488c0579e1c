"""The state that all tests of a process share, as a pytest plugin.

What every server changes is reset between tests. A test that leaves anything else changed fails at its teardown, and
the old value is restored, so that the failure names the cause and not a later test.
"""

from __future__ import annotations

import _signal  # type: ignore[import-not-found]  # `signal` tries to turn each handler into a member of an enum.
import contextlib
import gc
import os
import resource
import signal
import sys
import tracemalloc
from collections.abc import Callable, Iterator, MutableMapping
from functools import partial
from typing import Any, Final

import pytest

from cluster.base import clock
from cluster.base.machine import MACHINE
from cluster.base.native.members import ABANDONED
from cluster.store.keyspace.reclaim import RECLAIMER, Reclaimer
from cluster.store.persistence.added_types import met_types
from cluster.store.sessions import registry
from tests.support import fake_clock

_IS_CHECKED: Final = pytest.StashKey[bool]()

State = tuple[Callable[[], Any], Callable[[Any], object]]
"""The functions that read and restore a value."""


def _contents(mapping: MutableMapping[Any, Any]) -> State:
    def restore(old: dict[Any, Any]) -> None:
        for key in mapping.keys() - old.keys():
            del mapping[key]
        mapping.update(old)

    return partial(dict, mapping), restore


def _environment() -> dict[bytes, bytes]:
    variables = dict(os.environ._data)  # type: ignore[attr-defined]  # Decoding them would take as long as many tests.
    variables.pop(b"PYTEST_CURRENT_TEST", None)
    return variables


def _umask() -> int:
    os.umask(mask := os.umask(0o022))
    return mask


_CHECKED: Final[dict[str, State]] = {
    "the working directory": (os.getcwd, os.chdir),
    "os.environ": (_environment, _contents(os.environb)[1]),
    "the umask": (_umask, os.umask),
    "the limit of open files": (
        partial(resource.getrlimit, resource.RLIMIT_NOFILE),
        partial(resource.setrlimit, resource.RLIMIT_NOFILE),
    ),
    "the trace function": (sys.gettrace, sys.settrace),
    "the profile function": (sys.getprofile, sys.setprofile),
    "the switch interval": (sys.getswitchinterval, sys.setswitchinterval),
    "gc.isenabled()": (gc.isenabled, lambda was: gc.enable() if was else gc.disable()),
    "gc.get_threshold()": (gc.get_threshold, lambda old: gc.set_threshold(*old)),
    "tracemalloc": (tracemalloc.is_tracing, lambda was: tracemalloc.start() if was else tracemalloc.stop()),
    "clock.SHIFT": _contents(vars(clock.SHIFT)),
    "MACHINE": (lambda: {"loop": MACHINE.loop, **vars(MACHINE)}, vars(MACHINE).update),
    "the declared commands": _contents(registry._declarations),
    **{
        f"the handler of {number.name}": (partial(_signal.getsignal, number), partial(_signal.signal, number))
        for number in (signal.SIGINT, signal.SIGTERM, signal.SIGHUP, signal.SIGCHLD, signal.SIGPIPE)
    },
}


def reset_reclaimer() -> None:
    """Give RECLAIMER the state that it has in a new process."""
    while RECLAIMER:  # Freeing a container may add those inside it.
        RECLAIMER.queue.clear()
        ABANDONED.clear()
    vars(RECLAIMER).update(vars(Reclaimer()), queue=RECLAIMER.queue)


def _difference(old: Any, new: Any) -> str:
    if isinstance(old, dict):
        keys = [key for key in old.keys() | new.keys() if old.get(key) != new.get(key)]
        return ", ".join(sorted(os.fsdecode(key) if isinstance(key, bytes) else str(key) for key in keys))
    return f"{old!r} became {new!r}"


_running: list[pytest.Item] = []
"""The test that is set up. The fixture `request` would tell it too, but pytest builds that one anew for each use."""


@pytest.hookimpl(tryfirst=True)
def pytest_runtest_setup(item: pytest.Item) -> None:
    _running[:] = [item]


@pytest.fixture(autouse=True)
def _global_state() -> None:
    """Surround the test and its own fixtures. Fixtures of a wider scope begin earlier and end later.

    The check belongs to the test and not to this fixture, because a simulated test renews its fixtures between runs.
    """
    (test,) = _running
    if _IS_CHECKED not in test.stash:
        test.stash[_IS_CHECKED] = True
        stack = contextlib.ExitStack()
        test.addfinalizer(stack.close)
        stack.callback(test.stash.__delitem__, _IS_CHECKED)
        stack.enter_context(_checked())


@contextlib.contextmanager
def _checked() -> Iterator[None]:
    reset_reclaimer()  # It refers to the last server, and so to its world. Once frozen, those would never be freed.
    # Collect, or the finalizers of earlier tests would run at some point of this one. After a test has unfrozen all
    # objects, as a search of the simulator does, the oldest generation would take seconds.
    gc.collect(1 if any(each is _CHECKED for each in gc.get_objects(2)) else 2)
    gc.freeze()  # The next collection examines only the objects of this test.
    reset_reclaimer()  # The collection may have given it containers.
    met_types.clear()
    before = {name: read() for name, (read, _) in _CHECKED.items()}
    with fake_clock.restored():
        yield
        if (world := sys.modules.get("cluster.simulation.world")) is not None:
            world.close_worlds()  # Ends the threads of simulated processes.
    changes = []
    for name, (read, restore) in _CHECKED.items():
        if (value := read()) != before[name]:
            changes.append(f"{name} ({_difference(before[name], value)})")
            restore(before[name])
    if changes:
        pytest.fail(f"this test has left global state changed: {'; '.join(changes)}", pytrace=False)
