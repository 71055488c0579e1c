"""The runner of `make release`, with shell commands as steps in a small repository."""

import os
import re
import shutil
import subprocess
import threading
from concurrent.futures import ThreadPoolExecutor
from fnmatch import fnmatch

import pytest

from checks.release import results
from checks.release.results import NOT_RUN, PASSED, Record, Result
from checks.release.runner import Runner
from checks.release.source import Source
from checks.release.steps import BUDGET_S, SCRIPTS, WITHOUT_CLI, WITHOUT_PLUGIN, Step, all_steps
from tests.support.pages import REPOSITORY
from tests.support.waiting import eventually

pytestmark = pytest.mark.ci  # No step of a release is repeated for a change of the runner.

GIT = "git -c user.name=test -c user.email=test@example.com -c commit.gpgsign=false"
FILES = {
    "checks/release/scripts/script": "pytest tests/c/test_{one,two}.py\n",
    "tests/c/test_one.py": 'DETECTOR = "tests/b/test_named.py::test_it"\n',
    ".gitignore": "build/\n",
    "CHANGELOG.md": "",
    "checks/CHECKS.md": "",
    "checks/chaos.py": "from checks.shared.writer import write\n",
    "checks/other.py": "",
    "checks/shared/writer.py": "",
    "cluster/simulation/world.py": "",
    "cluster/server.py": "",
    "docs/index.md": "",
    "tests/support/servers.py": "",
    "tests/a/test_own.py": "from tests.b import (\n    test_imported,\n)\n",
    "tests/b/test_imported.py": "from cluster.simulation.script import run\n",
    "tests/b/test_other.py": "",
    "tests/clients/package.json": "",
}


@pytest.fixture
def root(tmp_path):
    for name, text in FILES.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(text)
    subprocess.run(f"git init -q && git add . && {GIT} commit -qm first", shell=True, cwd=tmp_path, check=True)
    return tmp_path


def step(name, command="true", **options):
    return Step(name, f"echo {name} >> build/calls; {command}", **options)


def run(root, *steps, **options):
    """Return the names of the steps that ran, and the outcomes that are recorded afterwards."""
    runner = Runner(root, **options)
    (root / "build/calls").write_text("")
    runner.run(steps)
    outcomes = [result and result.outcome for result in runner.results(steps).values()]
    return sorted((root / "build/calls").read_text().split()), outcomes


def test_a_second_run_repeats_only_the_failed_step(root):
    steps = step("a"), step("b", "test -e build/fixed"), step("c"), step("d", has_timeouts=False)
    assert run(root, *steps) == (["a", "b", "c", "d"], [PASSED, "failed", PASSED, PASSED])
    (root / "build/fixed").touch()
    assert run(root, *steps) == (["b"], [PASSED] * 4)


@pytest.mark.parametrize(
    ("changed", "repeated"),
    [
        ("cluster/server.py", ["chaos", "tests"]),
        ("cluster/uncommitted.py", ["chaos", "tests"]),
        ("tests/support/servers.py", ["chaos", "tests"]),
        ("checks/checks.mk", ["chaos", "tests"]),
        ("checks/release/scripts/script", ["chaos", "tests"]),
        ("checks/release/runner.py", []),
        ("tests/c/test_one.py", ["tests"]),
        ("tests/b/test_imported.py", ["tests"]),
        ("cluster/simulation/world.py", ["tests"]),
        ("checks/shared/writer.py", ["chaos"]),
        ("checks/__init__.py", ["chaos"]),
        ("tests/b/test_named.py", ["tests"]),
        ("checks/other.py", []),
        ("tests/a/test_own.py", ["tests"]),
        ("docs/index.md", ["tests"]),
        ("checks/chaos.py", ["chaos"]),
        ("tests/b/test_other.py", []),
        ("tests/clients/package.json", []),
        ("checks/CHECKS.md", []),
        ("CHANGELOG.md", []),
    ],
)
def test_a_change_repeats_the_steps_that_it_can_affect(root, changed, repeated):
    steps = step("chaos", reads=("checks/chaos",)), step("tests", reads=("tests/a/", "docs/", f"{SCRIPTS}/script"))
    run(root, *steps)
    (root / changed).write_text(FILES.get(changed, "") + "# changed\n")
    assert run(root, *steps) == (repeated, [PASSED, PASSED])


