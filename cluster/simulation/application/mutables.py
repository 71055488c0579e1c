"""Finds the mutable objects that module globals lead to, and saves and restores their contents in place."""

from __future__ import annotations

import abc
import contextlib
import ctypes
import functools
import gc
import itertools
import sys
import threading
import weakref
from collections import OrderedDict, deque
from collections.abc import Callable, Iterable, Iterator
from types import CellType, FunctionType, MemberDescriptorType, MethodType, ModuleType
from typing import Any, Final

from cluster.simulation.application.packages import Packages, globals_of, is_standard

_DATA_MODULES: Final = frozenset(
    {"builtins", "abc", "typing", "types", "collections", "collections.abc", "contextlib", "functools", "itertools"}
    | {"weakref", "_weakrefset", "queue", "argparse", "configparser", "threading"}
    | {"asyncio.locks", "asyncio.queues", "asyncio.mixins"}
)
"""The standard modules whose classes hold plain data. Others, such as loggers and files, belong to the real process."""
_WRAPPERS: Final = (tuple, frozenset, MethodType, staticmethod, classmethod, functools.partial)
_SCALARS: Final = frozenset({str, bytes, int, float, bool, type(None), property, MemberDescriptorType})
_SHARED_GLOBALS: Final = (("django.core.mail", "outbox"),)
"""Globals through which a framework lets tests observe the application."""
_ABSENT: Final = object()
_dict_of: Final = ctypes.PYFUNCTYPE(ctypes.py_object, ctypes.py_object, ctypes.c_void_p)(
    ("PyObject_GenericGetDict", ctypes.pythonapi)
)
"""``vars`` for lazy proxies too, whose ``__dict__`` is a property that evaluates them."""


class Mutable(abc.ABC):
    """The contents of one object."""

    def __init__(self, target: Any) -> None:
        self.target = target
        self.initial = self.save()

    @abc.abstractmethod
    def save(self) -> Any:
        """Return a shallow copy of the contents."""

    @abc.abstractmethod
    def restore(self, saved: Any) -> None:
        """Replace the contents."""

    def views(self) -> tuple[Iterable[object], ...]:
        """Return live views of the contents, or nothing if ``gc.get_referents`` has to list them."""
        return ()

    def contents(self) -> list[object]:
        """Return the objects that the target refers to now."""
        views = self.views()
        return list(itertools.chain(*views)) if views else gc.get_referents(self.target)


class Namespace(Mutable):
    """The attributes of a module or an object."""

    def save(self) -> Any:
        return self.target.copy()

    def restore(self, saved: Any) -> None:
        self.target.update(saved)
        if len(self.target) != len(saved):
            for name in self.target.keys() - saved.keys():
                del self.target[name]

    def views(self) -> tuple[Iterable[object], ...]:
        return (self.target.values(),)


class _Class(Mutable):
    def save(self) -> Any:
        return vars(self.target).copy()

    def restore(self, saved: Any) -> None:
        present = vars(self.target)
        for name in present.keys() - saved.keys():
            type.__delattr__(self.target, name)
        for name, value in saved.items():
            if present.get(name, _ABSENT) is not value:
                type.__setattr__(self.target, name, value)

    def views(self) -> tuple[Iterable[object], ...]:
        return (vars(self.target).values(),)


class _Dict(Mutable):
    def save(self) -> Any:
        return self.target.copy() if type(self.target) is dict else dict(dict.items(self.target))

    def restore(self, saved: Any) -> None:
        dict.clear(self.target)
        dict.update(self.target, saved)

    def views(self) -> tuple[Iterable[object], ...]:
        return dict.keys(self.target), dict.values(self.target)


class _OrderedDict(Mutable):
    def save(self) -> Any:
        return {key: dict.__getitem__(self.target, key) for key in OrderedDict.__iter__(self.target)}

    def restore(self, saved: Any) -> None:
        OrderedDict.clear(self.target)
        for key, value in saved.items():
            OrderedDict.__setitem__(self.target, key, value)


class _Set(Mutable):
    def save(self) -> Any:
        return set(self.target)

    def restore(self, saved: Any) -> None:
        set.intersection_update(self.target, saved)
        set.update(self.target, saved)


class _List(Mutable):
    base: Any = list

    def save(self) -> Any:
        return list(self.base.__iter__(self.target))

    def restore(self, saved: Any) -> None:
        self.base.clear(self.target)
        self.base.extend(self.target, saved)


class _Deque(_List):
    base = deque


