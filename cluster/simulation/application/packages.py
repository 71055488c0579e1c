"""Decides which modules have separate state in each process under ``isolate``."""

from __future__ import annotations

import contextlib
import functools
import inspect
import json
import re
import sys
from collections.abc import Collection, Iterable
from importlib.machinery import EXTENSION_SUFFIXES
from pathlib import Path
from types import FunctionType, ModuleType
from typing import Any, Final, NamedTuple
from urllib.parse import unquote

_FRAMEWORKS: Final = (
    *("django", "rest_framework", "asgiref", "channels", "flask", "sqlalchemy"),
    *("celery", "kombu", "dramatiq", "rq", "huey", "taskiq", "arq"),
)
"""Installed packages that are isolated without being named, along with extensions such as ``django_redis``."""
_TOOLS: Final = (
    *("cluster", "hashslot", "trio", "attr", "attrs", "redis", "valkey", "psycopg", "psycopg2", "typing_extensions"),
    *("pytest", "_pytest", "py", "pluggy", "xdist", "execnet", "coverage", "mock", "hypothesis", "debugpy"),
)
"""Packages that the servers or the test runner use, or that the simulator adapts in other ways."""
_CLIENTS: Final = ("redis", "valkey")
_INSTALLED: Final = re.compile(r"(.*/(?:site|dist)-packages)/([^/.']+)")


class Packages(NamedTuple):
    """The choice of one test. ``named`` has packages or modules to isolate in addition to the default ones."""

    named: tuple[str, ...]
    test_module: str
    applications: tuple[str, ...] = ()
    """The installed packages that the test seems to be about. Unlike named ones, their test modules stay shared."""

    @classmethod
    def of(cls, test: Any, named: tuple[str, ...]) -> Packages:
        """Return the choice for a test function."""
        return cls(named, test.__module__, _applications_of(inspect.unwrap(test)))

    @property
    def test_path(self) -> str:
        return _path_of(globals_of(self.test_module))

    def is_isolated(self, name: str) -> bool:
        """Return whether an imported module belongs to the project, a known framework or a named package."""
        if self.is_shared(name) or is_standard(name):
            return False
        package = name.partition(".")[0]
        is_framework = package in _FRAMEWORKS or package.partition("_")[0] in _FRAMEWORKS
        if self._is_named(name) or is_framework or package in self.applications:
            return True
        path = _path_of(globals_of(name))
        return bool(path) and not dependency_at(path)

    def is_shared(self, name: str) -> bool:
        """Return whether objects of a module's classes stay shared even in an isolated global, as a test's fakes do."""
        package, last = name.partition(".")[0], name.rpartition(".")[2]
        is_test = name == self.test_module or last == "conftest" or last.startswith("test_") or package == "tests"
        return package in _TOOLS or package.startswith("pytest_") or (is_test and not self._is_named(name))

    def private_among(self, imported: Collection[str]) -> list[str]:
        """Return those of the newly imported modules that other processes must import for themselves.

        That includes whole new packages, which may have subclassed or registered with isolated ones, unless they have
        native code, which cannot be loaded twice.
        """
        native = {name.partition(".")[0] for name in imported if _is_native(name)}

        def is_private(name: str) -> bool:
            if (package := name.partition(".")[0]) not in imported:
                return self.is_isolated(name) and not _is_native(name)
            return not (package in native or self.is_shared(name) or is_standard(name))

        return list(filter(is_private, imported))

    def _is_named(self, name: str) -> bool:
        return any(f"{name}.".startswith(f"{each}.") for each in self.named)


@functools.cache
def dependency_at(path: str) -> str:
    """Return the installed package to which a file belongs, or nothing if the file is the project's own."""
    found = _INSTALLED.match(path)
    return "" if found is None or found[2] in _installed_projects(found[1]) else found[2]


@functools.cache
def _installed_projects(directory: str) -> frozenset[str]:
    """Return the packages that were installed from the project, as by ``pip install .``, tox or nox.

    Installers record such a source in direct_url.json. It has to contain the working directory or lie within it, which
    excludes the build directories of conda's packages and a directory of wheels elsewhere.
    """
    here, names = Path.cwd(), set[str]()
    for origin in Path(directory).glob("*.dist-info/direct_url.json"):
        try:
            url = json.loads(origin.read_bytes())["url"]
            source = Path(unquote(url.removeprefix("file://"))).resolve()
            is_near = source.is_relative_to(here) or here.is_relative_to(source)
            if url.startswith("file://") and is_near and source.exists():
                names.update(re.findall(r"^(\w+)(?:/|\.py,)", origin.with_name("RECORD").read_text("utf-8"), re.M))
        except (OSError, ValueError, LookupError):
            continue
    return frozenset(names - {"__pycache__"})


def _applications_of(test: object) -> tuple[str, ...]:
    """Return the installed packages to which a test's module or closure refers, and which import a Redis client."""
    values = list(getattr(test, "__globals__", {}).values())
    for cell in getattr(test, "__closure__", None) or ():
        with contextlib.suppress(ValueError):  # The variable has no value yet.
            values.append(cell.cell_contents)
    installed = {name for name in _packages_of(values) - {*_TOOLS} if dependency_at(_path_of(globals_of(name)))}
    modules = [name for name in list(sys.modules) if name.partition(".")[0] in installed]
    users = (name for name in modules if not _packages_of(globals_of(name).values()).isdisjoint(_CLIENTS))
    return tuple(sorted({name.partition(".")[0] for name in users}))


def _packages_of(values: Iterable[Any]) -> set[str]:
    """Return the packages that define these modules, functions, classes or objects, without evaluating lazy ones."""
    names = set()
    for value in list(values):
        if issubclass(kind := type(value), ModuleType):
            name = object.__getattribute__(value, "__dict__").get("__name__")
        else:
            name = (value if issubclass(kind, (type, FunctionType)) else kind).__module__
        names.add(str(name).partition(".")[0])
    return names


def _path_of(space: dict[str, Any]) -> str:
    return str(space.get("__file__") or space.get("__path__") or "")


def globals_of(name: str) -> dict[str, Any]:
    """Return the globals of an imported module, without loading a lazy one."""
    module = sys.modules.get(name)
    return object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}


def is_standard(name: str) -> bool:
    """Return whether a module belongs to Python itself."""
    return name.partition(".")[0] in sys.stdlib_module_names or name.startswith(("_sysconfigdata", "__mp_main__"))


def _is_native(name: str) -> bool:
    return str(globals_of(name).get("__file__")).endswith(tuple(EXTENSION_SUFFIXES))
