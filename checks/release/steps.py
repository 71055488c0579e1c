"""The steps that a release needs beyond ``.ci/run``.

Each step builds what it needs, so it can run alone and in any order. Split a step that takes longer than `BUDGET_S`.
"""

from __future__ import annotations

from typing import Final, NamedTuple

from cluster import __version__

BUDGET_S: Final = 20 * 60


class Step(NamedTuple):
    name: str
    command: str
    """A shell command, which runs in the checkout. It exits with 77 if it cannot run here, as scripts/reach does."""
    reads: tuple[str, ...] = ()
    """Path prefixes of the tests, checks and pages that it uses. source.py adds their imports, and the server."""
    has_timeouts: bool = True
    """A step without timeouts runs at low priority beside the others, on the CPU time that they leave."""
    ignores: tuple[str, ...] = ()
    """Patterns of files that affect other steps, but not this one unless ``reads`` leads to them."""


SCRIPTS: Final = "checks/release/scripts"
SIMULATOR: Final = "cluster/simulation/"
_MANUAL: Final = ("docs/", "README.md")
_ALL_TESTS: Final = ("tests/", "benchmarks/", "checks/", *_MANUAL)
_READ_BY_GROUP: Final = {
    "simulation": ("docs/how-it-works/",),
    "hashslot": (SIMULATOR, *_MANUAL),
    "interop": _MANUAL,
    "chaos": ("docs/how-to/run-in-containers.md",),
}
"""What a directory of tests uses without importing it."""
_TESTS_OF_C: Final = (
    "tests/base/native/",
    "tests/store/persistence/test_kernel.py",
    "tests/store/persistence/test_lzf.py",
)
_WITHOUT_PYTEST: Final = ("tests/*.py", "examples/*")
"""For a program that gets its test helpers only by import, and runs no example."""
_WITHOUT_MAKE: Final = ("Makefile", "*.mk", f"{SCRIPTS}/*")
WITHOUT_CLI: Final = ("cluster/admin/*", "tools/redis_cluster_cli.py")
WITHOUT_PLUGIN: Final = ("hashslot/*", "kit/*")
"""The server imports neither the CLI nor the plugin, as .importlinter ensures. The step `wheel` packages both."""
_ONLY_THE_SERVER: Final = (*_WITHOUT_PYTEST, *WITHOUT_CLI, *WITHOUT_PLUGIN)
_PYTHON: Final = ".venv/bin/python"
_WITH_WHEEL: Final = "flock -o build/release/wheel-build.lock make build/wheel/.done && "
"""With the lock, a second runner waits for the build, and does not start it again."""
_WITH_PYPI: Final = f"{SCRIPTS}/reach pypi && "
_PYTEST: Final = f"{_PYTHON} -m pytest -n ${{JOBS:-auto}} --dist loadfile --no-loadscope-reorder"
_ON_WHEEL: Final = f"{_WITH_WHEEL}HASHSLOT_PACKAGE=build/wheel {_PYTEST} --tier release"
"""The nodes run the wheel that will be published. The step `python-build` tests those of the Python build."""
_TEST_GROUPS: Final = {
    "simulation": f"{SCRIPTS}/install-browser && {_PYTEST} --tier release",
    **dict.fromkeys(("hashslot", "admin", "node"), f"{SCRIPTS}/install-browser && {_ON_WHEEL}"),
    "write_failures": f"{_ON_WHEEL} --dist load",  # One file takes nearly all the time.
    **dict.fromkeys(("interop", "chaos"), f"{_ON_WHEEL} --tier test"),  # These have the stories of `make test`.
}
"""The command for each directory of tests that has a step of its own."""
_CHAOS_SETUPS: Final = "shard-none durable ordinary mixed"
GENERATORS: Final = (
    *("random", "dense-restarts", "dense-replacements", "dense-crashes", "dense-atomic-migrations"),
    *("dense-key-migrations", "dense-sentinels", "dense-passwords", "dense-durable"),
)
"""The generators of the simulator. It cannot be imported here, because ``--list`` runs without the dependencies."""
_GENERATOR_CPU_MINUTES: Final = 10
_MUTATION_PARTS: Final = 3
_SLOW_CLUSTER_FILES: Final = {
    "04": "'cluster/04*'",
    # These two stop no node and order no failover, so one value of `failover-behavior` is enough.
    "12": "--behavior no-handover 'cluster/12-*'",
    "12.1": "--behavior no-handover 'cluster/12.1*'",
}
_OTHER_CLUSTER_FILES: Final = "'cluster/0[!4]*' 'cluster/1[!2]*' 'cluster/2*'"


