"""Tests of the installed wheel: it has the package, one module for the CLI, the commands, and nothing else.

The wheel is built from a copy of the sources, because the build leaves files beside them (build/, egg-info).
"""

from __future__ import annotations

import os
import shutil
import sys
import sysconfig
import zipfile
from pathlib import Path

import pytest

import cluster
from checks.release.steps import SCRIPTS
from tests.support.servers import REPOSITORY
from tests.support.wheels import TIMEOUT_S, build_wheel, copy_sources, install, run

pytestmark = [pytest.mark.release, pytest.mark.timeout(TIMEOUT_S)]


@pytest.fixture(scope="module")
def wheel(tmp_path_factory: pytest.TempPathFactory) -> Path:
    return build_wheel(tmp_path_factory.mktemp("source"))


def test_the_wheel_has_the_version_of_the_package(wheel: Path) -> None:
    assert wheel.name.startswith(f"hashslot-{cluster.__version__}-")


def test_every_file_but_the_c_is_in_the_wheel(wheel: Path) -> None:
    packed = {name for name in zipfile.ZipFile(wheel).namelist() if not name.startswith("hashslot-")}
    expected = {
        path.relative_to(REPOSITORY).as_posix()
        for package in ("cluster", "hashslot")
        for path in (REPOSITORY / package).rglob("[!.]*")
        if path.is_file() and path.suffix not in (".c", ".h") and "__pycache__" not in path.parts
    }
    assert packed == expected | {"hashslot_plugin.py", "redis_cluster_cli.py", "redis_cluster_node.py"}


@pytest.fixture(scope="module")
def site(wheel: Path, tmp_path_factory: pytest.TempPathFactory) -> Path:
    """Provide the directory site-packages of a fresh environment."""
    return install(wheel, tmp_path_factory.mktemp("venv"))[1]


def test_a_fresh_environment_gets_the_commands_and_no_top_level_tools(site: Path) -> None:
    left = {path.name for path in site.iterdir() if path.name not in ("__pycache__", "borrowed.pth")}
    assert {name for name in left if not name.endswith(".dist-info")} == {
        "cluster",
        "hashslot",
        "hashslot_plugin.py",
        "redis_cluster_cli.py",
        "redis_cluster_node.py",
    }

    programs = site.parents[2] / "bin"
    for command in ("redis-cluster-node", "redis-cluster-sentinel", "redis-cluster-cli", "hashslot"):
        done = run(str(programs / command), "--version")
        assert done.returncode == 0, done.stdout + done.stderr
        assert cluster.__version__ in done.stdout
        assert done.stderr == ""
    where = run(str(programs / "python"), "-c", "import cluster; print(cluster.__file__)").stdout.strip()
    assert Path(where).is_relative_to(site)


@pytest.mark.parametrize("module", ["cluster.py", "cluster/__init__.py", "cluster/other.py", "trio.py"])
def test_modules_of_other_projects_do_no_harm(module: str, site: Path, tmp_path: Path) -> None:
    file = tmp_path / module
    file.parent.mkdir(exist_ok=True)
    file.write_text("raise RuntimeError('another project')\n")
    programs = site.parents[2] / "bin"
    for command in (
        [programs / "redis-cluster-node"],
        [programs / "redis-cluster-sentinel"],
        [programs / "redis-cluster-cli"],
        [programs / "python", "-m", "redis_cluster_node"],
    ):
        done = run(*map(str, command), "--version", cwd=tmp_path, PYTHONPATH=str(tmp_path))
        assert (done.returncode, done.stderr) == (0, "")


