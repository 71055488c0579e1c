"""Gives each simulated process its own state in shared clients, pools and executors.

Real processes would each have their own global ``client = redis.Redis()``. Simulated ones share the object, so each
gets a private set of its attributes, without connections, at first use. The original attributes are restored after the
run. No connection, slot map or thread therefore leaks to another instance, across a restart, or into the next run.
"""

from __future__ import annotations

import asyncio
import contextlib
import copy
import enum
import functools
import queue
import socket
import threading
import weakref
from collections import OrderedDict, defaultdict, deque
from collections.abc import Callable
from concurrent.futures import Future, ThreadPoolExecutor
from types import MemberDescriptorType, MethodType
from typing import Any, Final, TypeAlias, cast

from cluster.simulation.application.names import Patches
from cluster.simulation.application.process import ApplicationProcess
from cluster.simulation.application.run import Run
from cluster.simulation.application.scheduling import caller

_State: TypeAlias = dict[str, Any]

LIBRARIES: Final = ("redis", "valkey")
_CLASSES: Final = (
    "concurrent.futures.thread:ThreadPoolExecutor",
    *(
        f"{library}{part}.{kind}"
        for library in LIBRARIES
        for part in ("", ".asyncio")
        for kind in (
            f"client:{library.title()}",
            f"cluster:{library.title()}Cluster",
            "connection:ConnectionPool",
            "sentinel:Sentinel",
        )
    ),
)
_PATHS: Final = frozenset(_CLASSES)
_COPIED_PACKAGES: Final = frozenset({*LIBRARIES, "queue", "threading", "asyncio"})
_LEFT_OUT: Final = (
    *(socket.socket, threading.Thread, Future),
    *(asyncio.StreamReader, asyncio.StreamWriter, asyncio.BaseTransport, asyncio.Future, asyncio.AbstractEventLoop),
)
_MADE_ANEW: Final = (queue.SimpleQueue, asyncio.Lock, asyncio.Condition, weakref.WeakSet)
_VALUES: Final = (type, enum.Enum, BaseException, dict, list, set, tuple, str, bytes, int, float)
"""The bases of classes that a plain copy of attributes would break."""
_plain_get: Final = object.__getattribute__


class Shared:
    """The attributes that one object has for each process. None stands for the real process."""

    def __init__(self, reference: Callable[[], Any], creator: ApplicationProcess | None) -> None:
        self.reference = reference
        self.creator = self.user = creator
        self.states: dict[ApplicationProcess | None, _State] = {}
        """The attributes of all users but the present one."""

    def switch_to(self, process: ApplicationProcess | None) -> None:
        """Swap the attributes of a process into the object."""
        thing = self.reference()
        self.states[self.user], self.user = _state_of(thing), process
        if process is not None and process not in self.states:
            parent = self.states.get(process.run.processes[0]) or self.states[self.creator]
            self.states[process] = _copy(parent, {})
            if issubclass(type(thing), ThreadPoolExecutor):
                self.states[process] |= {"_idle_semaphore": threading.Semaphore(0), "_shutdown": False}
        _put_state(thing, self.states.pop(process))


def executors_of(process: ApplicationProcess) -> list[ThreadPoolExecutor]:
    """Return the executors that a process has used."""
    used = [
        each for each in list((process.run.clients or {}).values()) if each.user is process or process in each.states
    ]
    return [thing for each in used if issubclass(type(thing := each.reference()), ThreadPoolExecutor)]


def restore(run: Run) -> None:
    """Restore each object to its state in the process that created it, and drop the other states."""
    all_shared, run.clients = list((run.clients or {}).values()), None
    for shared in all_shared:
        if shared.user is not shared.creator and shared.reference() is not None:
            shared.switch_to(shared.creator)


def _with_process_state(real: Callable[..., Any]) -> Callable[..., Any]:
    def access(thing: object, *args: object) -> Any:
        if (thread := caller()) is not None and (clients := thread.run.clients) is not None:
            shared = clients.get(key := id(thing))
            if (shared is None or shared.user is not thread.process) and thread.may_wait:  # Not in a finalizer.
                if shared is None:
                    reference = weakref.ref(thing, lambda _reference: clients.pop(key, None))
                    shared = clients[key] = Shared(reference, None if _state_of(thing) else thread.process)
                if shared.user is not thread.process:
                    shared.switch_to(thread.process)
        return real(thing, *args)

    return access


@functools.cache
def _slots_of(kind: type) -> dict[str, MemberDescriptorType]:
    spaces = [vars(base) for base in reversed(kind.__mro__)]
    return {name: slot for space in spaces for name, slot in space.items() if type(slot) is MemberDescriptorType}


def _state_of(thing: Any) -> _State:
    kind: Any = type(thing)
    state = dict(_plain_get(thing, "__dict__")) if kind.__dictoffset__ else {}
    for name, slot in _slots_of(kind).items():
        with contextlib.suppress(AttributeError):
            state[name] = slot.__get__(thing)
    return state


def _put_state(thing: Any, state: _State) -> None:
    kind: Any = type(thing)
    for name, slot in _slots_of(kind).items():
        if name in state:
            slot.__set__(thing, state.pop(name))
    if kind.__dictoffset__:
        _plain_get(thing, "__dict__").clear()
        _plain_get(thing, "__dict__").update(state)


@functools.cache
def _is_client_state(kind: type) -> bool:
    """Return whether an object of this class belongs to the state of the client that refers to it."""
    if issubclass(kind, _VALUES) or any(f"{base.__module__}:{base.__name__}" in _PATHS for base in kind.__mro__):
        return False
    return any(base.__module__.partition(".")[0] in _COPIED_PACKAGES for base in kind.__mro__)


def _copy(value: Any, copies: dict[int, Any]) -> Any:
    """Return a value as a new process would have it. ``copies`` has those made so far, by the ids of the originals."""
    kind: Any = type(value)
    if (key := id(value)) in copies:
        return copies[key]
    if issubclass(kind, _LEFT_OUT):
        return None
    if kind is MethodType:
        return MethodType(
            value.__func__,
            _copy(value.__self__, copies) if _is_client_state(cast(type, type(value.__self__))) else value.__self__,
        )
    if kind is tuple:
        return tuple(_copy(item, copies) for item in value)
    if kind in _MADE_ANEW:
        new = copies[key] = kind()
    elif kind is threading.Condition:
        new = copies[key] = threading.Condition(value._lock)
    elif kind in (dict, OrderedDict, defaultdict):
        new = copies[key] = copy.copy(value)
        new.update({name: _copy(item, copies) for name, item in value.items()})
    elif kind in (list, deque, set):
        new = copies[key] = copy.copy(value)
        new.clear()
        items = [_copy(item, copies) for item in value if not issubclass(type(item), _LEFT_OUT)]
        (new.update if kind is set else new.extend)(items)
    elif _is_client_state(kind):
        new = copies[key] = object.__new__(kind)
        _put_state(new, {name: _copy(item, copies) for name, item in _state_of(value).items()})
    else:
        return value
    return new


PATCHES: Final[Patches] = {
    f"{kind}.{name}": _with_process_state for kind in _CLASSES for name in ("__getattribute__", "__setattr__")
}
