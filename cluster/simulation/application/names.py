"""Patches functions and methods for the duration of a run.

The modules of this package declare their patches in tables called ``PATCHES``. A key such as ``threading:Thread.start``
is the target, and its value builds the replacement from the original. A patch is applied once its module is imported.
Outside application threads a replacement calls the original, so a reference that outlives the run is harmless.

The methods of locks and ``datetime`` are patched inside their C types. Objects created before the run are then
simulated too, and ``isinstance`` and pickle see no new class.

time-machine and freezegun do not fit, because they have one time for all threads and cannot wait in virtual time. Here
each machine has its own clocks, and pytest keeps the real ones.
"""

from __future__ import annotations

import ctypes
import functools
import gc
import pkgutil
import sys
import time
from collections.abc import Callable
from types import BuiltinFunctionType, ClassMethodDescriptorType
from typing import Any, Final, TypeAlias

from cluster.simulation.application.aliases import ALIASES
from cluster.simulation.application.scheduling import ApplicationThread, caller

Patch: TypeAlias = Callable[[Any], Any]
Patches: TypeAlias = dict[str, Patch]

_IMMUTABLE_TYPE: Final = 1 << 8
_ABSENT: Final = object()
_NEW_ATTRIBUTES: Final = ("threading:Condition.acquire", "threading:Condition.release")
"""The patch targets that only the instances of the real class have."""
_REIMPORTED: Final = ("kombu.", "vine.")
"""The patched packages that each instance may import for itself (isolation.py)."""
_MADE: Final[dict[str, dict[int, Any]]] = {}
"""The replacements that other modules may have aliases of, by patch target and the id of the original function.
A mock gets a replacement of its own. Otherwise later runs would call the mock, and miss the aliases of the real one."""
_CLOCKS: Final = {f"time:{each.__name__}": each for each in gc.get_referrers(time) if type(each) is BuiltinFunctionType}
"""The real functions of ``time``, also while freezegun or a mock stands in their place."""


def instead(simulated: Callable[..., object]) -> Patch:
    """Return a patch whose function gets the calling thread, and then the arguments of the call."""

    def make(real: Callable[..., object]) -> Callable[..., object]:
        @functools.wraps(real, updated=())
        def switch(*arguments: object, **options: object) -> object:
            thread = caller()
            return real(*arguments, **options) if thread is None else simulated(thread, *arguments, **options)

        return switch

    return make


def around(simulated: Callable[..., object]) -> Patch:
    """Return a patch whose function gets the calling thread, the real function, and then the arguments of the call."""
    return lambda real: instead(lambda thread, /, *args, **options: simulated(thread, real, *args, **options))(real)


class _Function(staticmethod):  # type: ignore[type-arg]
    """A function of a module. Like one in C, it does not become a method in a class."""

    path: str

    def __reduce__(self) -> tuple[Any, ...]:
        return pkgutil.resolve_name, (self.path,)


class Patcher:
    """A context that applies patches, also to the aliases of their functions, and undoes all at its end."""

    def __init__(self, names: Patches) -> None:
        self._names = names | dict.fromkeys(("builtins:__import__", "importlib:import_module"), around(self._import))
        self._waiting: Patches = {}
        self._undo: list[tuple[Any, str, object]] = []

    def __enter__(self) -> None:
        assert not self._undo, "application runs cannot be nested"
        self._waiting = dict(self._names)
        try:
            self._apply()
            ALIASES.replace()
        except BaseException:
            self.__exit__()
            raise

    def __exit__(self, *_failure: object) -> None:
        self._waiting = {}
        ALIASES.restore()
        while self._undo:
            _put(*self._undo.pop())

    def _apply(self) -> None:
        for path in list(self._waiting):
            if (found := _find(path)) is not None:
                owner, name, real = found
                patch = self._waiting[path]
                if not path.startswith(_REIMPORTED):
                    del self._waiting[path]
                elif any(done[0] is owner and done[1] == name for done in reversed(self._undo)):
                    continue
                if path in _CLOCKS:
                    _replacement(path, owner, _CLOCKS[path], patch)
                replacement = _replacement(path, owner, real, patch)
                self._undo.append((owner, name, vars(owner).get(name, _ABSENT)))
                _put(owner, name, replacement)

    def _import(self, _thread: ApplicationThread, real: Callable[..., object], /, *args: Any, **options: Any) -> Any:
        count = len(sys.modules)
        module = real(*args, **options)
        if len(sys.modules) != count:
            self._apply()
        return module


def _find(path: str) -> tuple[Any, str, Any] | None:
    """Return the owner (module or class), name and current value of a patch target, or None if it is missing."""
    module, _, dotted = path.partition(":")
    class_name, _, name = dotted.rpartition(".")
    owner: Any = sys.modules.get(module)
    if owner is not None and class_name:
        owner = vars(owner).get(class_name)
    if owner is None:
        return None
    for space in map(vars, owner.__mro__ if isinstance(owner, type) else (owner,)):
        if name in space:
            return owner, name, space[name]
    return (owner, name, None) if path in _NEW_ATTRIBUTES else None


def _replacement(path: str, owner: Any, real: Any, patch: Patch) -> Any:
    made = _MADE.setdefault(path, {})
    if type(real) is _Function:
        return real  # The end of a mock from inside a run has put it back.
    if id(real) in made:
        return made[id(real)]
    if not isinstance(owner, type):
        if made:
            ALIASES.forget_references()
        function = made[id(real)] = _Function(patch(real))
        function.path = path
        ALIASES.add(real, function)
        return function
    if isinstance(real, ClassMethodDescriptorType):
        method: Any = classmethod(patch(real))
        ALIASES.add(real.__get__(None, owner), method.__get__(None, owner))
        return made.setdefault(id(real), method)
    if isinstance(real, classmethod | staticmethod):
        return type(real)(patch(real.__func__))
    return staticmethod(patch(real)) if path.endswith(".__new__") else patch(real)


def _put(owner: Any, name: str, value: object) -> None:
    if isinstance(owner, type) and owner.__flags__ & _IMMUTABLE_TYPE:
        attributes = gc.get_referents(vars(owner))[0]
        if value is _ABSENT:
            del attributes[name]
        else:
            attributes[name] = value
        ctypes.pythonapi.PyType_Modified(ctypes.py_object(owner))
    elif value is _ABSENT:
        delattr(owner, name)
    else:
        setattr(owner, name, value)
