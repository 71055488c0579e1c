"""Tests that no text asks a package index for Hashslot. The project is not on PyPI, so a stranger may own the name."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

ROOT = Path(__file__).resolve().parents[2]
DIRECTORIES = (".ci", "benchmarks", "checks", "cluster", "docs", "examples", "hashslot", "tests", "tools")
SUFFIXES = ("", ".py", ".md", ".sh", ".conf", ".mk")

_NAME = r"(?<![\w/.-])hashslot(?![\w/-]|\.\w)"
_BY_NAME = re.compile(rf"\b(?:pip[3x]?|uv|poetry)\b.* (?:install|add|wheel) [^`#\n]*{_NAME}|{_NAME}\[")


def asks_an_index(line: str) -> bool:
    return "hashslot" in line and "--no-index" not in line and _BY_NAME.search(line) is not None


@pytest.mark.parametrize(
    ("line", "expected"),
    [
        ("pip install hashslot", True),
        ("Run python -m pip install --upgrade redis hashslot.", True),
        ("uv add 'hashslot>=0.1'", True),
        ("needs hashslot[view]", True),
        ("pip install '/path/to/hashslot[view]'", False),
        ("/usr/lib/hashslot/bin/pip install dist/hashslot-0.1.0.whl", False),
        ("pip install --no-index --find-links dist hashslot", False),
    ],
)
def test_a_name_is_told_from_a_path(line: str, expected: bool) -> None:
    assert asks_an_index(line) is expected


@pytest.mark.ci
def test_install_commands_name_a_path_or_a_dependency() -> None:
    paths = [*ROOT.iterdir(), *(path for directory in DIRECTORIES for path in (ROOT / directory).rglob("*"))]
    texts = [path for path in paths if path.suffix in SUFFIXES and path.is_file() and not path.samefile(__file__)]
    texts = [path for path in texts if path.parent.suffix != ".egg-info"]  # pip writes these.
    texts.remove(ROOT / "tools/readme_for_pypi.py")  # Only PyPI shows its text.
    found = [
        f"{path.relative_to(ROOT)}: {line.strip()}"
        for path in texts
        for line in path.read_text(errors="replace").replace("\\\n", " ").splitlines()
        if asks_an_index(line)
    ]

    assert ROOT / "README.md" in texts
    assert found == []
