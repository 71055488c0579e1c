"""The three tiers of tests, as a pytest plugin. Markers and directories choose the tier of a test.

    pytest                      the tier `test`, which `make test` runs
    pytest --tier test-all      another tier; the option may be given several times
    pytest tests/chaos          the named files and directories, with the tests of all tiers

tests/README.md says which marker a new test needs.
"""

from __future__ import annotations

import os
import re
from collections.abc import Generator
from pathlib import Path
from typing import Final

import hypothesis
import pytest

from tests.support import real_servers, sample

TEST: Final = "test"
TEST_ALL: Final = "test-all"
RELEASE: Final = "release"

_SAMPLED: Final = "sampled"
"""In place of a tier: `release`, and also `test-all` for the tests that sample.py draws."""

_MARKERS: Final = {"release": RELEASE, "story": TEST, "ci": TEST_ALL, "slow": _SAMPLED}
"""The first of these markers that a test has decides its tier. CI always runs a test that has none."""
_NEEDS: Final = ("real_redis", "newer_servers", "isolated")
_LATER_DIRECTORIES: Final = (
    *("tests/chaos/", "tests/hashslot/", "tests/interop/", "tests/laptop/", "tests/base/native/"),
    *("tests/admin/watch/", "tests/checks/", "tests/docs/", "tests/simulation/"),
    *("tests/extensions/documents/", "tests/extensions/search/"),
)
"""Tests in the first row, and those with one of `_NEEDS`, need processes or programs that `make test` does not have.
Those in the other rows need neither, and run later to keep `make test` short."""
_LATER_MARKERS: Final = "|".join((*(marker for marker, tier in _MARKERS.items() if tier != TEST), *_NEEDS))
_MARKS_WHOLE_FILE: Final = re.compile(rf"^pytestmark = .*\bpytest\.mark\.({_LATER_MARKERS})\b(?!\()", re.MULTILINE)
_PROFILES: Final = {frozenset({TEST}): "quick", frozenset({TEST_ALL}): "quarter"}
_DIRECTORIES_WITH_SERVERS: Final = (
    "tests/chaos/",
    "tests/hashslot/",
    "tests/interop/",
    "tests/laptop/",
    "tests/tools/",
)
_WITHOUT_TESTED_BUILD: Final = (
    "tests/simulation/",
    "tests/hashslot/test_simulat",
    "tests/hashslot/test_documentation.py",
    "tests/hashslot/test_first_test.py",
    "tests/hashslot/test_outside_project.py",
    "tests/interop/test_examples.py",
)
"""The path prefixes of tests that ignore HASHSLOT_PACKAGE. Their nodes are simulated, or started by another program."""
_NODE_STARTERS: Final = ("OurNode", "FailingNode", "ClusterFixture", "PlainShard", "make_server", "hashslot")
_WORKERS_MAX: Final = 12
_TIER: Final = pytest.StashKey[str]()


def tier_of(item: pytest.Item) -> str:
    """Return the first tier that always runs a test, or `_SAMPLED`."""
    if _TIER not in item.stash:
        markers = {mark.name for mark in item.iter_markers() if _case_of(item) not in _exceptions(mark)}
        item.stash[_TIER] = _tier_by(item.nodeid, markers)
    return item.stash[_TIER]


def _tier_by(path: str, markers: set[str]) -> str:
    usual = TEST_ALL if path.startswith(_LATER_DIRECTORIES) or markers.intersection(_NEEDS) else TEST
    if path.startswith("tests/clients/"):
        return RELEASE
    return next((tier for marker, tier in _MARKERS.items() if marker in markers), usual)


def is_always_in_ci(markers: set[str]) -> bool:
    return _tier_by("", markers) in (TEST, TEST_ALL)


def _case_of(item: pytest.Item) -> str | None:
    return item.callspec.id if hasattr(item, "callspec") else None


def _exceptions(mark: pytest.Mark) -> list[str]:
    """Return the ids of the cases to which a marker does not apply, as in ``release(except_for=["redis-7.0"])``."""
    return list(mark.kwargs.get("except_for", ()))


def _tiers_of(item: pytest.Item, drawn: set[str]) -> set[str]:
    """Return all tiers that run a test. `release` repeats those that gain by more examples or larger sizes."""
    tier = tier_of(item)
    if tier == _SAMPLED:
        return {TEST_ALL, RELEASE} if item.nodeid in drawn else {RELEASE}
    if tier == TEST_ALL and _uses_tested_build(item):
        return {tier}  # `make release` repeats these with --only-servers, against the Python build.
    return {tier, RELEASE} if is_random(item) or item.get_closest_marker("scaled") else {tier}


def is_random(item: pytest.Item) -> bool:
    return hypothesis.is_hypothesis_test(getattr(item, "obj", None)) or bool(item.get_closest_marker("hypothesis"))


