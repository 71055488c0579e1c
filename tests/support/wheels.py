"""Building the project's wheel, and installing it into a new environment, as users do."""

from __future__ import annotations

import os
import shutil
import subprocess
import sys
import sysconfig
import venv
from pathlib import Path

import pytest

from tests.support.real_servers import in_ci
from tests.support.servers import REPOSITORY

OFFLINE = ("Temporary failure in name resolution", "Failed to establish a new connection", "Could not find a version")
TIMEOUT_S = 1200
"""The limit for one command. Some run mypyc on the package, while other steps of a release share the cores."""


def run(*command: str, cwd: str | Path = "/", **environment: str) -> subprocess.CompletedProcess[str]:
    """Run a command outside the checkout, without variables that import from it. pip gets the pinned versions."""
    outside = {
        name: value
        for name, value in os.environ.items()
        if name not in ("PYTHONPATH", "VIRTUAL_ENV") and not name.startswith("PYTEST")
    }
    outside["PIP_CONSTRAINT"] = outside["PIP_BUILD_CONSTRAINT"] = (REPOSITORY / "constraints.txt").as_uri()
    return subprocess.run(
        command, capture_output=True, text=True, timeout=TIMEOUT_S, check=False, cwd=cwd, env={**outside, **environment}
    )


def copy_sources(directory: Path) -> None:
    """Copy the sources for a build, which leaves files beside them (build/, egg-info). Without setup.py it is plain."""
    for name in ("pyproject.toml", "README.md", "LICENSE"):
        shutil.copy(REPOSITORY / name, directory)
    for name in ("cluster", "hashslot", "tools"):
        shutil.copytree(REPOSITORY / name, directory / name, ignore=shutil.ignore_patterns("__pycache__", "*.egg-info"))


def build_wheel(directory: Path) -> Path:
    """Build the wheel of the Python build."""
    copy_sources(directory)
    done = run(
        sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", str(directory / "dist"), str(directory)
    )
    if done.returncode != 0 and any(text in done.stderr for text in OFFLINE) and not in_ci():
        pytest.skip("the build backend cannot be fetched: no package index within reach")
    assert done.returncode == 0, done.stdout + done.stderr
    (built,) = (directory / "dist").glob("*.whl")
    return built


def install(wheel: Path, home: Path) -> tuple[str, Path]:
    """Install a wheel into a new environment. Return its interpreter and its site-packages directory.

    pip and the dependencies come from the environment that runs the tests, because only this project's wheel is tested.
    """
    venv.create(home, with_pip=False)
    python = str(home / "bin" / "python")
    site = Path(run(python, "-c", "import sysconfig; print(sysconfig.get_path('purelib'))").stdout.strip())
    borrowed = sysconfig.get_path("purelib")
    installed = run(python, "-m", "pip", "install", "--no-deps", "--no-index", str(wheel), PYTHONPATH=borrowed)
    assert installed.returncode == 0, installed.stdout + installed.stderr
    (site / "borrowed.pth").write_text(borrowed + "\n")
    return python, site
