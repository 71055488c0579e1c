"""Decides which modules have separate state in each process under ``isolate``."""

from __future__ import annotations

import sys
from collections.abc import Collection
from importlib.machinery import EXTENSION_SUFFIXES
from types import ModuleType
from typing import Any, Final, NamedTuple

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


class Packages(NamedTuple):
    """The choice of one test. ``named`` has packages or modules to isolate in addition to the default ones."""

    named: tuple[str, ...]
    test_module: str

    def is_isolated(self, name: str) -> bool:
        """Return whether an imported module belongs to the project, a known framework or a named package."""
        if self.is_shared(name) or is_standard(name):
            return False
        if self._is_named(name) or _is_among(name, _FRAMEWORKS):
            return True
        space = globals_of(name)
        path = str(space.get("__file__") or space.get("__path__") or "")
        return bool(path) and "site-packages" not in path and "dist-packages" not in path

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


def globals_of(name: str) -> dict[str, Any]:
    """Return the globals of an imported module, without loading a lazy one."""
    module = sys.modules.get(name)
    return object.__getattribute__(module, "__dict__") if issubclass(type(module), ModuleType) else {}


def is_standard(name: str) -> bool:
    """Return whether a module belongs to Python itself."""
    return name.partition(".")[0] in sys.stdlib_module_names or name.startswith(("_sysconfigdata", "__mp_main__"))


def _is_among(name: str, packages: Collection[str]) -> bool:
    package = name.partition(".")[0]
    return package in packages or package.partition("_")[0] in packages


def _is_native(name: str) -> bool:
    return str(globals_of(name).get("__file__")).endswith(tuple(EXTENSION_SUFFIXES))