def test_the_server_does_not_use_the_library_of_another_python(site: Path, tmp_path: Path) -> None:
    """An incomplete library stands for another one. Without any, no Python program starts."""
    library = Path("lib", f"python{sys.version_info.major}.{sys.version_info.minor}")
    shutil.copytree(
        sysconfig.get_path("stdlib"), tmp_path / library, ignore=shutil.ignore_patterns("site-packages", "test")
    )
    (tmp_path / library / "json" / "__init__.py").write_text("raise RuntimeError('another Python')")
    programs = site.parents[2] / "bin"
    for command in (
        [programs / "redis-cluster-node"],
        [programs / "redis-cluster-sentinel"],
        [programs / "python", "-m", "redis_cluster_node"],
        [programs / "python", "-m", "cluster.node"],
    ):
        done = run(*map(str, command), "--version", PYTHONHOME=str(tmp_path))
        assert (done.returncode, done.stderr) == (0, "")


@pytest.mark.parametrize(
    ("environment", "reason"),
    [
        ({"HASHSLOT_COMPILE": "0"}, "HASHSLOT_COMPILE=0 is set"),
        ({"CC": "/missing/cc"}, "there is no C compiler (/missing/cc)"),
        ({"CC": "false"}, "compiling failed"),
    ],
    ids=["switched off", "no compiler", "broken compiler"],
)
def test_the_python_build_is_installed_where_nothing_can_be_compiled(
    environment: dict[str, str], reason: str, tmp_path: Path
) -> None:
    copy_sources(tmp_path)
    shutil.copy(REPOSITORY / "setup.py", tmp_path)
    system = f"{sysconfig.get_platform()}-{sys.implementation.cache_tag}"
    left = tmp_path / f"build/lib.{system}/cluster/compiled_earlier{sysconfig.get_config_var('EXT_SUFFIX')}"
    left.parent.mkdir(parents=True)
    left.touch()
    built = tmp_path / "dist"
    done = run(
        *(sys.executable, "-m", "pip", "wheel", "--verbose", "--no-deps", "--wheel-dir", str(built), str(tmp_path)),
        **environment,
    )
    assert done.returncode == 0, done.stdout + done.stderr
    assert f"hashslot: installing the Python build, which is slower: {reason}" in done.stdout + done.stderr
    (wheel,) = built.glob("*.whl")
    names = zipfile.ZipFile(wheel).namelist()
    assert "cluster/node/server.py" in names
    assert not [name for name in names if name.endswith(".so")]


def test_the_sdist_has_all_files_that_setup_py_needs(tmp_path: Path) -> None:
    copy_sources(tmp_path)
    for name in ("setup.py", "MANIFEST.in"):
        shutil.copy(REPOSITORY / name, tmp_path)
    pip = sys.executable, "-m", "pip"
    steps = (
        (*pip, "install", "--target", "backend", "setuptools"),
        (sys.executable, "-c", "from setuptools.build_meta import build_sdist; build_sdist('dist')"),
        (*pip, "wheel", "--no-deps", "--no-cache-dir", f"dist/hashslot-{cluster.__version__}.tar.gz"),
    )
    for command in steps:
        done = run(*command, cwd=tmp_path, HASHSLOT_COMPILE="0", PYTHONPATH="backend")
        assert done.returncode == 0, done.stdout + done.stderr


CHOOSY_COMPILER = """#!/bin/sh
case " $* " in *" -fno-tree-pta "* | *.gch*) exit 1 ;; esac
echo "$*" >>"$CALLS"
while [ $# -gt 0 ] && [ "$1" != -o ]; do shift; done
[ $# = 0 ] || touch "$2"
"""
"""A stand-in for a compiler that lacks one of gcc's options, and cannot precompile a header."""


def calls_of_compiler(directory: Path, **environment: str) -> list[list[str]]:
    """Build a wheel with the stand-in. Return the words of each call, in their order."""
    copy_sources(directory)
    shutil.copy(REPOSITORY / "setup.py", directory)
    compiler, calls = directory / "cc", directory / "calls"
    compiler.write_text(CHOOSY_COMPILER)
    compiler.chmod(0o755)
    done = run(
        *(sys.executable, "-m", "pip", "wheel", "--no-deps", "--wheel-dir", str(directory / "dist"), str(directory)),
        **{"CC": str(compiler), "CALLS": str(calls), "HASHSLOT_COMPILE": "1", **environment},
    )
    assert done.returncode == 0, done.stdout + done.stderr
    return [line.split() for line in calls.read_text().splitlines()]


