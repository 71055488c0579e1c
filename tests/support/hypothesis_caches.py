"""Fills Hypothesis's caches before the first test, as a pytest plugin.

In a new checkout, Hypothesis parses all imported modules for their constants, and builds its Unicode tables. One worker
of pytest-xdist does that while the others wait, and they then read its files. Hypothesis also parses the modules for
their imports, which it keeps only in memory. That happens here too, so that no forked process repeats it.
"""

from __future__ import annotations

import contextlib
import fcntl
import os
from collections.abc import Generator, Iterator
from pathlib import Path

import hypothesis
import pytest
from hypothesis import strategies

from tests.support import tiers


@contextlib.contextmanager
def first_alone(directory: Path) -> Iterator[None]:
    """Let the first process run the block alone. Those that arrive in the meantime wait, then run it concurrently."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        with contextlib.suppress(OSError):  # On a file system without locks, each process does the work.
            try:
                fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
            except BlockingIOError:
                fcntl.flock(descriptor, fcntl.LOCK_SH)
        yield
    finally:
        os.close(descriptor)


@pytest.hookimpl(wrapper=True)
def pytest_collection_modifyitems(config: pytest.Config) -> Generator[None]:
    """Surround Hypothesis's own hook, which collects the constants."""
    with first_alone(config.rootpath):
        strategies.text().validate()  # Otherwise the tables would count towards the first test that draws text.
        return (yield)


def pytest_collection_finish(session: pytest.Session) -> None:
    """Run an empty property test in the name of each module that has a real one."""
    for module in {item.module.__name__ for item in session.items if tiers.is_random(item)}:  # type: ignore[attr-defined]

        def test(nothing: None) -> None:
            pass

        test.__module__ = module
        hypothesis.given(strategies.none())(test)()
