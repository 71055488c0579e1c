"""Raises an exception at one chosen step of the server's code, as SQLite's tests fail the n-th allocation.

A step is one execution of a line in ``cluster/``. A loop contributes only its first rounds. Tracing sees neither
compiled modules nor C, so the tests need the Python build.
"""

from __future__ import annotations

import linecache
import sys
from collections import Counter
from collections.abc import Callable
from pathlib import Path
from types import CodeType, FrameType
from typing import Any, Final, NamedTuple

import cluster
from tests.support.isolation import require_own_process

_PACKAGE: Final = str(Path(cluster.__file__).parent)
_SIMULATOR: Final = str(Path(_PACKAGE, "simulation"))
_ROUNDS_MAX: Final = 2
_CANNOT_FAIL: Final = ("try:", "except ", "finally:", "return\n")


class InjectedError(Exception):
    """The unexpected exception."""


class Step(NamedTuple):
    code: CodeType
    line: int
    repetition: int

    def __str__(self) -> str:
        return f"{Path(self.code.co_filename).relative_to(_PACKAGE)}:{self.line}, repetition {self.repetition}"


def _concerns_finalizer(frame: FrameType) -> bool:
    """Python ignores the exception of a finalizer, which a half-built object causes too, but pytest reports it."""
    name = frame.f_code.co_name
    return name == "__del__" or (name == "__init__" and hasattr(frame.f_locals.get("self"), "__del__"))


class Tracer:
    """Records the steps in what the functions ``below`` call, and raises InjectedError at the step ``failing``."""

    def __init__(self, below: tuple[str, ...], failing: Step | None = None) -> None:
        require_own_process()
        self.steps: list[Step] = []
        self._below, self._failing = below, failing
        self._repetitions: Counter[tuple[CodeType, int]] = Counter()

    @property
    def has_failed(self) -> bool:
        return self.steps[-1:] == [self._failing]

    def on_call(self, frame: FrameType, _event: str, _argument: Any) -> Any:
        """The function for ``sys.settrace``."""
        if not frame.f_code.co_filename.startswith(_PACKAGE):
            return None
        while frame.f_back is not None:
            if frame.f_code.co_filename.startswith(_SIMULATOR) or _concerns_finalizer(frame):
                return None
            frame = frame.f_back
            if frame.f_code.co_qualname in self._below:
                return self._on_line
        return None

    def _on_line(self, frame: FrameType, event: str, _argument: Any) -> Any:
        code, line = frame.f_code, frame.f_lineno
        if event == "line" and self._repetitions[code, line] < _ROUNDS_MAX:
            self._repetitions[code, line] += 1
            if not linecache.getline(code.co_filename, line).lstrip().startswith(_CANNOT_FAIL):
                self.steps.append(Step(code, line, self._repetitions[code, line]))
                if self.has_failed:
                    raise InjectedError  # This also ends the tracing.
        return self._on_line


def run_traced(action: Callable[[], object], *, below: str = "", failing: Step | None = None) -> list[Step]:
    """Run ``action`` and return its steps, up to ``failing``. With ``below``, only what that function calls counts."""
    tracer = Tracer((below or run_traced.__qualname__,), failing)
    earlier = sys.gettrace()
    sys.settrace(tracer.on_call)
    try:
        action()
    finally:
        sys.settrace(earlier)
    assert failing is None or tracer.has_failed, f"this run has not come to {failing}"
    return tracer.steps
