"""Tests of tools/setup/make-mixed-build. All but the last one use a package whose C extension has a single constant."""

import os
import shlex
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from pathlib import Path

import pytest

from tests.support.servers import REPOSITORY
from tests.support.tutorials import ExampleTerminal
from tests.support.waiting import without_waits

pytestmark = [pytest.mark.ci, pytest.mark.skipif(sys.platform != "linux", reason="make compiles only on Linux")]

SCRIPT = "tools/setup/make-mixed-build"
KERNEL = """
#include <Python.h>
#include "kernel.h"
static struct PyModuleDef module = {PyModuleDef_HEAD_INIT, "kernel", TEXT, -1};
PyMODINIT_FUNC PyInit_kernel(void) { return PyModule_Create(&module); }
"""


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    root = tmp_path / "my clone"
    files = {
        SCRIPT: (REPOSITORY / SCRIPT).read_text(),
        "tools/redis_cluster_cli.py": "",
        "hashslot/__init__.py": "",
        "cluster/__init__.py": "",
        "cluster/base/native/kernel.py": '"Python"',
        "cluster/base/native/kernel.h": '#define TEXT "first"\n',
        "cluster/base/native/module.c": KERNEL,
    }
    for name, text in files.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    done = make(root)
    assert (done.returncode, without_waits(done.stderr)) == (0, "")
    return root


def make(checkout: Path, build: Path = Path("build/mixed"), **variables: str) -> subprocess.CompletedProcess[str]:
    command = [sys.executable, SCRIPT, str(build)]
    return subprocess.run(
        command, cwd=checkout, env=os.environ | variables, capture_output=True, text=True, check=False
    )


def kernel_in(directory: Path) -> str:
    command = [sys.executable, "-E", "-c", "from cluster.base.native import kernel; print(kernel.__doc__, end='')"]
    return subprocess.check_output(command, cwd=directory, text=True)


def test_only_the_copy_gets_the_library(checkout: Path) -> None:
    assert kernel_in(checkout / "build/mixed") == "first"
    assert kernel_in(checkout) == "Python"


def test_changed_c_is_compiled_again_even_with_an_old_date(checkout: Path) -> None:
    header = checkout / "cluster/base/native/kernel.h"
    header.write_text('#define TEXT "later"\n')
    os.utime(header, (1, 1))

    assert make(checkout).returncode == 0
    assert kernel_in(checkout / "build/mixed") == "later"


def test_other_changes_reach_the_copy_without_a_compiler(checkout: Path) -> None:
    source, copy = checkout / "hashslot/new.py", checkout / "build/mixed/hashslot/new.py"
    source.touch()
    assert make(checkout, CC="false").returncode == 0
    assert copy.exists()

    source.unlink()
    assert make(checkout, CC="false").returncode == 0
    assert not copy.exists()
    assert kernel_in(checkout / "build/mixed") == "first"


@pytest.mark.parametrize(
    ("source", "logged"),
    [("#error broken", "broken"), (KERNEL + "extern int absent; int *used = &absent;", "undefined symbol: absent")],
    ids=["does not compile", "does not load"],
)
def test_a_failure_prints_one_line_and_spares_running_nodes(checkout: Path, source: str, logged: str) -> None:
    (checkout / "cluster/base/native/module.c").write_text(source)

    done = make(checkout)

    [line] = without_waits(done.stdout + done.stderr).splitlines()
    assert done.returncode == 1
    assert line.startswith("Using the Python build") and line.endswith("build/mixed.log.")
    assert logged in (checkout / "build/mixed.log").read_text()
    assert kernel_in(checkout / "build/mixed") == "first"


def test_examples_that_start_together_share_one_compilation(checkout: Path) -> None:
    (checkout / "cluster/base/native/kernel.h").write_text('#define TEXT "later"\n')
    calls = checkout / "calls"
    compiler = f"""sh -c 'echo >> "$0"; exec cc "$@"' {shlex.quote(str(calls))}"""

    with ThreadPoolExecutor(3) as pool:
        results = list(pool.map(lambda _: make(checkout, CC=compiler), range(3)))

    assert [(done.returncode, without_waits(done.stderr)) for done in results] == [(0, "")] * 3
    assert len(calls.read_text().splitlines()) == 2  # One call compiles, and one links.
    assert kernel_in(checkout / "build/mixed") == "later"


@pytest.mark.release
def test_an_example_starts_nodes_of_the_real_build(tmp_path: Path) -> None:
    """PYTHONPATH has to reach the nodes through the example's script, the CLI and the fork server."""
    build = tmp_path / "mixed"
    assert make(REPOSITORY, build).returncode == 0
    (tmp_path / "clone").mkdir()
    with closing(ExampleTerminal(tmp_path / "clone", "six-node")) as terminal:
        terminal.check(f"PYTHONPATH={build} make six-node", "The servers run the mixed build.\n…")
        terminal.check("python examples/six-node/client.py", "visits:Bologna = 1 slot 1579 on 7000\n…")
