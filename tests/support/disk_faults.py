"""Simulated disk errors: functions of ``os`` that raise OSError for the files that a test selects."""

from __future__ import annotations

import os
import stat
from collections.abc import Callable

import pytest


def fail(
    monkeypatch: pytest.MonkeyPatch, call: str, error: int, concerns: Callable[[int | str], bool] = lambda _file: True
) -> None:
    """Make ``os.<call>`` fail if ``concerns`` returns true for its first argument. ``monkeypatch`` undoes this."""
    real = getattr(os, call)

    def failing(file: int | str, *rest: object, **more: object) -> object:
        if concerns(file):
            raise OSError(error, os.strerror(error))
        return real(file, *rest, **more)

    monkeypatch.setattr(os, call, failing)


def is_directory(file: int | str) -> bool:
    """Return whether a descriptor or path belongs to a directory."""
    return stat.S_ISDIR(os.stat(file).st_mode)
