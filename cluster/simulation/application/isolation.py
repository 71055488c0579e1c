"""Gives each process its own module state, as ``fork`` would.

The test's process starts from the state of the real one, and an instance from the state that the test had when it added
the instance. Objects keep their identity, and only their contents are swapped when another process runs: if app0 adds
to ``mailer.SENT``, the set is emptied before app1 runs, and refilled for app0. Importing the modules again for each
instance would instead miss what the test has already imported, and lose its mocks and its test database's settings.

A module that a process imports for the first time is private to that process.
"""

from __future__ import annotations

import ast
import functools
import gc
import itertools
import logging
import operator
import sys
from collections.abc import Callable, Iterable
from types import ModuleType
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from cluster.simulation.application.mutables import Finder, Mutable, Namespace
from cluster.simulation.application.packages import Packages, globals_of

if TYPE_CHECKING:
    from cluster.simulation.application.process import ApplicationProcess
    from cluster.simulation.system.host import Host

_GROUP_SIZE: Final = 128
_SEPARATOR: Final = (object(),)
_INHERITED_LOCALS: Final = (("celery._state", "_tls"),)
"""``shared_task`` finds its app there. Other thread-local values, such as database connections, must start empty."""


def _new_cache(cached: Any) -> Any:
    new = functools.lru_cache(**cached.cache_parameters())(cached.__wrapped__)
    vars(new).update(vars(cached))
    return new


def _new_counter(counter: Any) -> Any:
    try:
        return itertools.count(*ast.literal_eval(f"[{repr(counter).removeprefix('count(')[:-1]}]"))
    except ValueError:  # It counts something other than int or float.
        return counter


_REPLACED: Final[dict[int, Callable[[Any], Any]]] = {
    id(type(functools.cache(len))): _new_cache,
    id(itertools.count): _new_counter,
}
"""The types whose contents Python cannot swap, by id, with the function that makes one for a new process."""


class _State(NamedTuple):
    contents: dict[Mutable, Any]
    """The saved contents of the objects that some process has changed. A missing object has its initial contents."""
    modules: dict[str, ModuleType]


class _Unchanged:
    """A group of objects that no process has changed so far. One comparison checks them all."""

    def __init__(self, members: Iterable[Mutable]) -> None:
        self._members = {member: member.contents() for member in members}
        self._index()

    def _index(self) -> None:
        self._views = [part for each in self._members if each.views() for part in (*each.views(), _SEPARATOR)]
        self._others = [part for each in self._members if not each.views() for part in (each.target, _SEPARATOR)]
        self._expected = list(self._contents())

    def _contents(self) -> Iterable[object]:
        return itertools.chain(*self._views, gc.get_referents(*self._others))

    def take_changed(self) -> list[Mutable]:
        if all(map(operator.is_, self._contents(), self._expected)):
            return []
        changed = [each for each, old in self._members.items() if [*map(id, each.contents())] != [*map(id, old)]]
        for each in changed:
            del self._members[each]
        self._index()
        return changed


class Isolation:
    """The module state of all processes of one run. None stands for the real process."""

    def __init__(self, packages: Packages) -> None:
        self._packages, self._finder = packages, Finder(packages)
        self._unchanged: list[_Unchanged] = []
        self._changed: list[Mutable] = [Namespace(globals_of("_frozen_importlib")["_module_locks"])]
        self._shared_modules = set(sys.modules)
        self._active: ApplicationProcess | None = None
        self._states: dict[ApplicationProcess | None, _State] = {None: _State({}, {})}
        self._templates: dict[Host, _State] = {}
        self._output = sys.stdout, sys.stderr, list(logging.root.handlers), logging.root.level

    def fork(self, host: Host) -> None:
        """Let each future process of a machine start from the current state."""
        self._save()
        unchanged: list[Mutable] = []
        for each in self._finder.find([value for changed in self._changed for value in changed.contents()]):
            (self._changed if _needs_replacements(each.initial) else unchanged).append(each)
        self._unchanged += [
            _Unchanged(unchanged[at : at + _GROUP_SIZE]) for at in range(0, len(unchanged), _GROUP_SIZE)
        ]
        self._templates[host] = self._save()

    def switch_to(self, process: ApplicationProcess | None) -> None:
        """Put the state of a process in place."""
        for name in self._save().modules:
            del sys.modules[name]
        if process is not None and process not in self._states:
            self._states[process] = _with_replacements(self._templates[process.host])
        self._active, state = process, self._states[process]
        sys.modules.update(state.modules)
        for each in self._changed:
            each.restore(state.contents.get(each, each.initial))
        if process is None:  # Workers such as Celery's redirect the output of their process.
            sys.stdout, sys.stderr, logging.root.handlers, level = self._output
            logging.root.setLevel(level)

    def _save(self) -> _State:
        for group in self._unchanged:
            self._changed += group.take_changed()
        names = self._states[self._active].modules.keys() & sys.modules.keys()
        if len(sys.modules) != len(self._shared_modules) + len(names):
            imported = sys.modules.keys() - self._shared_modules
            names.update(self._packages.private_among(imported))
            self._shared_modules = sys.modules.keys() - names
        state = _State({each: each.save() for each in self._changed}, {name: sys.modules[name] for name in names})
        self._states[self._active] = state
        return state


def with_process_setup(main: Callable[[], object]) -> Callable[[], object]:
    """Let an instance's main function begin with the thread-local values that imports have set in this thread.

    It must not inherit Celery's cached host name, however, or all workers would have the same name.
    """
    found = [globals_of(module).get(name) for module, name in _INHERITED_LOCALS]
    saved = [(local, dict(vars(local))) for local in found if local is not None]

    def start() -> object:
        for local, values in saved:
            vars(local).update(values)
        if clear_cache := getattr(globals_of("celery.utils.nodenames").get("gethostname"), "clear", None):
            clear_cache()
        return main()

    return start


def _needs_replacements(saved: Any) -> bool:
    return type(saved) is dict and not _REPLACED.keys().isdisjoint(map(id, map(type, (*saved, *saved.values()))))


def _with_replacements(template: _State) -> _State:
    made: dict[int, object] = {}

    def own(value: object) -> object:
        if (make := _REPLACED.get(id(type(value)))) is not None and id(value) not in made:
            made[id(value)] = make(value)
        return made.get(id(value), value)

    contents = {
        each: {own(key): own(value) for key, value in saved.items()} if _needs_replacements(saved) else saved
        for each, saved in template.contents.items()
    }
    return _State(contents, template.modules)