@pytest.mark.parametrize(
    ("changed", "repeated"),
    [
        ("cluster/server.py", "chaos fuzz redis-unit simulate-random wheel"),
        ("cluster/admin/reshard.py", "chaos simulate-random wheel"),
        ("hashslot/ports.py", "chaos wheel"),
        ("Makefile", "fuzz redis-unit wheel"),
        ("tests/support/servers.py", "chaos wheel"),
        ("tests/support/not_imported.py", "wheel"),
        ("tests/support/failing_calls.c", "chaos fuzz redis-unit simulate-random wheel"),
        ("checks/models/commit.pml", "models"),
        (".ci/install-packages", "chaos fuzz models redis-unit simulate-random wheel"),
    ],
)
def test_a_step_ignores_only_the_files_that_it_cannot_use(root, changed, repeated):
    names = ("chaos", "fuzz", "models", "redis-unit", "simulate-random", "wheel")
    steps = [step for step in all_steps(5, 0, "") if step.name in names]
    (root / "checks/shared/writer.py").write_text("from tests.support import servers\n")
    assert affected(root, steps, changed, "# changed\n") == repeated.split()


def affected(root, steps, changed, text):
    """Write a file, and return the names of the steps whose fingerprint that changes."""
    before = Source(root)
    (root / changed).parent.mkdir(parents=True, exist_ok=True)
    (root / changed).write_text(text)
    after = Source(root)
    return sorted(step.name for step in steps if before.fingerprint(step) != after.fingerprint(step))


def test_a_step_that_ignores_the_cli_or_the_plugin_does_not_import_it():
    source = Source(REPOSITORY)
    for patterns, package in ((WITHOUT_CLI, "cluster.admin"), (WITHOUT_PLUGIN, "hashslot")):
        reads = {each for step in all_steps(5, 0, "") if set(patterns) <= set(step.ignores) for each in step.reads}
        files = [name for name in source.used_by(Step("all", "", tuple(reads))) if name.endswith(".py")]
        imports = re.compile(rf"^ *(?:from|import) {package}\b", re.MULTILINE)
        assert "tests/support/sessions.py" in files
        assert [name for name in files if imports.search((REPOSITORY / name).read_text())] == []


def test_new_figures_in_the_readme_affect_only_the_steps_that_read_the_benchmarks(root):
    steps = step("wheel", reads=("README.md",)), step("figures", reads=("benchmarks/",))
    readme = (REPOSITORY / "README.md").read_text()
    (root / "README.md").write_text(readme)

    readme = readme.replace("Measured on Hashslot", "Measured again on Hashslot")
    assert affected(root, steps, "README.md", readme) == ["figures"]
    assert affected(root, steps, "README.md", readme + "More text.") == ["figures", "wheel"]


def test_a_second_runner_leaves_out_a_running_step_and_adds_to_the_record(root):
    steps = step("a", "touch build/started; until test -e build/ended; do sleep 0.05; done"), step("b")
    first = Runner(root)
    thread = threading.Thread(target=first.run, args=(steps,))
    thread.start()
    try:
        eventually((root / "build/started").exists)
        assert run(root, *steps, timeout_s=30) == (["b"], [None, PASSED])
    finally:
        (root / "build/ended").touch()
        thread.join()
    assert (root / "build/calls").read_text() == "b\n"
    assert [result.outcome for result in first.results(steps).values()] == [PASSED, PASSED]


def test_runners_that_write_at_once_keep_each_others_results(tmp_path):
    path, result, names = tmp_path / "record.json", Result(PASSED, 1, "abc"), list(map(str, range(40)))
    with ThreadPoolExecutor(4) as pool:
        list(pool.map(lambda name: Record(path).write(name, "source", result), names))
    assert [name for name in names if Record(path).read(name, "source") != result] == []


def test_a_clone_goes_on_with_the_committed_record(root, tmp_path_factory):
    steps, clone = (step("a", reads=("checks/",)), step("b")), tmp_path_factory.mktemp("clone")
    run(root, steps[0])
    subprocess.run(f"git add . && {GIT} commit -qm record && git clone -q . {clone}", shell=True, cwd=root, check=True)

    assert run(clone, *steps) == (["b"], [PASSED, PASSED])
    assert not Source(clone).commit.endswith("-dirty")


