"""The entry point for pytest, which loads the plugin or a substitute. A run that does not use Hashslot always works.

This module is outside the package ``hashslot``, because an application may have a module of that name. The distribution
of the pytest plugin has this file as ``hashslot_kit_plugin``, so that the two distributions share no file.
"""

from __future__ import annotations

import os
import sys
from importlib import import_module
from typing import Any

import pytest


class Substitute:
    """The plugin for runs in which the real one cannot be imported. Tests that need a fixture fail with the cause."""

    def __init__(self, failure: Exception) -> None:
        self._cause = f"Hashslot's plugin cannot be loaded: {type(failure).__name__}: {failure}"

    def pytest_addoption(self, parser: Any) -> None:
        """Declare the option that uses servers without a fixture."""
        parser.addini("hashslot_environment", self._cause, type="linelist")

    def pytest_configure(self, config: Any) -> None:
        """Declare the marker. Refuse to run an application that would use another server in place of Hashslot's."""
        config.addinivalue_line("markers", f"hashslot: {self._cause}")
        if config.getini("hashslot_environment"):
            raise pytest.UsageError(self._cause)

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtest_makereport(self, call: Any) -> None:
        """Give the cause in the report of a missing fixture."""
        failure = call.excinfo and call.excinfo.value
        if isinstance(failure, pytest.FixtureLookupError) and str(failure.argname).startswith("hashslot_"):
            failure.msg = self._cause


def _load() -> object:
    kit = os.path.join(os.path.dirname(os.path.abspath(__file__)), "hashslot-kit")
    if os.path.isdir(kit) and kit not in sys.path:
        sys.path.append(kit)  # Python reads no .pth file in a directory of PYTHONPATH, as after pip's --target.
    try:
        return import_module("hashslot.pytest_plugin")
    except Exception as failure:
        return Substitute(failure)


plugin = _load()
