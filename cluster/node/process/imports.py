"""Keeps the source of the modules that a server has not yet imported, in case an upgrade replaces their files.

For example, a node of version A that gets its first JSON.SET after pip has installed version B still runs A's code for
JSON.
"""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from importlib.machinery import EXTENSION_SUFFIXES, ModuleSpec, SourceFileLoader
from importlib.util import spec_from_file_location
from types import CodeType, ModuleType
from typing import Final

_PACKAGE: Final = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
_NOT_FOR_SERVERS: Final = ("admin", "simulation", "__pycache__")


def keep_sources() -> None:
    """Read the modules that may be imported later."""
    with contextlib.suppress(OSError):  # The node starts even if its files are gone already.
        for name, path in _sources_in(_PACKAGE, "cluster"):
            if name not in sys.modules:
                _KeptFinder.loaders[name] = _KeptLoader(name, path)
    sys.meta_path.insert(0, _KeptFinder)


class _KeptLoader(SourceFileLoader):
    """Loads a module as it was when this object was created."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._source = self.get_data(path)

    def get_code(self, fullname: str) -> CodeType | None:
        with contextlib.suppress(Exception):  # The file is gone, no descriptor is left, or the bytecode is damaged.
            if self.get_data(self.path) == self._source:
                return super().get_code(fullname)  # This uses the bytecode.
        return self.source_to_code(self._source, self.path)


class _KeptFinder:
    loaders: Final[dict[str, _KeptLoader]] = {}

    @classmethod
    def find_spec(cls, name: str, _path: object, _target: ModuleType | None = None, /) -> ModuleSpec | None:
        loader = cls.loaders.get(name)
        return None if loader is None else spec_from_file_location(name, loader.path, loader=loader)


def _sources_in(directory: str, package: str) -> Iterator[tuple[str, str]]:
    """Yield the names and files of the uncompiled modules of a package."""
    entries = os.listdir(directory)
    for entry in entries:
        stem, _, suffix = entry.partition(".")
        if suffix == "py" and stem + EXTENSION_SUFFIXES[0] not in entries:
            yield package if stem == "__init__" else f"{package}.{stem}", f"{directory}/{entry}"
        elif not suffix and stem not in _NOT_FOR_SERVERS and os.path.isdir(f"{directory}/{stem}"):
            yield from _sources_in(f"{directory}/{stem}", f"{package}.{stem}")
