from __future__ import annotations

import tempfile
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.node.data_set.harness import Home
from tests.support.fake_clock import FakeClock


@pytest.fixture(scope="session")
def homes(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide the parent of all directories of `home`. Each `tmp_path` would take as long as its test."""
    return tmp_path_factory.mktemp("homes")


@pytest.fixture
def home(homes: Path, monkeypatch: pytest.MonkeyPatch, still_time: FakeClock) -> Iterator[Home]:
    """Provide the directory of a node, in which a test creates one server after the other."""
    home = Home(Path(tempfile.mkdtemp(dir=homes)), monkeypatch, still_time)
    yield home
    home.close()
