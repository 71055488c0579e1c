"""Imports a server's modules: quickly at the start, and later even if an upgrade has replaced their files.

Python's importer spends a tenth of the start-up time on finding and opening some 750 small modules. During the start,
this one lists each directory once, and leaves all but the usual cases to Python.

Afterwards it keeps the source of Hashslot's modules that are not yet imported. For example, a node of version A that
gets its first JSON.SET after pip has installed version B still runs A's code for JSON.
"""

from __future__ import annotations

import _imp
import contextlib
import marshal
import os
import sys
from collections.abc import Iterator, Sequence
from functools import cache
from importlib.machinery import EXTENSION_SUFFIXES, ExtensionFileLoader, ModuleSpec, PathFinder, SourceFileLoader
from importlib.util import MAGIC_NUMBER, spec_from_file_location
from types import CodeType, ModuleType
from typing import Final

_PACKAGE: Final = os.path.dirname(os.path.dirname(os.path.dirname(__file__)))
_SUFFIXES: Final = (*EXTENSION_SUFFIXES, ".py")
_NOT_FOR_SERVERS: Final = ("admin", "simulation", "__pycache__")


def begin_start() -> None:
    """Speed up the imports until :func:`end_start`."""
    if sys.pycache_prefix is None and not sys.flags.optimize:  # Otherwise bytecode files have other names.
        sys.meta_path.insert(sys.meta_path.index(PathFinder), _QuickFinder)


def end_start() -> None:
    """Read the modules that may be imported later."""
    if _QuickFinder in sys.meta_path:
        sys.meta_path.remove(_QuickFinder)
    with contextlib.suppress(OSError):  # The node starts even if its files are gone already.
        for name, path in _sources_in(_PACKAGE, "cluster"):
            if name not in sys.modules:
                _KeptFinder.loaders[name] = _KeptLoader(name, path)
    sys.meta_path.insert(0, _KeptFinder)
    _entries.cache_clear()


@cache
def _entries(directory: str) -> frozenset[str] | None:
    """Return the names in a directory. None stands for something else, such as an archive, which Python must search."""
    try:
        return frozenset(os.listdir(directory)) if directory.startswith("/") else None
    except OSError:
        return frozenset() if directory.endswith(".zip") and not os.path.exists(directory) else None


class _QuickFinder:
    @staticmethod
    def find_spec(name: str, path: Sequence[str] | None, _target: ModuleType | None = None, /) -> ModuleSpec | None:
        stem = name.rpartition(".")[2]
        for directory in sys.path if path is None else path:
            entries = _entries(directory)
            if entries is None:
                return None
            if stem in entries:
                package = f"{directory}/{stem}"
                if spec := _spec_in(package, "__init__", name):
                    spec.submodule_search_locations = [package]
                return spec
            if spec := _spec_in(directory, stem, name):
                return spec
        return None


def _spec_in(directory: str, stem: str, name: str) -> ModuleSpec | None:
    entries = _entries(directory) or ()
    for suffix in _SUFFIXES:
        if stem + suffix in entries:
            origin = f"{directory}/{stem}{suffix}"
            bytecode = f"{directory}/__pycache__/{stem}.{sys.implementation.cache_tag}.pyc" if suffix == ".py" else None
            loader = _QuickLoader(name, origin, bytecode) if bytecode else ExtensionFileLoader(name, origin)
            spec = ModuleSpec(name, loader, origin=origin)
            spec.has_location, spec.cached = True, bytecode
            return spec
    return None


class _QuickLoader(SourceFileLoader):
    """Takes valid bytecode directly. Python's loader handles everything else, and writes the bytecode."""

    def __init__(self, name: str, path: str, bytecode_path: str) -> None:
        super().__init__(name, path)
        self._bytecode_path = bytecode_path

    def get_code(self, fullname: str) -> CodeType | None:
        try:
            header, data = _header_for(self.path), _read(self._bytecode_path)
        except OSError:
            return super().get_code(fullname)
        if not data.startswith(header):
            return super().get_code(fullname)
        code: CodeType = marshal.loads(memoryview(data)[len(header) :])
        # Tracebacks need the present path, and the files may have been moved after they were compiled.
        _imp._fix_co_filename(code, self.path)  # type: ignore[attr-defined]  # typeshed lacks it.
        return code


class _KeptLoader(SourceFileLoader):
    """Loads a module as it was when this object was created."""

    def __init__(self, name: str, path: str) -> None:
        super().__init__(name, path)
        self._source = _read(path)

    def get_code(self, fullname: str) -> CodeType | None:
        with contextlib.suppress(Exception):  # The file is gone, no descriptor is left, or the bytecode is damaged.
            if _read(self.path) == self._source:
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
    entries = _entries(directory) or ()
    for entry in entries:
        stem, _, suffix = entry.partition(".")
        if suffix == "py" and stem + EXTENSION_SUFFIXES[0] not in entries:
            yield package if stem == "__init__" else f"{package}.{stem}", f"{directory}/{entry}"
        elif not suffix and stem not in _NOT_FOR_SERVERS:
            yield from _sources_in(f"{directory}/{stem}", f"{package}.{stem}")


def _header_for(source_path: str) -> bytes:
    """Return the header of valid bytecode for a source file: no flags, the file's time and its size (PEP 552)."""
    status = os.stat(source_path)
    numbers = (int(status.st_mtime) & 0xFFFFFFFF) << 32 | status.st_size << 64
    return MAGIC_NUMBER + numbers.to_bytes(12, "little")


def _read(path: str) -> bytes:
    descriptor = os.open(path, os.O_RDONLY)
    try:
        return os.read(descriptor, os.fstat(descriptor).st_size)
    finally:
        os.close(descriptor)