def test_pip_optimises_cheaply_with_the_options_that_the_compiler_knows(tmp_path: Path) -> None:
    flags = {Path(words[words.index("-c") + 1]).name: words for words in calls_of_compiler(tmp_path) if "-c" in words}

    levels = {name: [word for word in words if word.startswith("-O")][-1] for name, words in flags.items()}
    assert (levels["__group_requests.c"], levels["module.c"]) == ("-O1", "-O2")
    assert {"-ffp-contract=off", "-fno-tree-fre"} <= set(flags["__group_requests.c"])


def test_the_compiler_accepts_our_flags_after_those_of_red_hat(tmp_path: Path) -> None:
    """The machine's compiler builds a project with our setup.py, and a few short modules."""
    project = tmp_path / "with space"
    modules = ("base/clock", "commands/a", "store/keyspace/a", "base/resp/a", "store/replication/feed", "gossip/state")
    files = {
        "pyproject.toml": '[project]\nname = "small"\nversion = "1"\n[tool.setuptools]\npackages = ["cluster"]\n',
        "setup.py": (REPOSITORY / "setup.py").read_text(),
        **{f"tools/setup/{path.name}": path.read_text() for path in REPOSITORY.glob("tools/setup/*.py")},
        "cluster/__init__.py": "",
        "cluster/base/native/module.c": "int one(void) { return 1; }\n",
        **{f"cluster/{name}.py": "def twice(number: int) -> int:\n    return 2 * number\n" for name in modules},
    }
    for name, text in files.items():
        (project / name).parent.mkdir(parents=True, exist_ok=True)
        (project / name).write_text(text)

    done = run(
        *(sys.executable, "-m", "pip", "install", "--no-deps", "--target", str(tmp_path / "site"), str(project)),
        CFLAGS="-O2 -Wall -Werror=format-security",
        HASHSLOT_COMPILE="1",
    )

    assert done.returncode == 0, done.stdout + done.stderr
    program = "from cluster.base.clock import twice; print(twice(2), type(twice).__name__)"
    assert run(sys.executable, "-S", "-c", program, cwd=tmp_path / "site").stdout == "4 builtin_function_or_method\n"


def test_a_wheel_gets_no_library_that_counts_branches(tmp_path: Path) -> None:
    trainer = tmp_path / "trainer.py"
    trainer.write_text("import os, trio; print('training', file=open(os.environ['CALLS'], 'a'))")

    calls = calls_of_compiler(tmp_path, HASHSLOT_OPTIMIZE="2", HASHSLOT_TRAINER=str(trainer))

    def outputs(part: list[list[str]], flag: str) -> set[str]:
        return {words[words.index("-o") + 1] for words in part if flag in words}

    before, after = calls[: calls.index(["training"])], calls[calls.index(["training"]) :]
    counting = outputs(before, "-fprofile-generate")
    assert {Path(name).name.partition(".")[0] for name in counting} >= {"kernel", "hashslot__mypyc"}
    assert outputs(after, "-fprofile-use") == counting
    assert not outputs(after, "-fprofile-generate")


def test_a_node_accepts_the_requests_of_the_trainer() -> None:
    done = run(sys.executable, str(REPOSITORY / "tools/setup/train-build"), str(REPOSITORY))
    assert done.returncode == 0, done.stdout + done.stderr