def test_another_command_has_its_own_result(root):
    run(root, step("a", "true --minutes 1"))
    assert run(root, step("a", "true --minutes 5")) == (["a"], [PASSED])


def test_a_step_whose_source_changes_meanwhile_has_no_result(root):
    editing = step("a", "echo changed > cluster/server.py")
    assert run(root, editing) == (["a"], [None])
    (root / "cluster/server.py").write_text("")
    assert Runner(root).results([editing]) == {"a": None}


def test_a_run_resumes_with_the_interrupted_step(root):
    steps = step("a"), step("b", "test -e build/started || { touch build/started; exec sleep 600; }"), step("c")
    runner = Runner(root)
    thread = threading.Thread(target=runner.run, args=(steps,))
    thread.start()
    try:
        eventually((root / "build/started").exists)
    finally:
        runner.stopping.set()
        thread.join()
    assert run(root, *steps) == (["b", "c"], [PASSED] * 3)


def test_a_step_that_hangs_fails(root):
    assert run(root, step("a", "exec sleep 600"), timeout_s=0)[1] == ["timed out"]


def test_a_step_without_its_registry_is_reported_as_not_run_and_tried_again(root, monkeypatch, tmp_path_factory):
    programs = tmp_path_factory.mktemp("programs")
    monkeypatch.setenv("PATH", str(programs), prepend=":")
    clients = step("a", f"{REPOSITORY}/{SCRIPTS}/reach npm && touch build/tested")

    (programs / "npm").symlink_to(shutil.which("false"))
    assert run(root, clients) == (["a"], [NOT_RUN])
    assert not (root / "build/tested").exists()

    (programs / "npm").unlink()
    (programs / "npm").symlink_to(shutil.which("true"))
    assert run(root, clients) == (["a"], [PASSED])


@pytest.mark.parametrize(("outcome", "is_published"), [(PASSED, True), (NOT_RUN, True), ("failed", False)])
def test_the_summary_is_published_unless_a_step_has_failed(outcome, is_published):
    assert results.is_complete({"a": Result(PASSED, 1, "abc"), "b": Result(outcome, 1, "abc")}) == is_published


def test_the_callers_variables_cannot_narrow_a_step(root, monkeypatch):
    monkeypatch.setenv("PYTEST_ARGS", "-k one")
    monkeypatch.setenv("MAKEFLAGS", "ONLY=a")
    (root / "Makefile").write_text('all:\n\ttest "$(ONLY)$(PYTEST_ARGS)$(CI)" = true\n')
    assert run(root, step("a", "make"))[1] == [PASSED]


def test_the_summary_replaces_only_the_generated_part(tmp_path):
    page = tmp_path / "page.md"
    page.write_text(f"before\n{results.BEGIN}old\n{results.END}after\n")
    results.publish(page, "new\n")
    assert page.read_text() == f"before\n{results.BEGIN}\nnew\n\n{results.END}after\n"


def test_the_summary_names_the_steps_that_did_not_run():
    passed = {"a": Result(PASSED, 1, "abc")}
    assert results.summary(passed) == "**1 of 1 steps passed.**"
    assert results.summary({**passed, "b": Result(NOT_RUN, 0, "abc")}) == "**1 of 2 steps passed.** Not run: `b`."


def test_the_table_marks_a_step_that_is_over_budget_or_has_no_result():
    lines = results.table({"a": Result(PASSED, BUDGET_S + 6, "abc"), "b": None}).splitlines()
    assert "| a | passed | 20.1, over budget | abc |" in lines
    assert "| b | not run on this source | | |" in lines


def test_each_script_that_a_step_names_is_executable():
    commands = " ".join(step.command for step in all_steps(5, 0, "python3.12"))
    scripts = set(re.findall(r"(?:\.ci|checks)/[\w/-]+", commands))
    assert f"{SCRIPTS}/make-wheels" in scripts
    assert [name for name in scripts if not os.access(REPOSITORY / name, os.X_OK)] == []


def test_each_file_of_the_cluster_suite_is_in_one_step():
    commands = [step.command for step in all_steps(5, 0, "") if step.name.startswith("redis-cluster")]
    patterns = [word.strip("'") for command in commands for word in command.split() if word.startswith("'cluster/")]
    for number in ("12.1", *(f"{number:02}" for number in range(30))):
        assert sum(fnmatch(f"cluster/{number}-name", pattern) for pattern in patterns) == 1, number
