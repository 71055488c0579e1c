"""Tests of the targets that call make again."""

import os
import shutil
import subprocess
from pathlib import Path

import pytest

from tests.support.tutorials import copy_makefiles

pytestmark = [pytest.mark.ci, pytest.mark.skipif(shutil.which("make") is None, reason="needs make")]


@pytest.mark.parametrize("target", ["release", "bench", "six-node"])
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
    copy_makefiles(tmp_path)
    command = ["make", "-n", target, f"MAKE={program}", f"BIN={tmp_path}"]
    subprocess.run(command, cwd=tmp_path, capture_output=True, check=True)
    assert not (tmp_path / "started").exists()


def checkout(directory: Path, venv: str = ".venv") -> Path:
    """Make an installed checkout that can compile. Return its Python, a script that records its calls."""
    for name in ("cluster/a.py", "setup.py", "pyproject.toml", f"{venv}/.runtime"):
        (directory / name).parent.mkdir(exist_ok=True)
        (directory / name).touch()
        os.utime(directory / name, (2, 2))
    copy_makefiles(directory)
    python = 'echo "$PYTHON|$PYTHONPATH|$*" >> calls; [ "$1" != "$FAILING" ]'
    for name, line in (("tools/setup/can-compile", '[ "$HASHSLOT_COMPILE" != 0 ]'), (f"{venv}/bin/python", python)):
        (directory / name).parent.mkdir(parents=True, exist_ok=True)
        (directory / name).write_text(f"#!/bin/sh\n{line}\n")
        (directory / name).chmod(0o755)
    return directory / venv / "bin" / "python"


def calls_of(directory: Path, *words: str, **variables: str) -> list[list[str]]:
    """Run make. Return PYTHON, PYTHONPATH and the arguments of each recorded call."""
    environment = {"PATH": os.environ["PATH"], **variables}
    subprocess.run(["make", *words], cwd=directory, env=environment, capture_output=True, check=True)
    return [line.split("|") for line in (directory / "calls").read_text().splitlines()]


def test_six_node_passes_its_variables_on(tmp_path: Path) -> None:
    """The script also stands in for the inner make."""
    variables = [f"MAKE={checkout(tmp_path, 'own')}", "VENV=own", "PYTHON=/opt/Python (3.12)/python"]
    python, _, words = calls_of(tmp_path, "six-node", "HASHSLOT_COMPILE=1", *variables)[0]
    assert python == "/opt/Python (3.12)/python"
    assert {"VENV=own", "compiled"} <= set(words.split())


@pytest.mark.parametrize("example", ["six-node", "sentinel", "plain-port"])
@pytest.mark.parametrize(
    ("built_at", "choice", "used"), [(3, "", "compiled"), (1, "", "mixed"), (None, "", "mixed"), (3, "0", None)]
)
def test_an_example_runs_the_best_build_that_is_up_to_date(
    tmp_path: Path, example: str, built_at: int | None, choice: str, used: str | None
) -> None:
    checkout(tmp_path)
    build = tmp_path / "build" / "compiled"
    if built_at:
        build.mkdir(parents=True)
        (build / ".done").touch()
        os.utime(build / ".done", (built_at, built_at))
    *before, (_, path, _) = calls_of(tmp_path, example, HASHSLOT_COMPILE=choice)
    assert path == (str(tmp_path.resolve() / "build" / used) if used else "")
    assert [words for _, _, words in before] == ["tools/setup/make-mixed-build build/mixed"] * (used == "mixed")


def test_an_example_runs_the_python_build_if_the_mixed_one_fails(tmp_path: Path) -> None:
    checkout(tmp_path)
    _, path, words = calls_of(tmp_path, "six-node", FAILING="tools/setup/make-mixed-build")[-1]
    assert (path, words) == ("", "examples/six-node/six_node.py start")


@pytest.mark.parametrize("changed", ["cluster/sandbox.lua", "tools/setup/compiled_modules.py"])
def test_a_changed_source_makes_a_build_outdated(tmp_path: Path, changed: str) -> None:
    checkout(tmp_path)
    done = tmp_path / "build" / "compiled" / ".done"
    done.parent.mkdir(parents=True)
    done.touch()
    os.utime(done, (3, 3))
    (tmp_path / changed).touch()
    assert calls_of(tmp_path, "six-node")[-1][1].endswith("build/mixed")


def test_only_the_command_line_chooses_the_port(tmp_path: Path) -> None:
    checkout(tmp_path)
    assert calls_of(tmp_path, "six-node", PORT="8000")[-1][2].endswith(" start")
    assert calls_of(tmp_path, "six-node", "PORT=8000")[-1][2].endswith(" start 8000")


def test_an_example_installs_no_extra(tmp_path: Path) -> None:
    checkout(tmp_path)
    (tmp_path / ".venv" / ".runtime").unlink()
    installation = calls_of(tmp_path, "six-node")[0]
    assert installation[2].endswith(" -e . redis>=5")


def test_a_directory_does_not_hide_the_target_of_its_name(tmp_path: Path) -> None:
    checkout(tmp_path)
    (tmp_path / "six-node-stop").mkdir()
    assert calls_of(tmp_path, "six-node-stop")[0][2].endswith(" stop")


@pytest.mark.parametrize("is_copy", [False, True])
def test_a_moved_checkout_names_the_remedy_and_still_stops_its_servers(tmp_path: Path, is_copy: bool) -> None:
    old, new = tmp_path / "my clone", tmp_path / "new"
    old.mkdir()
    checkout(old)
    (old / ".venv" / "pyvenv.cfg").write_text(f"command = /usr/bin/python3 -m venv --without-pip {old}/.venv\n")
    assert calls_of(old, "six-node-status")[-1][2].endswith(" status")
    (shutil.copytree if is_copy else os.rename)(old, new)

    for target in ("six-node", "sentinel-status", "test"):
        with pytest.raises(subprocess.CalledProcessError) as failure:
            calls_of(new, target)
        assert b"rm -rf .venv\n" in failure.value.stderr
    assert calls_of(new, "six-node-stop")[-1][2].endswith(" stop")
