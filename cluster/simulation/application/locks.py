"""Simulated locks, on which Python also builds conditions, events, semaphores, barriers and queues.

Ownership is tracked per process, outside the real lock, because real processes would each have their own lock. A global
lock therefore gives no mutual exclusion between instances, and a killed instance blocks no other. A process may still
release a plain lock that only another process holds, so that a test can talk to its instances through an ``Event`` or a
``Queue``. The seed decides which waiter gets a released lock.
"""

from __future__ import annotations

import _thread
import functools
import queue
import sys
import threading
from collections.abc import Callable
from typing import TYPE_CHECKING, Any, Final

import attrs

from cluster.simulation.application import scheduling
from cluster.simulation.application.names import Patches, around, instead
from cluster.simulation.application.refusals import CannotSimulate
from cluster.simulation.application.scheduling import ApplicationThread
from cluster.simulation.system.descriptors import Descriptor

if TYPE_CHECKING:
    from cluster.simulation.application.process import ApplicationProcess

_RLOCK: Final[Any] = type(threading.RLock())
_REAL: Final[dict[type, tuple[Any, Any]]] = {kind: (kind.acquire, kind.release) for kind in (_thread.LockType, _RLOCK)}
_REAL_GET: Final = queue.SimpleQueue.get
_IMPORTS: Final = vars(sys.modules["_frozen_importlib"])


@attrs.define
class Hold:
    """The state of a held lock in one process."""

    thread: ApplicationThread
    count: int = 1
    waiting: list[ApplicationThread] = attrs.field(factory=list)


def require_effect(thread: ApplicationThread) -> None:
    """Raise CannotSimulate if this Python ignores the replaced methods. A real wait for a lock would never end."""
    for lock in (threading.Lock(), threading.RLock()):
        with lock:
            if _hold_of(thread, lock) is None:
                raise CannotSimulate(f"the locks of this Python cannot be simulated: {sys.version}")


def _hold_of(thread: ApplicationThread, lock: object) -> Hold | None:
    holds = thread.run.holds.get(lock)
    return holds.get(thread.process) if holds else None


def _is_really_free(thread: ApplicationThread, lock: object, blocks: bool) -> bool:
    """Return whether no real thread holds a lock, perhaps after a real wait."""
    acquire, release = _REAL[_RLOCK if isinstance(lock, _RLOCK) else _thread.LockType]
    if acquire(lock, False) or (blocks and acquire(lock, True, scheduling.WATCHDOG_S * scheduling.WATCHDOG_CHECKS_MAX)):
        release(lock)
        return True
    if blocks:
        thread.refuse("waits for a lock that was acquired outside the run")
    return False


def _take(thread: ApplicationThread, lock: object, seconds: float | None, scope: ApplicationProcess | None) -> bool:
    """Acquire a lock among the threads of ``scope``, or of all processes."""
    holds = thread.run.holds.get(lock)
    hold = holds.get(scope) if holds else None
    if hold is None:
        if not _is_really_free(thread, lock, seconds is None):
            return thread.wait(bool, seconds)
        thread.run.holds.setdefault(lock, {})[scope] = Hold(thread)
        return True
    waiting = hold.waiting
    waiting.append(thread)
    try:
        return thread.wait(lambda: thread not in waiting, seconds)
    except BaseException:
        if thread not in waiting:
            _hand_off(thread, lock, scope)
        raise
    finally:
        if thread in waiting:
            waiting.remove(thread)


def _hand_off(thread: ApplicationThread, lock: object, scope: ApplicationProcess | None) -> None:
    holds = thread.run.holds.get(lock, {})
    if (hold := holds.get(scope)) is None:
        return
    if hold.waiting:
        hold.thread, hold.count = hold.waiting.pop(hold.thread.process.rng.randrange(len(hold.waiting))), 1
        hold.thread.wake()
    elif len(holds) > 1:
        del holds[scope]
    else:
        del thread.run.holds[lock]


def _seconds(blocking: bool, timeout: float) -> float | None:
    if timeout != -1 and (not blocking or timeout < 0):
        raise ValueError("a timeout needs a blocking call, and must not be negative")
    return 0 if not blocking else None if timeout == -1 else timeout


def _acquire(thread: ApplicationThread, lock: object, blocking: bool = True, timeout: float = -1) -> bool:
    is_import = sys._getframe(2).f_globals is _IMPORTS  # All processes have the same modules.
    return _take(thread, lock, _seconds(blocking, timeout), None if is_import else thread.process)


