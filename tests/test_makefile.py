"""Tests of the targets that call make again."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY

pytestmark = pytest.mark.skipif(shutil.which("make") is None, reason="needs make")


@pytest.mark.parametrize("target", ["release-tests", "release-computing", "bench", "six-node"])
def test_a_dry_run_starts_nothing(tmp_path: Path, target: str) -> None:
    """A script stands in for Python and for the inner make. It leaves a file unless it has inherited the -n."""
    program = tmp_path / "python"
    program.write_text(
        '#!/bin/sh\ncase "$1 ${MAKEFLAGS%% *}" in\n'
        '"-m "* | examples/*) touch started ;; *" "*n*) ;; *) touch started ;; esac\n'
    )
    program.chmod(0o755)
    (tmp_path / "cluster").mkdir()
    (tmp_path / "pyproject.toml").touch()
    command = ["make", "-n", "-f", str(REPOSITORY / "Makefile"), target, f"MAKE={program}", f"BIN={tmp_path}"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    assert not (tmp_path / "started").exists()


def test_six_node_passes_its_variables_on(tmp_path: Path) -> None:
    """A script stands in for Python and for the inner make, and records what it gets."""
    program = tmp_path / "own" / "bin" / "python"
    program.parent.mkdir(parents=True)
    program.write_text('#!/bin/sh\necho "$PYTHON: $*" >> calls\n')
    program.chmod(0o755)
    (tmp_path / "cluster").mkdir()
    variables = [f"MAKE={program}", "VENV=own", "PYTHON=/opt/Python (3.12)/python"]
    command = ["make", "-f", str(REPOSITORY / "Makefile"), "six-node", *variables]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    inner_make = (tmp_path / "calls").read_text().splitlines()[0]
    assert inner_make.startswith("/opt/Python (3.12)/python: ")
    assert {"VENV=own", "own/.runtime"} <= set(inner_make.split())
