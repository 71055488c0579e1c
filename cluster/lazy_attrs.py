"""``attrs.define`` and ``attrs.frozen``, but with the methods generated when they are needed.

attrs compiles source code for each class, which takes from one to ten milliseconds. A node defines well over a hundred
such classes, and starts with a few instances of some of them. A general ``__init__`` serves for those instances. attrs
takes over when there are more, or at the first use of anything else that it generates, such as ``==`` or
``attrs.fields``. Instances are the same as with attrs, including their slots. Classes with a base class or other
rare features go to attrs at once.
"""

from __future__ import annotations

import contextlib
from collections.abc import Callable
from functools import cached_property, partial
from types import FunctionType, SimpleNamespace
from typing import TYPE_CHECKING, Any, Final

import attrs

__all__ = ["define", "define_in_place", "frozen", "generate_all"]

GENERAL_INSTANCES: Final = 20
"""The number of instances that the general ``__init__`` serves. It is about ten times slower than a generated one."""

_incomplete: dict[type, _Declaration] = {}


class _Placeholder:
    """Stands for a member that attrs may generate, until its first use."""

    def __init__(self, name: str) -> None:
        self._name = name

    def __get__(self, instance: object, owner: type) -> Any:
        if declaration := _incomplete.get(owner):
            declaration.generate()
        return getattr(owner if instance is None else instance, self._name)


_OF_MUTABLE: Final = (
    *("__eq__", "__hash__", "__repr__", "__getstate__", "__setstate__"),
    *("__replace__", "__match_args__", "__attrs_attrs__"),
)
_PLACEHOLDERS: Final = {name: _Placeholder(name) for name in (*_OF_MUTABLE, "__setattr__", "__delattr__")}
_SPECIAL: Final = frozenset(("__init__", "__init_subclass__", "__attrs_pre_init__", "__slots__"))
_FIELD: Final[Any] = type(attrs.field())
_FACTORY: Final[Any] = attrs.Factory
_DEFINE: Final[Any] = attrs.define
_FROZEN: Final[Any] = attrs.frozen


class _Declaration:
    """A class body, and the class that gets attrs' methods for it."""

    def __init__(self, declared: type, decorator: Callable[..., Any], options: dict[str, bool]) -> None:
        self.fields = declared.__annotations__
        self.body = {name: value for name, value in vars(declared).items() if name not in ("__dict__", "__weakref__")}
        self.body |= {"__qualname__": declared.__qualname__, "__annotations__": self.fields}
        self.result: Any = declared
        self._decorator = decorator
        self._options = options
        self._instances = 0

    def generate(self) -> None:
        # attrs works on a class of its own, so two threads may do this at once.
        complete = vars(self._decorator(type(self.result.__name__, (), self.body), **self._options))
        kept = {*self.body, *self.fields, "__weakref__", "__slots__"}  # A test may have replaced a member meanwhile.
        for name in complete.keys() - kept:
            setattr(self.result, name, complete[name])
        for name, placeholder in _PLACEHOLDERS.items():
            if vars(self.result).get(name) is placeholder:
                with contextlib.suppress(AttributeError):  # The other thread was faster.
                    delattr(self.result, name)
        _incomplete.pop(self.result, None)

    def initialize(self, instance: object, arguments: tuple[object, ...], keywords: dict[str, object]) -> None:
        self._instances += 1
        values = self._bind(arguments, keywords) if self._instances <= GENERAL_INSTANCES else None
        if values is None:
            self.generate()
            self.result.__init__(instance, *arguments, **keywords)
            return
        for name, value, is_factory in values:
            object.__setattr__(instance, name, value() if is_factory else value)
        if "__attrs_post_init__" in self.body:
            self.result.__attrs_post_init__(instance)

    def _bind(self, arguments: tuple[object, ...], keywords: dict[str, object]) -> list[tuple[str, Any, bool]] | None:
        """Return each field's value or factory. None leaves a wrong call, or a field with rare options, to attrs."""
        if arguments and self._options.get("kw_only"):
            return None
        values: list[tuple[str, Any, bool]] = []
        positional, named = list(reversed(arguments)), dict(keywords)
        for name in self.fields:
            default, is_argument, keyword = self.body.get(name, attrs.NOTHING), True, name.lstrip("_")
            if type(default) is _FIELD:
                if default.converter or default._validator or default.on_setattr or (default.kw_only and positional):
                    return None
                default, is_argument, keyword = default._default, default.init, default.alias or keyword
            if is_argument and (positional or keyword in named):
                values.append((name, positional.pop() if positional else named.pop(keyword), False))
            elif type(default) is _FACTORY:
                if default.takes_self:
                    return None
                values.append((name, default.factory, True))
            elif default is not attrs.NOTHING:
                values.append((name, default, False))
            elif is_argument:
                return None
        return None if positional or named else values

    def stand_ins(self, names: tuple[str, ...]) -> dict[str, object]:
        """Return the general ``__init__``, and placeholders for those of ``names`` that the body does not define."""

        def general_init(instance: object, /, *arguments: object, **keywords: object) -> None:
            self.initialize(instance, arguments, keywords)

        known = {*self.body, *(() if self._options.get("eq", True) else ("__eq__", "__hash__"))}
        return {"__init__": general_init, **{name: _PLACEHOLDERS[name] for name in names if name not in known}}


