"""Tests of ``python -m cluster.node`` before the server is imported."""

from __future__ import annotations

import os
import subprocess
import sys
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY


@pytest.mark.slow
def test_a_wrapper_that_sets_pythonhome_causes_one_new_start(tmp_path: Path) -> None:
    starts = tmp_path / "starts"
    wrapper = tmp_path / "python"
    wrapper.write_text(
        f"#!/bin/sh\necho >>{starts}\nexport PYTHONHOME={sys.base_prefix}\n"
        f'exec {os.path.realpath(sys.executable)} "$@"\n'
    )
    wrapper.chmod(0o755)
    packages = [str(REPOSITORY), *(directory for directory in sys.path if directory.endswith("site-packages"))]
    program = f"import sys; sys.executable = {str(wrapper)!r}; from cluster.node.__main__ import main; main()"
    done = subprocess.run(
        [wrapper, "-c", program, "--version"],
        env={"PYTHONPATH": os.pathsep.join(packages)},
        capture_output=True,
        text=True,
        timeout=60,
        check=False,
    )
    assert done.stdout.startswith("Redis server v=7.0.15"), done.stderr
    assert len(starts.read_text()) == 2
