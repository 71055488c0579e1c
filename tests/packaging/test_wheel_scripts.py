"""Tests of the scripts make-wheels, test-wheels and make-sdists: a release loses no wheel, and leaves none untried.

Scripts stand in for Python, the compilers and apt. They record their calls in the file `calls`.
"""

from __future__ import annotations

import os
import platform
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from checks.release.steps import SCRIPTS
from tests.support.servers import REPOSITORY

pytestmark = pytest.mark.skipif(sys.platform != "linux", reason="the wheels are for Linux")

BUILDING_PYTHON = """
case "$*" in
    *SOABI*) echo cpython-311-x86_64-linux-gnu ;;
    *MULTIARCH*) echo 3.11 none kit ;;
    tools/readme_for_pypi.py*) echo "links to $2" ;;
    "-m pip wheel"*)
        echo "${0##*/} ${SETUPTOOLS_EXT_SUFFIX:-native} ${HASHSLOT_OPTIMIZE:-cheap}" >>calls
        while [ "$1" != --wheel-dir ]; do shift; done
        cp "$3/README.md" "$2/new-musllinux_1_2_x86_64.whl" ;;
esac
"""
TRYING_PYTHON = """
case "$*" in
    --version) echo Python 3.11.0 ;;
    "-m venv"*) /bin/mkdir "$4/bin" && /bin/cp "$0" "$4/bin/python" ;;
    "-m pip"*) echo "install with $CC" >>calls && exit "${PIP_STATUS:-0}" ;;
    -I*) echo "check $3 ${HASHSLOT_SERVER##*/}" >>calls && exit "${CHECK_STATUS:-0}" ;;
esac
"""
PYTHON_WITHOUT_ENSUREPIP = """
case "$*" in
    "-m venv --without-pip"*) mkdir -p "$4/bin" && for name in python pip twine; do cp "$0" "$4/bin/$name"; done ;;
    "-m venv"*) exit 1 ;;
    check*) echo "${0##*/} $*" >>calls ;;
esac
"""
NATIVE, MUSL, ARM = "native 2", ".cpython-311-x86_64-linux-musl.so cheap", ".cpython-311-aarch64-linux-gnu.so cheap"
OWN_WHEEL = f"hashslot-1-cp311-cp311-manylinux_2_17_{platform.machine()}.whl"
KIT_WHEEL = "hashslot_kit-1-py3-none-any.whl"


@pytest.fixture
def checkout(tmp_path: Path) -> Path:
    """Return a checkout on a machine that has a compiler for musl, and none for ARM."""
    for name in (".ci", SCRIPTS, "tools/setup"):
        shutil.copytree(REPOSITORY / name, tmp_path / name)
    for name in ("cluster", "hashslot", "kit", "dist", "bin", ".venv/bin"):
        (tmp_path / name).mkdir(parents=True)
    for name in ("setup.py", "pyproject.toml", "MANIFEST.in", "README.md", "LICENSE", "calls"):
        (tmp_path / name).touch()
    scripts = {
        "bin/first": BUILDING_PYTHON,
        "bin/second": BUILDING_PYTHON,
        "bin/make": "",
        "bin/x86_64-linux-musl-gcc": "cat >/dev/null",
        "bin/aarch64-linux-gnu-gcc": "exit 1",
        "bin/aarch64-linux-musl-gcc": 'cat >/dev/null; exit "${ARM_MUSL_STATUS:-1}"',
        ".venv/bin/python": TRYING_PYTHON,
        ".ci/show-progress": "",
        f"{SCRIPTS}/list-pythons": "echo first",
        ".ci/install-packages": 'echo "install $1" >>calls; exit "${APT_STATUS:-0}"',
    }
    for name, text in scripts.items():
        (tmp_path / name).write_text(f"#!/bin/sh\n{text}\n")
        (tmp_path / name).chmod(0o755)
    return tmp_path


def run(checkout: Path, script: str, *words: str, **variables: str) -> tuple[int, list[str], str]:
    """Run a script of the release. Return its exit status, the recorded calls, and its output."""
    environment = {"PATH": f"{checkout / 'bin'}:{os.environ['PATH']}", **variables}
    command = [str(checkout / SCRIPTS / script), *words]
    done = subprocess.run(command, env=environment, capture_output=True, text=True, check=False, timeout=120)
    return done.returncode, (checkout / "calls").read_text().splitlines(), done.stdout + done.stderr


