"""Tests that `make -n` starts none of the long steps."""

import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY


@pytest.mark.skipif(shutil.which("make") is None, reason="needs make")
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
