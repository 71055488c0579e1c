"""The rows of docs/reference/limits.md, and the functions that register a try for one."""

from __future__ import annotations

import re
import time
import tracemalloc
from collections.abc import Callable
from pathlib import Path
from typing import Any

import pytest

from cluster.base.errors import HashslotError
from tests.support.costs import counted_calls
from tests.support.sessions import ServerHarness

DOCUMENT = Path(__file__).parents[2] / "docs" / "reference" / "limits.md"
MEMORY_MAX_BYTES = 4 << 20
CALLS_MAX = 100_000
CPU_MAX_S = 2.0
"""A cap for the work inside C functions, which counting calls does not see. It ignores the load of the machine."""
MIB = 1 << 20

TRIES: dict[str, Callable[[], object]] = {}
"""For each row of the tables, by its first column: a function that exceeds the limit and checks the refusal."""
Try = Callable[[], object]


def row(name: str) -> Callable[[Try], Try]:
    """Register a function for a row."""

    def register(function: Try) -> Try:
        assert name not in TRIES
        TRIES[name] = function
        return function

    return register


def documented_rows() -> list[list[str]]:
    """Return the cells of the tables of sizes, with links reduced to their text."""
    sizes = DOCUMENT.read_text().partition("\n## Sizes\n")[2]
    sizes = re.sub(r"\[([^]]+)\]\([^)]+\)", r"\1", sizes)
    cells = [[cell.strip() for cell in line.split("|")[1:]] for line in sizes.splitlines() if line.startswith("| ")]
    return [each for each in cells if each[0] != "input"]


ROWS = {cells[0]: cells[2] for cells in documented_rows()}
QUICK_ROWS = {cells[0] for cells in documented_rows() if "†" not in cells[1]}
"""The rows that promise a quick refusal."""
CAPPED: list[Try] = []
"""The actions that :func:`capped` has measured."""


def capped(action: Callable[[], Any], memory_bytes: int = MEMORY_MAX_BYTES, calls: int = CALLS_MAX) -> Any:
    """Return the result of ``action``. Fail if it needs much memory or CPU time, also if it raises an exception."""
    CAPPED.append(action)
    began_s = time.thread_time()
    tracemalloc.start()
    try:
        with counted_calls(calls):
            return action()
    finally:
        peak, spent_s = tracemalloc.get_traced_memory()[1], time.thread_time() - began_s
        tracemalloc.stop()
        assert peak < memory_bytes, f"{peak} bytes"
        assert spent_s < CPU_MAX_S, f"{spent_s} s of CPU time"


def error_in(name: str) -> str:
    """Return the error text that the table names for a row, up to its variable part."""
    text = re.search(r"`([^`…(]+[^`… (])", ROWS[name])
    assert text is not None
    return text[1]


def refused(name: str, *request: str | bytes | int, before: tuple[Any, ...] = (), **settings: Any) -> None:
    """Register a row that a command exceeds. ``before`` is sent first."""

    @row(name)
    def ask() -> None:
        with ServerHarness(**settings) as bench:
            client = bench.connect()
            if before:
                client.ask(*before)
            reply = capped(lambda: client.ask(*request))
        assert reply.startswith(b"-" + error_in(name).encode()), reply


def raises(name: str, error: type[HashslotError], memory_bytes: int = MEMORY_MAX_BYTES) -> Callable[[Try], Try]:
    """Register a function that must raise ``error`` with the text of the row."""

    def register(function: Try) -> Try:
        @row(name)
        def check() -> None:
            with pytest.raises(error, match=re.escape(error_in(name))):
                capped(function, memory_bytes)

        return function

    return register