def _tests(group: str, command: str) -> Step:
    reads = (f"tests/{group}/", *_READ_BY_GROUP.get(group, ()))
    return Step(f"tests-{group}".replace("_", "-"), f"{command} tests/{group}", reads)


def _check(name: str, arguments: str) -> Step:
    reads = (f"checks/{arguments.partition(' ')[0]}",)
    return Step(name, f"{_PYTHON} -m checks.{arguments}", reads, ignores=(*_WITHOUT_PYTEST, *_WITHOUT_MAKE))


def _cross_wheel(name: str, target: str, tag: str) -> Step:
    wheel = f"dist/hashslot-{__version__}-*{tag}.whl"
    command = f"TARGETS={target} {SCRIPTS}/make-wheels {_PYTHON} && {SCRIPTS}/test-wheels {wheel}"
    return Step(name, command, ("README.md",), has_timeouts=False)


def _mutations(part: int) -> Step:
    names = f"{_PYTHON} -m tests.simulation.mutations --list | awk 'NR % {_MUTATION_PARTS} == {part} {{ print $1 }}'"
    command = f'make mutations ONLY="$({names} | xargs)"'
    return Step(f"mutations-{part + 1}", command, ("tests/simulation/mutations/", SIMULATOR), has_timeouts=False)


def _generator(name: str, seed: int) -> Step:
    command = f"{_PYTHON} -m checks.generators --minutes {_GENERATOR_CPU_MINUTES} --seed {seed} {name}"
    reads = (SIMULATOR, "checks/generators.py", "docs/reference/known-issues.md")
    ignores = (*_WITHOUT_PYTEST, *_WITHOUT_MAKE, *WITHOUT_PLUGIN)
    return Step(f"simulate-{name.removeprefix('dense-')}", command, reads, has_timeouts=False, ignores=ignores)


def _redis_suites(name: str, files: str) -> Step:
    alone = "flock -o build/release/suite-ports.lock"  # The suites use fixed ports.
    suites = f"HASHSLOT_PACKAGE=build/wheel {alone} {_PYTHON} -m checks.redis_suites {files}"
    command = f".ci/install-packages tcl && {_WITH_WHEEL}{suites}"
    return Step(f"redis-{name}", command, ("checks/redis_suites/",), ignores=_ONLY_THE_SERVER)