def generate_all() -> None:
    """Complete all classes now, in a process that will fork many servers or that measures costs."""
    for declaration in list(_incomplete.values()):
        declaration.generate()


def _is_plain(declared: type, options: dict[str, bool]) -> bool:
    """Return whether a class needs nothing of attrs but slots and methods."""
    if declared.__bases__ != (object,) or type(declared) is not type or options.keys() - {"eq", "repr", "kw_only"}:
        return False
    annotations = declared.__annotations__
    for name, member in vars(declared).items():
        if name in annotations:
            continue
        function = getattr(member, "fget", None) or getattr(member, "__func__", member)
        uses_super = isinstance(function, FunctionType) and "__class__" in function.__code__.co_freevars
        if uses_super or name in _SPECIAL or isinstance(member, (_FIELD, cached_property)):
            return False
    return "ClassVar" not in str(annotations)


def _with_slots(decorator: Callable[..., Any], declared: type | None = None, /, **options: bool) -> Any:
    if declared is None:
        return partial(_with_slots, decorator, **options)
    if not _is_plain(declared, options):
        return decorator(declared, **options)
    declaration = _Declaration(declared, decorator, options)
    members = {name: value for name, value in declaration.body.items() if name not in declaration.fields}
    members |= declaration.stand_ins(tuple(_PLACEHOLDERS) if decorator is _FROZEN else _OF_MUTABLE)
    members["__slots__"] = (*declaration.fields, "__weakref__")
    members["__init_subclass__"] = lambda _subclass: declaration.generate()
    declaration.result = type(declared.__name__, (), members)
    _incomplete[declaration.result] = declaration
    return declaration.result


def define_in_place(declared: type | None = None, /, **options: bool) -> Any:
    """``define`` for a class of which mypyc may have made a struct, which no other class can replace."""
    if declared is None:
        return partial(define_in_place, **options)
    if "__mypyc_attrs__" not in vars(declared):
        return _with_slots(_DEFINE, declared, **options)
    declaration = _incomplete[declared] = _Declaration(declared, _DEFINE, options)
    members = declaration.stand_ins(_OF_MUTABLE)
    for name, member in members.items():
        setattr(declared, name, member)
    # mypyc copies __init__ and __attrs_attrs__ from the result. Reading them from the class would generate it.
    return SimpleNamespace(**members)


if TYPE_CHECKING:
    from attrs import define, frozen
else:
    define = partial(_with_slots, _DEFINE)
    frozen = partial(_with_slots, _FROZEN)
