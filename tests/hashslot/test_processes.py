"""Tests of the fork server: which package it imports, and what it does with nodes that end."""

from __future__ import annotations

import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY

_PROGRAM = """
import sys
sys.path.insert(0, sys.argv[1])
import hashslot
with hashslot.Node() as servers:
    print(servers.nodes[0].call("PING"))
"""


def _answer(python: str, program: str = _PROGRAM, **environment: str) -> str:
    done = subprocess.run(
        [python, "-c", program, str(REPOSITORY)],
        env=environment,
        cwd="/",
        capture_output=True,
        text=True,
        timeout=120,
        check=False,
    )
    assert done.returncode == 0, done.stderr
    return done.stdout.strip()


@pytest.mark.slow
def test_the_servers_are_of_the_package_that_the_test_imports(tmp_path: Path) -> None:
    """An application may have a package of the same name."""
    (tmp_path / "cluster").mkdir()
    (tmp_path / "cluster" / "__init__.py").write_text("raise ImportError('another package')")
    assert _answer(sys.executable, PYTHONPATH=str(tmp_path)) == "b'PONG'"


@pytest.mark.slow
def test_the_servers_ignore_the_modules_and_variables_of_the_application(tmp_path: Path) -> None:
    for name in ("cluster", "trio"):
        (tmp_path / f"{name}.py").write_text("raise ImportError('a module of the application')")
    changes = f"import os; sys.path.insert(0, {str(tmp_path)!r}); os.environ['PYTHONHOME'] = sys.path[0]"
    program = _PROGRAM.replace("import hashslot", f"{changes}; import hashslot")
    assert _answer(sys.executable, program, PYTHONPATH=str(tmp_path)) == "b'PONG'"