def all_steps(minutes: float, seed: int, more_pythons: str) -> list[Step]:
    """Return the steps in the order in which they start. ``minutes`` is the length of each random search."""
    wheels = f"dist/hashslot-{__version__}-*manylinux*_x86_64.whl dist/hashslot_kit-{__version__}-*.whl"
    more_wheels = f"{SCRIPTS}/make-wheels {more_pythons} && MORE_PYTHONS='{more_pythons}' " if more_pythons else ""
    check_distributions = f"{SCRIPTS}/test-wheels {wheels} && {SCRIPTS}/make-sdists {wheels}"
    without_groups = " ".join(f"--ignore=tests/{group}" for group in _TEST_GROUPS)
    other_tests = f"(command -v node || .ci/install-packages nodejs) && {_ON_WHEEL} {without_groups}"
    fuzz = f"PYTHONPATH=build/wheel:. {_PYTHON} -P -m tests.fuzz --minutes {minutes:g}"
    types_for_macos = f"{_PYTHON} -m mypy --platform darwin --cache-dir .mypy_cache/darwin cluster hashslot tools"
    # Only with the C extension does the CLI send chunks.
    cli_faults = f"HASHSLOT_PACKAGE=build/wheel PYTHONPATH=build/wheel:. {_PYTHON} -P -m checks.tool_faults"
    return [
        Step("wheel", f"{_WITH_WHEEL}{more_wheels}{check_distributions}", ("README.md",)),
        _check("routines", f"routines --minutes {2 * minutes:g} --seed {seed}"),  # Routines mostly wait.
        _check("chaos", f"chaos --minutes {minutes:g} --seed {seed} --only {_CHAOS_SETUPS}"),
        _check("backups", "backups"),
        Step(
            "follower-cost",
            f"{_WITH_WHEEL}HASHSLOT_PACKAGE=build/wheel {_PYTHON} -m checks.follower_cost",
            ("checks/follower_cost.py",),
            ignores=_WITHOUT_PYTEST,
        ),
        _check("compare", "compare"),
        Step(
            "cli-faults", f"{_WITH_WHEEL}{cli_faults} --seed {seed}", ("checks/tool_faults",), ignores=_WITHOUT_PYTEST
        ),
        _check("rolling-restart", f"rolling_restart --seed {seed}"),
        _check("bootstrap", f"forming --seed {seed}"),
        Step(
            "spurious-elections",
            f".ci/install-packages nftables && {_PYTHON} -m checks.busy_moments",
            ("checks/busy_moments.py",),
            ignores=(*_WITHOUT_PYTEST, *_WITHOUT_MAKE),
        ),
        _check("upgrade", "upgrade"),
        Step("kubernetes", "make test-kubernetes", ("checks/kubernetes/", "docs/how-to/run-in-containers.md")),
        Step("images", "make images", ("checks/images/", "README.md")),
        Step(
            "containers",  # Without make, which would hide the exit status for "not run".
            f"{_PYTHON} -m checks.containers",
            ("checks/containers/", "README.md", "docs/how-to/run-in-containers.md"),
        ),
        *(_tests(group, command) for group, command in _TEST_GROUPS.items()),
        Step("tests-other", f"make docs && {SCRIPTS}/install-browser && {other_tests}", _ALL_TESTS),
        Step("python-build", f"{_PYTEST} --tier test-all --only-servers --hypothesis-profile=default", _ALL_TESTS),
        Step("lowest", f"{_WITH_PYPI}{SCRIPTS}/test-lowest", (f"{SCRIPTS}/test-lowest", SIMULATOR)),
        Step("pythons", f"{_WITH_PYPI}{SCRIPTS}/test-pythons", (f"{SCRIPTS}/test-pythons",)),
        Step("newest", f"{_WITH_PYPI}{SCRIPTS}/test-newest", _ALL_TESTS),
        Step("platforms", f"{types_for_macos} && {SCRIPTS}/test-platforms", (f"{SCRIPTS}/test-platforms",)),
        Step("sanitizer", "make test-sanitizer", (*_TESTS_OF_C, "tests/store/", "tests/commands/", "tests/node/")),
        Step("clients", f"{_WITH_PYPI}make test-clients ONLY=pypi", ("tests/clients/", SIMULATOR, *_MANUAL)),
        Step("clients-npm", f"{SCRIPTS}/reach npm && make test-clients ONLY=npm", ("tests/clients/", *_MANUAL)),
        Step("fuzz", f"{_WITH_WHEEL}{fuzz}", ("tests/fuzz/",), ignores=_ONLY_THE_SERVER),
        _redis_suites("unit", "type unit"),
        _redis_suites("integration", "integration"),
        _redis_suites("sentinel", "sentinel"),
        _redis_suites("cluster", _OTHER_CLUSTER_FILES),
        *(_redis_suites(f"cluster-{number}", files) for number, files in _SLOW_CLUSTER_FILES.items()),
        *(_mutations(part) for part in range(_MUTATION_PARTS)),
        *(_generator(name, seed) for name in GENERATORS),
        Step(
            "fault-matrix", "make fault-matrix", ("checks/fault_matrix/",), has_timeouts=False, ignores=_WITHOUT_PYTEST
        ),
        Step(
            "models",
            ".ci/install-packages spin && checks/models/verify",
            ("checks/models/", ".ci/install-packages"),
            has_timeouts=False,
            ignores=("*",),
        ),
        _cross_wheel("wheel-musl", "x86_64-linux-musl", "musllinux*_x86_64"),
        _cross_wheel("wheel-arm", "aarch64-linux-gnu", "manylinux*_aarch64"),
    ]