def test_another_distribution_in_our_directory_is_noticed(tmp_path: Path) -> None:
    """PyPI's package `cluster` has the same import name. pip merges both directories without a warning."""
    shutil.copytree(REPOSITORY / "cluster", tmp_path / "cluster", ignore=shutil.ignore_patterns("__pycache__"))
    (tmp_path / "cluster" / "matrix.py").write_text("")
    done = run(sys.executable, "-c", "import cluster", PYTHONPATH=str(tmp_path))
    assert done.returncode != 0
    assert "ImportError" in done.stderr and "python-cluster" in done.stderr


@pytest.mark.parametrize(
    ("environment", "reason"),
    [({"HASHSLOT_COMPILE": "0"}, "HASHSLOT_COMPILE=0 is set"), ({"CC": "/missing/cc"}, "there is no C compiler")],
    ids=["switched off", "no compiler"],
)
def test_the_six_node_example_says_why_it_uses_the_python_build(environment: dict[str, str], reason: str) -> None:
    done = run(str(REPOSITORY / "tools/setup/can-compile"), sys.executable, **environment)
    assert done.returncode == 1
    assert f"Using the Python build, which serves fewer requests per second: {reason}" in done.stderr


def test_make_finds_a_compiler_whose_command_has_several_words() -> None:
    """`env` stands in for ccache."""
    done = run(str(REPOSITORY / "tools/setup/can-compile"), sys.executable, CC="env cc", HASHSLOT_COMPILE="1")
    assert (done.returncode, done.stderr) == (0, "")


SLOW_PIP = """#!/bin/sh
[ "$1" = -m ] || exec echo Python
[ "$HASHSLOT_OPTIMIZE" = 2 ] && [ -f "$HASHSLOT_TRAINER" ] || { echo "a wheel without full optimisation" >&2; exit 1; }
while [ "$1" != --wheel-dir ]; do shift; done
for step in "mkdir -p build" "touch build/__native.c" "mkdir build/temp.linux" "touch build/temp.linux/__native.o"; do
    (cd "$3" && $step)
    timeout 60 sh -c 'echo >"$TICKS"' || exit 0
    timeout 60 sh -c 'echo >"$TICKS.ended"' || exit 0
done
touch "$2/hashslot-1-cp311-cp311-musllinux_1_2_x86_64.whl"
"""
"""A stand-in for Python. Its pip keeps each state of the build directory until the report of progress has seen it."""

SLEEP_UNTIL_TICK = """#!/bin/sh
[ ! -e "$TICKS.began" ] || timeout 60 cat "$TICKS.ended" >/dev/null
touch "$TICKS.began"
exec timeout 60 cat "$TICKS" >/dev/null 2>&1
"""


def test_the_report_of_progress_accepts_every_state_of_a_build(tmp_path: Path) -> None:
    """mypyc writes its C files some time before the compiler has a directory for its objects."""
    copy_sources(tmp_path)
    for name in (".ci", SCRIPTS):
        shutil.copytree(REPOSITORY / name, tmp_path / name)
    for name in ("setup.py", "MANIFEST.in"):
        shutil.copy(REPOSITORY / name, tmp_path)
    programs = tmp_path / "bin"
    programs.mkdir()
    for name, text in {"python": SLOW_PIP, "sleep": SLEEP_UNTIL_TICK, "make": "#!/bin/sh\n"}.items():
        (programs / name).write_text(text)
        (programs / name).chmod(0o755)
    for name in ("ticks", "ticks.ended"):
        os.mkfifo(tmp_path / name)
    done = run(
        *(str(tmp_path / SCRIPTS / "make-wheels"), str(programs / "python")),
        PATH=f"{programs}:{os.environ['PATH']}",
        TICKS=str(tmp_path / "ticks"),
        HASHSLOT_OPTIMIZE="0",  # It must not reach pip.
    )
    assert done.returncode == 0, done.stderr
    assert [line.partition(" s: ")[2] for line in done.stderr.splitlines()[1:]] == [
        "installing mypyc and translating Python to C",
        "compiling C, 0 files done",
        "compiling C, 0 files done",
        "compiling C, 1 files done",
    ]
