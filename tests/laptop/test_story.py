"""Test of servers, plugin and command line with real processes, without the calls and files that only Linux has."""

from __future__ import annotations

import os
import subprocess
import sys
import tempfile
from pathlib import Path

import pytest

from tests.laptop.imitation import make_python, processes_of
from tests.support.processes import lives
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

WITH_256_FILES = ["sh", "-c", 'ulimit -Sn 256 && exec "$@"', "sh"]


@pytest.mark.parametrize(
    ("selection", "least_processes"),
    [
        pytest.param("linux or kqueue or test_a_node", 8, marks=pytest.mark.slow, id="single nodes"),
        pytest.param("", 25, marks=pytest.mark.release, id="everything"),
    ],
)
def test_an_application_is_tested_on_a_laptop(tmp_path: Path, selection: str, least_processes: int) -> None:
    python = make_python(tmp_path / "venv", [str(REPOSITORY), str(REPOSITORY / "tools"), *sys.path])
    temporary = tmp_path / ("long" * 20)  # No Unix socket in it has a path that fits into an address.
    temporary.mkdir()
    locks = Path(tempfile.gettempdir(), f"hashslot-test-ports-{os.getuid()}")
    locks.mkdir(mode=0o700, exist_ok=True)
    (temporary / locks.name).symlink_to(locks)  # The story must not take the ports of other tests.
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("PYTEST_", "PYTHONPATH"))}
    environment.update(TMPDIR=str(temporary), PYTEST_DISABLE_PLUGIN_AUTOLOAD="1")
    options = ["-c", os.devnull, "--noconftest", "-p", "no:cacheprovider", "-p", "hashslot.pytest_plugin"]
    options += ["--tb=short", "-k", selection]
    story = Path(__file__).with_name("story.py")
    done = subprocess.run(
        [*WITH_256_FILES, python, "-m", "pytest", *options, f"--rootdir={story.parent}", story],
        cwd=tmp_path,
        env=environment,
        capture_output=True,
        text=True,
        check=False,
    )

    assert done.returncode == 0, done.stdout + done.stderr
    processes = processes_of(python)
    assert len(processes) >= least_processes
    eventually(lambda: not any(map(lives, processes)))
