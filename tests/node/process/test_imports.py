"""The importer of a server's process."""

import importlib
import os
import py_compile
import sys
import zipfile
from pathlib import Path

import pytest

from cluster.node.process import imports


@pytest.fixture
def library(tmp_path, monkeypatch):
    """A directory at the front of sys.path, which has a package in the role of ``cluster``'s directory."""
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    monkeypatch.setattr(imports._KeptFinder, "loaders", {})
    monkeypatch.setattr(imports, "_PACKAGE", str(tmp_path / "own"))
    monkeypatch.syspath_prepend(tmp_path)
    imports._entries.cache_clear()
    yield tmp_path
    imports._entries.cache_clear()
    for name in [name for name in sys.modules if name.startswith(("fruit", "cluster.fruit"))]:
        del sys.modules[name]
    vars(sys.modules["cluster"]).pop("fruit", None)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@pytest.mark.slow
def test_modules_are_those_that_python_would_import(library):
    write(library / "fruit.py", "NAME = 'a module, which the package hides'")
    write(library / "fruit/__init__.py", "NAME = 'package'")
    write(library / "fruit/apple.py", "NAME = 'submodule'")
    write(library / "fruit_namespace/pear.py", "NAME = 'without __init__'")
    write(library / "later/fruit_first.py", "NAME = 'hidden by the archive'")
    with zipfile.ZipFile(library / "archive.zip", "w") as archive:
        archive.writestr("fruit_first.py", "NAME = 'archived'")
    sys.path[1:1] = [str(library / "archive.zip"), str(library / "later")]
    imports.begin_start()
    names = ("fruit", "fruit.apple", "fruit_namespace.pear", "fruit_first")
    modules = [importlib.import_module(name) for name in names]
    assert [module.NAME for module in modules] == ["package", "submodule", "without __init__", "archived"]
    assert (modules[1].__file__, modules[1].__package__) == (str(library / "fruit/apple.py"), "fruit")
    with pytest.raises(ModuleNotFoundError):
        importlib.import_module("fruit.missing")


@pytest.mark.parametrize(("text", "age_s", "expected"), [("N = 2", 0, 1), ("N = 2", 5, 2), ("N = 22", 0, 22)])
def test_bytecode_counts_only_if_the_source_has_its_time_and_size(library, text, age_s, expected):
    source = write(library / "fruit.py", "N = 1")
    py_compile.compile(source, invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
    written_s = source.stat().st_mtime
    os.utime(write(source, text), (written_s, written_s - age_s))
    imports.begin_start()
    assert expected == importlib.import_module("fruit").N


def test_code_names_its_file_although_it_was_compiled_elsewhere(library):
    """``pip install --target`` compiles in a temporary directory. Tracebacks would lack their source lines."""
    source = write(library / "fruit.py", "def peel(): pass")
    py_compile.compile(source, dfile="/gone/fruit.py", invalidation_mode=py_compile.PycInvalidationMode.TIMESTAMP)
    imports.begin_start()
    assert importlib.import_module("fruit").peel.__code__.co_filename == str(source)


@pytest.mark.parametrize("code", [b"", b"\xff", b"N"], ids=["truncated", "no marshal data", "no code"])
def test_damaged_bytecode_does_not_fail_a_late_import(library, code):
    source = write(library / "own/fruit.py", "VERSION = 'A'")
    bytecode = Path(py_compile.compile(source))
    bytecode.write_bytes(bytecode.read_bytes()[:16] + code)
    imports.end_start()
    assert importlib.import_module("cluster.fruit").VERSION == "A"


@pytest.mark.parametrize("change", ["none", "replaced", "removed"])
def test_a_late_import_gets_the_version_that_has_started(library, change):
    files = [write(library / "own/fruit" / name, "VERSION = 'A'") for name in ("__init__.py", "apple.py")]
    imports.begin_start()
    imports.end_start()
    for file in files:
        if change == "replaced":
            py_compile.compile(write(file, "VERSION = 'B'"))
        elif change == "removed":
            file.unlink()
    assert [importlib.import_module(name).VERSION for name in ("cluster.fruit", "cluster.fruit.apple")] == ["A", "A"]
