"""Finds other references to patched functions, such as the one that ``from time import sleep`` creates.

The search covers module globals, class attributes, and the defaults and closures of functions and methods (a dataclass
keeps its ``default_factory`` in a closure). A module is searched again only if its number of globals has changed.
"""

from __future__ import annotations

import functools
import sys
import weakref
from collections.abc import Callable, Iterator
from types import BuiltinFunctionType, CellType, FunctionType, MethodType, ModuleType
from typing import Any, Final, TypeAlias

_Reference: TypeAlias = tuple[Callable[[], Any], Callable[[Any], None]]
"""The functions that read and write one reference."""

_KEEP_THE_REAL: Final = frozenset(
    {"cluster", "hashslot", "trio", "_pytest", "pluggy", "pytest_timeout", "xdist", "execnet", "coverage"}
    | {"freezegun", "time_machine", "debugpy"}
)


class Aliases:
    """The known references to all patched functions."""

    def __init__(self) -> None:
        self._replacements: dict[object, object] = {}
        self._reals: dict[object, object] = {}
        self._kinds: set[type] = {BuiltinFunctionType, FunctionType, MethodType, type}
        self._modules: dict[str, tuple[weakref.ref[ModuleType], int, list[_Reference]]] = {}
        """Each searched module, with the number of its globals and its references to patched functions."""

    def add(self, real: object, replacement: object) -> None:
        """Register a function whose aliases are patched along with it."""
        self._replacements[_key(real)], self._reals[_key(replacement)] = replacement, real
        self._kinds.add(type(replacement))

    def forget_references(self) -> None:
        """Drop the cached references, so that the next patch searches all modules again."""
        self._modules.clear()

    def replace(self) -> None:
        """Point all aliases at the replacements."""
        self._exchange(self._replacements)

    def restore(self) -> None:
        """Point all aliases back at the real functions, including those in modules imported during the run."""
        self._exchange(self._reals)

    def _exchange(self, others: dict[object, object]) -> None:
        for name, module in list(sys.modules.items()):
            if not issubclass(type(module), ModuleType):
                continue
            space = object.__getattribute__(module, "__dict__")  # vars() would load a lazy module.
            known = self._modules.get(name)
            if known is None or known[0]() is not module or known[1] != len(space):
                is_spared = name.partition(".")[0] in _KEEP_THE_REAL or "pydev" in name
                references = [] if is_spared else list(self._in_module(space))
                known = self._modules[name] = weakref.ref(module), len(space), references
            for read, write in known[2]:
                if self._is_alias(value := read()) and _key(value) in others:
                    write(others[_key(value)])

    def _is_alias(self, value: object) -> bool:
        try:
            return type(value) in self._kinds and ((key := _key(value)) in self._replacements or key in self._reals)
        except TypeError:  # A class whose metaclass has no hash, or a method of such a callable.
            return False

    def _in_module(self, space: dict[str, Any]) -> Iterator[_Reference]:
        module = space.get("__name__")
        for name, value in list(space.items()):
            if self._is_alias(value):
                yield functools.partial(space.get, name), functools.partial(space.__setitem__, name)
            elif type(value) is FunctionType and (
                value.__module__ == module or self._is_alias(vars(value).get("__wrapped__"))
            ):
                yield from self._in_function(value)
            elif issubclass(type(value), type) and vars(value).get("__module__") == module:
                yield from self._in_class(value)

    def _in_class(self, kind: type) -> Iterator[_Reference]:
        for name, value in list(vars(kind).items()):
            if self._is_alias(value):
                # The original binds as a method here, and its replacement would not.
                if type(value) is not FunctionType:
                    yield functools.partial(vars(kind).get, name), functools.partial(type.__setattr__, kind, name)
            elif type(value) is FunctionType:
                yield from self._in_function(value)
            elif type(value) in (classmethod, staticmethod) and type(value.__func__) is FunctionType:
                yield from self._in_function(value.__func__)

    def _in_function(self, function: FunctionType) -> Iterator[_Reference]:
        if function.__globals__.get("__name__", "").startswith("cluster.simulation."):
            return  # A replaced method keeps its real function.
        for index, value in enumerate(function.__defaults__ or ()):
            if self._is_alias(value):
                yield functools.partial(_default, function, index), functools.partial(_set_default, function, index)
        options = function.__kwdefaults__ or {}
        for name, value in options.items():
            if self._is_alias(value):
                yield functools.partial(options.get, name), functools.partial(options.__setitem__, name)
        for cell in function.__closure__ or ():
            if self._is_alias(_content(cell)):
                yield functools.partial(_content, cell), functools.partial(setattr, cell, "cell_contents")


def _key(function: object) -> object:
    """Return a key for a function. The hash of one in C changes while time-machine has exchanged its code."""
    return (id(function.__self__), function.__name__) if type(function) is BuiltinFunctionType else function


def _default(function: FunctionType, index: int) -> object:
    return next(iter((function.__defaults__ or ())[index:]), None)


def _set_default(function: FunctionType, index: int, value: object) -> None:
    defaults = function.__defaults__ or ()
    function.__defaults__ = (*defaults[:index], value, *defaults[index + 1 :])


def _content(cell: CellType) -> object:
    try:
        return cell.cell_contents
    except ValueError:
        return None


ALIASES: Final = Aliases()
