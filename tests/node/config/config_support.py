"""Helpers for the tests of the configuration: a Config without a log, and a working directory."""

from __future__ import annotations

import os
import re
from collections.abc import Iterator
from pathlib import Path

import pytest

from cluster.base.resp.parser import split_inline
from cluster.base.settings import Settings, decode_text, encode_text
from cluster.node.config.hidden_passwords import shown_line
from cluster.node.config.live import Config
from cluster.node.monitoring.log import Log


def quiet_config(**changes: object) -> Config:
    """Return a Config with default settings. Keyword arguments set attributes of Settings."""
    settings = Settings()
    for name, value in changes.items():
        assert hasattr(settings, name)
        setattr(settings, name, value)
    return Config(settings, Log(Settings(logfile=os.devnull)))


def loaded(text: str | bytes, **changes: object) -> Config:
    """Return a Config that has read ``text``."""
    config = quiet_config(**changes)
    config.read(overrides=text.encode() if isinstance(text, str) else text)
    return config


def with_hidden_passwords(text: str) -> str:
    """Return redis-server's error about a configuration line, without the passwords that only our server hides."""

    def hide(quoted: re.Match[str]) -> str:
        line = encode_text(quoted[1])
        name, *arguments = split_inline(line) or [b""]
        return f">>> '{decode_text(shown_line(line, [name.lower(), *arguments] if name else []))}'\n"

    return re.sub(r">>> '(.*)'\n", hide, text)


@pytest.fixture
def in_directory(tmp_path: Path) -> Iterator[Path]:
    """Change into a temporary directory. Restore the old one afterwards, even if the directive ``dir`` was used."""
    before = os.getcwd()
    os.chdir(tmp_path)
    yield tmp_path
    os.chdir(before)