def _release(thread: ApplicationThread, lock: object, *_failure: object) -> None:
    holds = thread.run.holds.get(lock, {})
    if thread.process in holds:
        _hand_off(thread, lock, thread.process)
    elif others := [scope for scope in holds if scope is None or scope.is_alive]:
        _hand_off(thread, lock, others[0])
    elif thread.process.is_alive:
        _REAL[_thread.LockType][1](lock)


def _acquire_again(thread: ApplicationThread, lock: object, blocking: bool = True, timeout: float = -1) -> bool:
    if (hold := _hold_of(thread, lock)) is not None and hold.thread is thread:
        hold.count += 1
        return True
    return _take(thread, lock, _seconds(blocking, timeout), thread.process)


def _release_once(thread: ApplicationThread, lock: object, *_failure: object) -> None:
    if (hold := _hold_of(thread, lock)) is not None and hold.thread is thread:
        hold.count -= 1
        if not hold.count:
            _hand_off(thread, lock, thread.process)
    elif thread.process.is_alive:
        _REAL[_RLOCK][1](lock)


def _count_of(thread: ApplicationThread, lock: object) -> int:
    hold = _hold_of(thread, lock)
    return hold.count if hold is not None and hold.thread is thread else 0


def _release_all(thread: ApplicationThread, lock: object) -> int:
    count = _count_of(thread, lock)
    _hand_off(thread, lock, thread.process)
    return count


def _acquire_all(thread: ApplicationThread, lock: object, count: int) -> None:
    _take(thread, lock, None, thread.process)
    thread.run.holds[lock][thread.process].count = count


def _is_locked(thread: ApplicationThread, real: Callable[[object], bool], lock: object) -> bool:
    thread.count_call()
    return _hold_of(thread, lock) is not None or real(lock)


class _MethodOfLock:
    """A method that a ``Condition`` has from its lock. A condition created before the run has cached the real one."""

    def __init__(self, name: str, default: Any) -> None:
        self._name, self._default = name, default

    def __get__(self, condition: Any, kind: type | None = None) -> Any:
        if condition is None:
            return self._default
        return getattr(condition._lock, self._name, None) or self._default.__get__(condition)

    def __set__(self, condition: object, method: object) -> None:
        vars(condition)[self._name] = method


def _get(
    thread: ApplicationThread, items: queue.SimpleQueue[Any], block: bool = True, timeout: float | None = None
) -> Any:
    end_s = None if timeout is None else thread.host.monotonic_s() + timeout
    thread.count_call()
    while block and items.empty():
        event = thread.run.empty_queues.setdefault(items, Descriptor())
        rest_s = None if end_s is None else end_s - thread.host.monotonic_s()
        block = thread.wait(lambda event=event: thread.run.empty_queues.get(items) is not event, rest_s, [event])  # type: ignore[misc]
    return _REAL_GET(items, False)


def _put(thread: ApplicationThread, real: Callable[..., None], items: object, *args: object, **options: object) -> None:
    real(items, *args, **options)
    if (event := thread.run.empty_queues.pop(items, None)) is not None:
        wakers = list(event.watchers.values())
        thread.process.rng.shuffle(wakers)
        for wake in wakers:
            wake()


PATCHES: Final[Patches] = {
    "_thread:LockType.acquire": instead(_acquire),
    "_thread:LockType.__enter__": instead(lambda thread, lock: _take(thread, lock, None, thread.process)),
    **dict.fromkeys(("_thread:LockType.release", "_thread:LockType.__exit__"), instead(_release)),
    **dict.fromkeys(("_thread:LockType.locked", "_thread:RLock.locked"), around(_is_locked)),
    **dict.fromkeys(("_thread:RLock.acquire", "_thread:RLock.__enter__"), instead(_acquire_again)),
    **dict.fromkeys(("_thread:RLock.release", "_thread:RLock.__exit__"), instead(_release_once)),
    "_thread:RLock._is_owned": instead(lambda thread, lock: _count_of(thread, lock) > 0),
    "_thread:RLock._recursion_count": instead(_count_of),
    "_thread:RLock._release_save": instead(_release_all),
    "_thread:RLock._acquire_restore": instead(_acquire_all),
    **{
        f"threading:Condition.{name}": functools.partial(_MethodOfLock, name)
        for name in ("acquire", "release", "_is_owned", "_release_save", "_acquire_restore")
    },
    "queue:SimpleQueue.get": instead(_get),
    **dict.fromkeys(("queue:SimpleQueue.put", "queue:SimpleQueue.put_nowait"), around(_put)),
}
