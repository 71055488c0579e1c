"""A server imports the version that it started with."""

import importlib
import py_compile
import sys
from pathlib import Path

import pytest

from cluster.node.process import imports


@pytest.fixture
def library(tmp_path, monkeypatch):
    """A directory with a package in the role of ``cluster``'s directory."""
    monkeypatch.setattr(sys, "meta_path", list(sys.meta_path))
    monkeypatch.setattr(imports._KeptFinder, "loaders", {})
    monkeypatch.setattr(imports, "_PACKAGE", str(tmp_path / "own"))
    yield tmp_path
    for name in [name for name in sys.modules if name.startswith("cluster.fruit")]:
        del sys.modules[name]
    vars(sys.modules["cluster"]).pop("fruit", None)


def write(path, text):
    path.parent.mkdir(parents=True, exist_ok=True)
    path.write_text(text)
    return path


@pytest.mark.parametrize("code", [b"", b"\xff", b"N"], ids=["truncated", "no marshal data", "no code"])
def test_damaged_bytecode_does_not_fail_a_late_import(library, code):
    source = write(library / "own/fruit.py", "VERSION = 'A'")
    bytecode = Path(py_compile.compile(source))
    bytecode.write_bytes(bytecode.read_bytes()[:16] + code)
    imports.keep_sources()
    assert importlib.import_module("cluster.fruit").VERSION == "A"


@pytest.mark.parametrize("change", ["none", "replaced", "removed"])
def test_a_late_import_gets_the_version_that_has_started(library, change):
    files = [write(library / "own/fruit" / name, "VERSION = 'A'") for name in ("__init__.py", "apple.py")]
    imports.keep_sources()
    for file in files:
        if change == "replaced":
            py_compile.compile(write(file, "VERSION = 'B'"))
        elif change == "removed":
            file.unlink()
    assert [importlib.import_module(name).VERSION for name in ("cluster.fruit", "cluster.fruit.apple")] == ["A", "A"]