def starts_nodes(item: pytest.Item) -> bool:
    """Return whether a test may start nodes, judging by its markers, its fixtures and the imports of its file."""
    if item.get_closest_marker("story") or "node" in getattr(item, "fixturenames", ()):
        return True
    module = getattr(item, "module", None)
    return module is not None and not vars(module).keys().isdisjoint(_NODE_STARTERS)


def has_servers(item: pytest.Item) -> bool:
    """Return whether a test may start any server, also through another program."""
    needs_program = item.get_closest_marker("real_redis") or item.get_closest_marker("newer_servers")
    return bool(needs_program) or item.nodeid.startswith(_DIRECTORIES_WITH_SERVERS) or starts_nodes(item)


def _uses_tested_build(item: pytest.Item) -> bool:
    """Return whether HASHSLOT_PACKAGE may change what a test runs."""
    return has_servers(item) and not item.nodeid.startswith(_WITHOUT_TESTED_BUILD)


def chosen_tiers(config: pytest.Config) -> set[str]:
    """Return the tiers that the command line asks for."""
    if named := config.getoption("--tier"):
        return set(named)
    return {TEST, TEST_ALL, RELEASE} if config.args_source is pytest.Config.ArgsSource.ARGS else {TEST}


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption(
        "--tier",
        action="append",
        choices=(TEST, TEST_ALL, RELEASE),
        help="the tests of this make target. Default: test, or all tests of the files and folders that are named",
    )
    parser.addoption(
        "--only-servers", action="store_true", help="leave out the tests that start no server of the tested build"
    )
    parser.addoption("--sample", metavar="SEED", help="the sample of slow tests. Default: a digest of cluster/")
    parser.addoption("--quick", action="store_true", help="leave out the tests with the marker `story`")


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Let each of the first two tiers draw fewer examples. Hypothesis's own option comes later, and wins."""
    tiers = chosen_tiers(config)
    config.option.tier = sorted(tiers)  # The workers of pytest-xdist get the options, but not the source of the paths.
    if TEST_ALL in tiers and RELEASE not in tiers and config.option.sample is None:
        config.option.sample = sample.seed_of(config.rootpath / "cluster")
    if profile := _PROFILES.get(frozenset(tiers)):
        hypothesis.settings.load_profile(profile)


def pytest_ignore_collect(collection_path: Path, config: pytest.Config) -> bool | None:
    """For the first tier, do not import a file that its directory or its ``pytestmark`` puts into later tiers."""
    if chosen_tiers(config) != {TEST} or not collection_path.match("test_*.py"):
        return None
    source = collection_path.read_text(encoding="utf-8")
    markers = set(_MARKS_WHOLE_FILE.findall(source)) | ({"story"} if "pytest.mark.story" in source else set())
    path = Path(os.path.relpath(collection_path, config.rootpath)).as_posix()
    return _tier_by(path, markers) != TEST or None


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector, name: str) -> Generator[None, object, object]:
    """Refuse an unknown id in ``except_for``. Otherwise a renamed case would leave CI unnoticed."""
    made = yield
    if isinstance(made, list) and made and collector.config.getoption("--cluster-kinds") == "ours":
        named = {case for mark in made[0].iter_markers("release") for case in _exceptions(mark)}
        if named and (unknown := named - set(map(_case_of, made))):
            raise collector.CollectError(f"{name} has no case {sorted(unknown)}")
    return made


def _draw_sample(config: pytest.Config, items: list[pytest.Item]) -> set[str]:
    if config.option.sample is None:
        return set()
    tiers = {item.nodeid: tier_of(item) for item in items}
    always = [test for test, tier in tiers.items() if tier in (TEST, TEST_ALL)]
    named = [argument for argument in config.args if "::" in argument]  # The rest of such a file was not collected.
    return sample.draw([test for test, tier in tiers.items() if tier == _SAMPLED], always + named, config.option.sample)


def pytest_terminal_summary(terminalreporter: pytest.TerminalReporter, config: pytest.Config) -> None:
    if (seed := config.option.sample) is not None:
        terminalreporter.line(f'To repeat this sample of the slow tests: make test-all PYTEST_ARGS="--sample {seed}"')


@pytest.hookimpl(tryfirst=True)  # -k and -m do not change the sample.
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers, only_servers = chosen_tiers(config), config.getoption("--only-servers")
    is_quick = config.getoption("--quick")
    drawn = _draw_sample(config, items)
    others = {
        item: None
        for item in items
        if not tiers & _tiers_of(item, drawn)
        or (only_servers and not _uses_tested_build(item))
        or (is_quick and item.get_closest_marker("story"))
    }
    config.hook.pytest_deselected(items=list(others))
    items[:] = [item for item in items if item not in others]


def pytest_runtest_setup(item: pytest.Item) -> None:
    real_servers.are_allowed = tier_of(item) != TEST or item.config.getoption("--cluster-kinds") != "ours"


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return a worker for each core, and more in the later tiers, whose tests spend much time waiting for servers."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min(cores if chosen_tiers(config) == {TEST} else 2 * cores + 1, _WORKERS_MAX)
