"""The C functions for snapshots and the table of keys, compiled for the tests. They replace those in Python."""

from __future__ import annotations

import contextlib
import functools
from collections.abc import Callable, Iterator
from types import ModuleType
from typing import Any

import hypothesis
import pytest

from cluster.keyspace import database, packed, streams
from cluster.native import lzf
from cluster.persistence import (
    aof_base_writer,
    listpack,
    rdb_format,
    rdb_layouts,
    rdb_reader,
    rdb_writer,
    stream_layout,
)
from cluster.persistence.native import prepared
from tests.support import c_modules
from tests.support.examples import examples


@functools.cache
def compiled_kernel() -> ModuleType:
    """Compile the kernel, and load it."""
    return prepared(c_modules.compiled_kernel())


@contextlib.contextmanager
def with_kernel() -> Iterator[None]:
    """Use the kernel in this block, as the compiled build does."""
    kernel = compiled_kernel()
    with pytest.MonkeyPatch.context() as patch:
        for name in ("compress", "decompress"):
            patch.setattr(lzf, name, getattr(kernel, name))
        patch.setattr(listpack, "encode", kernel.encode_listpack)
        patch.setattr(listpack, "read_entries", kernel.read_entries)
        for module in (aof_base_writer, packed, rdb_format, rdb_layouts, rdb_reader, rdb_writer):
            patch.setattr(module, "KERNEL", kernel)
        table = {"TABLE": kernel.Table, "KEY_CLOCK": kernel.KeyClock, "_EXPIRED": kernel.EXPIRED, "IS_COMPILED": True}
        for name, part in table.items():
            patch.setattr(database, name, part)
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