class _Slots(Mutable):
    def __init__(self, slots: list[Any], target: object) -> None:
        self._slots = slots
        super().__init__(target)

    def save(self) -> Any:
        saved = {}
        for slot in self._slots:
            with contextlib.suppress(AttributeError, ValueError):
                saved[slot] = slot.__get__(self.target)
        return saved

    def restore(self, saved: Any) -> None:
        for slot in self.save().keys() - saved.keys():
            slot.__delete__(self.target)
        for slot, value in saved.items():
            slot.__set__(self.target, value)


_CONTAINERS: Final[dict[type, Callable[[Any], Mutable]]] = {
    OrderedDict: _OrderedDict,
    dict: _Dict,
    set: _Set,
    list: _List,
    deque: _Deque,
}


class Finder:
    """A traversal that can be continued, and returns each object once."""

    def __init__(self, packages: Packages) -> None:
        self._is_isolated, self._is_shared = functools.cache(packages.is_isolated), functools.cache(packages.is_shared)
        self._test_module = packages.test_module
        shared = [*vars(sys).values(), *(globals_of(module).get(name) for module, name in _SHARED_GLOBALS)]
        self._seen: dict[int, object] = {id(each): each for each in shared}
        self._makers: dict[int, list[Callable[[Any], Mutable]]] = {}

    def find(self, roots: Iterable[object]) -> Iterator[Mutable]:
        """Yield the new objects that ``roots`` or the isolated modules lead to."""
        seen, pending = self._seen, list(roots)
        pending += [each for each in globals_of(self._test_module).values() if self._has_isolated_class(each)]
        for name in list(sys.modules):
            if id(space := globals_of(name)) not in seen:
                seen[id(space)] = space
                if self._is_isolated(name) and self._is_isolated(str(space.get("__name__"))):  # It may be an alias.
                    pending += space.values()
                    yield Namespace(space)
        scalars = set(map(id, _SCALARS))
        while pending:
            value = pending.pop()
            if id(type(value)) not in scalars and id(value) not in seen:
                seen[id(value)] = value
                pending += self._fixed_parts(value)
                for mutable in self._mutable_parts(value):
                    if mutable.target is value or id(mutable.target) not in seen:
                        seen[id(mutable.target)] = mutable.target
                        pending += mutable.contents()
                        yield mutable

    def _has_isolated_class(self, value: object) -> bool:
        return self._is_isolated(_module_of(type(value)))

    def _fixed_parts(self, value: Any) -> Iterable[object]:
        kind = type(value)
        if kind is FunctionType:
            module = str(value.__globals__.get("__name__"))
            if self._is_shared(module) or is_standard(module):
                return ()
            cells = zip(value.__code__.co_freevars, value.__closure__ or (), strict=True)
            defaults = (*(value.__defaults__ or ()), *(value.__kwdefaults__ or {}).values())
            return (*defaults, vars(value) or None, *(cell for name, cell in cells if name != "__class__"))
        if issubclass(kind, weakref.ref):
            return (weakref.ref.__call__(value),)
        return gc.get_referents(value) if issubclass(kind, _WRAPPERS) else (kind,)

    def _mutable_parts(self, value: Any) -> list[Mutable]:
        kind = type(value)
        if issubclass(kind, type):
            return [_Class(value)] if self._is_isolated(_module_of(value)) else []
        if id(kind) not in self._makers:
            self._makers[id(kind)] = list(self._makers_for(kind)) if self._holds_data(kind) else []
        return [make(value) for make in self._makers[id(kind)]]

    def _holds_data(self, kind: type) -> bool:
        if issubclass(kind, (FunctionType, ModuleType, threading.Thread, *_WRAPPERS)):
            return False
        modules = [_module_of(base) for base in kind.__mro__]
        return modules[0] != "typing" and all(
            name in _DATA_MODULES if is_standard(name) else not self._is_shared(name) for name in modules
        )

    @staticmethod
    def _makers_for(kind: type) -> Iterator[Callable[[Any], Mutable]]:
        if kind.__dictoffset__:
            yield lambda value: Namespace(_dict_of(ctypes.py_object(value), None))
        yield from [maker for base, maker in _CONTAINERS.items() if issubclass(kind, base)][:1]
        spaces = [vars(base) for base in kind.__mro__ if "__slots__" in vars(base)]
        slots = [slot for space in spaces for slot in space.values() if type(slot) is MemberDescriptorType]
        if slots or kind is CellType:
            yield functools.partial(_Slots, slots or [vars(CellType)["cell_contents"]])


def _module_of(kind: type) -> str:
    """Return the module of a class. That of a proxy class can be a property, so a method has to tell."""
    name: Any = kind.__module__
    if type(name) is str:
        return name
    members: Iterable[Any] = vars(kind).values()
    return next((each.__module__ for each in members if type(each) is FunctionType), "builtins")
