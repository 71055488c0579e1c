"""The C functions for snapshots and the table of keys, compiled for the tests. They replace those in Python."""

from __future__ import annotations

import contextlib
import sys
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

import hypothesis
import pytest

from cluster.base.errors import DeepDamage, RdbError
from cluster.base.native import listpack_entries, lzf, rdb_strings, snapshots
from cluster.base.native.table import PackedValue
from cluster.store.keyspace import database, keyspace, streams
from cluster.store.persistence import (
    stream_layout,
)
from tests.support import c_modules
from tests.support.examples import examples


def compiled_kernel() -> ModuleType:
    """Compile the kernel, and load it."""
    kernel = c_modules.compiled_kernel()
    kernel.use_classes(RdbError, DeepDamage, PackedValue)
    return kernel


CHOSEN = {
    lzf: ("compress", "decompress"),
    listpack_entries: ("encode_listpack", "read_entries"),
    rdb_strings: ("encode_strings", "encode_members"),
    snapshots: (
        "read_keys",
        "cut_entries",
        "list_bounds",
        "list_node",
        "packed_nodes",
        "pack_entries",
        "unpack_entries",
    ),
}
"""The functions that are chosen at import, by their module."""


def _replacements() -> list[tuple[ModuleType, str, object]]:
    """Return each module of the package or the tests that has a chosen function, with its name and the one in C."""
    kernel = compiled_kernel()
    functions = [(home, name, getattr(kernel, name)) for home, names in CHOSEN.items() for name in names]
    functions.append((snapshots, "rdb_runs", snapshots.runs_of(kernel.encode_entries)))
    functions.append((snapshots, "command_runs", snapshots.runs_of(kernel.encode_commands)))
    directories = (
        "cluster.base.native.",
        "cluster.store.persistence.",
        "cluster.store.keyspace.packed",
        "tests.store.persistence.",
    )
    modules = [module for name, module in sys.modules.items() if name.startswith(directories)]
    return [
        (module, name, function)
        for home, name, function in functions
        for module in modules
        if vars(module).get(name) is getattr(home, name)
    ]


@contextlib.contextmanager
def with_kernel() -> Iterator[None]:
    """Use the kernel in this block, as the compiled build does."""
    kernel = compiled_kernel()
    with pytest.MonkeyPatch.context() as patch:
        for module, name, function in _replacements():
            patch.setattr(module, name, function)
        patch.setattr(keyspace, "KEY_CLOCK", kernel.KeyClock)
        patch.setattr(database, "TABLE", kernel.Table)
        patch.setattr(database, "_EXPIRED", kernel.EXPIRED)
        for module in (streams, stream_layout):
            patch.setattr(module, "STREAM_NODE", kernel.StreamNode)
        yield


def given(*drawn: Any, **named: Any) -> Callable[[Callable[..., None]], Callable[[str], None]]:
    """Do what Hypothesis's `given` does, in modules with `each_build`. In Python, a tenth of the examples is enough."""

    def decorate(test: Callable[..., None]) -> Callable[[str], None]:
        in_c = hypothesis.given(*drawn, **named)(test)  # type: ignore[no-untyped-call]
        fewer = hypothesis.settings(max_examples=examples(10))
        in_python = fewer(hypothesis.given(*drawn, **named)(test))  # type: ignore[no-untyped-call]

        @pytest.mark.hypothesis
        def run(each_build: str) -> None:
            (in_c if each_build == "C" else in_python)()

        run.__name__, run.__doc__, run.__module__ = test.__name__, test.__doc__, test.__module__
        return run

    return decorate