@pytest.mark.slow
def test_a_release_has_every_target_for_its_first_python_and_no_earlier_wheel(checkout: Path) -> None:
    (checkout / "dist" / "earlier.whl").touch()
    status, calls, output = run(checkout, "make-wheels", "--release", "first", "second")
    assert status == 0, output
    builds = [f"first {NATIVE}", f"first {MUSL}", f"first {ARM}", f"second {NATIVE}"]
    assert calls == ["install gcc-aarch64-linux-gnu", *builds]
    assert [path.name for path in (checkout / "dist").iterdir()] == ["new-musllinux_1_2_x86_64.whl"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("words", "variables"),
    [(["--release", "first"], {}), ([], {"CI": "true"}), ([], {"TARGETS": "native aarch64-linux-gnu"})],
    ids=["release", "CI", "named target"],
)
def test_a_compiler_that_cannot_be_installed_is_an_error_before_any_build(
    checkout: Path, words: list[str], variables: dict[str, str]
) -> None:
    status, calls, _ = run(checkout, "make-wheels", *words, APT_STATUS="1", **variables)
    assert (status, calls) == (1, ["install gcc-aarch64-linux-gnu"])


@pytest.mark.slow
def test_make_wheels_names_the_target_that_it_leaves_out(checkout: Path) -> None:
    status, calls, output = run(checkout, "make-wheels")
    assert (status, calls) == (0, [f"first {NATIVE}", f"first {MUSL}"])
    assert "Left out: aarch64-linux-gnu" in output


@pytest.mark.slow
@pytest.mark.parametrize(("words", "is_built"), [([], True), (["--release", "first"], False)])
def test_only_make_wheels_uses_a_compiler_for_arm_with_musl(checkout: Path, words: list[str], is_built: bool) -> None:
    status, calls, output = run(checkout, "make-wheels", *words, ARM_MUSL_STATUS="0")
    assert status == 0, output
    assert ("first .cpython-311-aarch64-linux-musl.so cheap" in calls) is is_built


@pytest.mark.slow
def test_only_the_readme_in_the_wheel_gets_the_repositorys_address(checkout: Path) -> None:
    status, _, output = run(checkout, "make-wheels", "first", REPOSITORY_URL="https://example.org/a/b")
    assert status == 0, output
    assert (checkout / "dist" / "new-musllinux_1_2_x86_64.whl").read_text() == "links to https://example.org/a/b\n"
    assert (checkout / "README.md").read_text() == ""


@pytest.mark.slow
def test_an_unknown_target_is_an_error(checkout: Path) -> None:
    status, calls, output = run(checkout, "make-wheels", TARGETS="arm")
    assert (status, calls) == (2, [])
    assert "not arm" in output


@pytest.mark.slow
def test_the_kit_drives_the_server_of_a_wheel_that_has_passed(checkout: Path) -> None:
    for name in (KIT_WHEEL, OWN_WHEEL):
        (checkout / "dist" / name).touch()
    status, calls, output = run(checkout, "test-wheels")
    assert status == 0, output
    installation = "install with /missing/cc"
    assert calls == [installation, "check --compiled ", installation, "check --compiled redis-cluster-node"]


@pytest.mark.slow
@pytest.mark.parametrize(
    ("wheel", "variables", "reason"),
    [
        (OWN_WHEEL, {"PIP_STATUS": "1"}, ""),
        (OWN_WHEEL, {"CHECK_STATUS": "1"}, ""),
        (OWN_WHEEL.replace("cp311", "cp399"), {}, "there is no Python 3.99"),
        ("hashslot-1-cp311-cp311-musllinux_1_2_s390x.whl", {}, "there is no Python 3.11"),
        (KIT_WHEEL, {}, "no server wheel has passed"),
    ],
    ids=["pip fails", "check fails", "other Python", "other platform", "only the kit"],
)
def test_a_wheel_that_has_not_passed_is_a_failure(
    checkout: Path, wheel: str, variables: dict[str, str], reason: str
) -> None:
    (checkout / "dist" / wheel).touch()
    status, _, output = run(checkout, "test-wheels", **variables)
    assert status == 1
    assert f"FAILED: {wheel}" in output
    assert reason in output


@pytest.mark.slow
def test_no_wheel_is_a_failure(checkout: Path) -> None:
    status, _, output = run(checkout, "test-wheels")
    assert status == 1
    assert "dist/ has no wheel" in output


@pytest.mark.slow
def test_twine_checks_the_distributions_without_debians_python3_venv(checkout: Path) -> None:
    (checkout / ".venv/bin/python").write_text(f"#!/bin/sh{PYTHON_WITHOUT_ENSUREPIP}")
    subprocess.run(["git", "init", "--quiet", checkout], check=True)
    status, calls, output = run(checkout, "make-sdists", OWN_WHEEL)
    assert (status, calls) == (0, [f"twine check --strict dist/*.tar.gz {OWN_WHEEL}"]), output


@pytest.mark.release
def test_the_check_refuses_the_python_build() -> None:
    command = [sys.executable, "-m", "tests.support.platform_check", "--compiled", "values"]
    done = subprocess.run(command, cwd=REPOSITORY, capture_output=True, text=True, check=False, timeout=300)
    assert "runs the build plain, not compiled" in done.stderr
