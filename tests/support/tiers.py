"""The three tiers of tests, as a pytest plugin. Markers and directories choose the tier of a test.

    pytest                      the tier `test`, which `make test` runs
    pytest --tier test-all      another tier; the option may be given several times
    pytest tests/chaos          the named files and directories, with the tests of all tiers

tests/README.md says which marker a new test needs.
"""

from __future__ import annotations

import os
from collections.abc import Generator
from typing import Final

import hypothesis
import pytest

from tests.support import real_servers

TEST: Final = "test"
TEST_ALL: Final = "test-all"
RELEASE: Final = "release"

_TIER_OF_MARKER: Final = {
    "release": RELEASE,
    "real_redis": TEST_ALL,
    "newer_servers": TEST_ALL,
    "slow": TEST_ALL,
    "story": TEST,
}
"""The first marker that a test has decides, before its directory does."""
_TIER_OF_DIRECTORY: Final = {"tests/interop/": TEST_ALL, "tests/chaos/": TEST_ALL}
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


def tier_of(item: pytest.Item) -> str:
    """Return the first tier that runs a test."""
    for marker, tier in _TIER_OF_MARKER.items():
        if any(_case_of(item) not in _exceptions(mark) for mark in item.iter_markers(marker)):
            return tier
    return next((tier for directory, tier in _TIER_OF_DIRECTORY.items() if item.nodeid.startswith(directory)), TEST)


def _case_of(item: pytest.Item) -> str | None:
    return item.callspec.id if hasattr(item, "callspec") else None


def _exceptions(mark: pytest.Mark) -> list[str]:
    """Return the ids of the cases to which a marker does not apply, as in ``release(except_for=["redis-7.0"])``."""
    return list(mark.kwargs.get("except_for", ()))


def tiers_of(item: pytest.Item) -> set[str]:
    """Return all tiers that run a test. Later tiers repeat the tests that gain by more examples or compiled nodes."""
    tiers = {tier_of(item)}
    if TEST in tiers and starts_nodes(item) and _uses_tested_build(item):
        tiers.add(TEST_ALL)
    # `make test-python-build` runs those with servers at their full size.
    if (_is_random(item) or item.get_closest_marker("scaled")) and not _uses_tested_build(item):
        tiers.add(RELEASE)
    return tiers


def _is_random(item: pytest.Item) -> bool:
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


@pytest.hookimpl(tryfirst=True)
def pytest_configure(config: pytest.Config) -> None:
    """Let each of the first two tiers draw fewer examples. Hypothesis's own option comes later, and wins."""
    tiers = chosen_tiers(config)
    config.option.tier = sorted(tiers)  # The workers of pytest-xdist get the options, but not the source of the paths.
    if profile := _PROFILES.get(frozenset(tiers)):
        hypothesis.settings.load_profile(profile)


@pytest.hookimpl(wrapper=True)
def pytest_pycollect_makeitem(collector: pytest.Collector, name: str) -> Generator[None, object, object]:
    """Refuse an unknown id in ``except_for``. Otherwise a renamed case would leave CI unnoticed."""
    made = yield
    if isinstance(made, list) and made and collector.config.getoption("--cluster-kinds") == "ours":
        named = {case for mark in made[0].iter_markers("release") for case in _exceptions(mark)}
        if named and (unknown := named - set(map(_case_of, made))):
            raise collector.CollectError(f"{name} has no case {sorted(unknown)}")
    return made


def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    tiers, only_servers = chosen_tiers(config), config.getoption("--only-servers")
    others = {
        item: None for item in items if not tiers & tiers_of(item) or (only_servers and not _uses_tested_build(item))
    }
    config.hook.pytest_deselected(items=list(others))
    items[:] = [item for item in items if item not in others]


def pytest_runtest_setup(item: pytest.Item) -> None:
    real_servers.are_allowed = tier_of(item) != TEST or item.config.getoption("--cluster-kinds") != "ours"


@pytest.hookimpl(optionalhook=True)
def pytest_xdist_auto_num_workers(config: pytest.Config) -> int:
    """Return more workers than cores, because tests with servers spend much of their time waiting for timeouts."""
    cores = len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
    return min(cores + 1 if chosen_tiers(config) == {TEST} else 2 * cores + 1, _WORKERS_MAX)
