"""The order of files in a run with several workers, as a pytest plugin. It keeps all cores busy until the end.

Tests with servers wait much, and the others compute. So both kinds alternate, and only short files that compute are
left at the end. The tests of a file keep their order. A run in one process keeps pytest's order.

With `--shuffle SEED`, the files and the functions of each file run in a random order instead.
"""

from __future__ import annotations

import random
from collections.abc import Generator, Mapping
from typing import Final

import pytest

from tests.support import tiers, workers

LONG_FILES: Final = (
    "tests/write_failures/test_injected_exceptions.py",
    "tests/simulation/test_scenarios.py",
    "tests/store/persistence/test_hostile_bytes.py",
    "tests/interop/test_six_node_tools.py",
    "tests/interop/test_replication_matrix.py",
    "tests/interop/test_sentinel_failover.py",
    "tests/interop/test_sentinel_mixed_quorum.py",
    "tests/sentinel/test_failover_scenarios.py",
    "tests/simulation/test_cluster_scenarios.py",
)
"""The files that take half a minute or more, and that the alphabet puts near the end. They begin in this order."""
_SHARE_OF_LONG: Final = 0.3
_SHARE_OF_SIMULATIONS: Final = 0.7
"""Simulations compute most. In alphabetical order they would run at the end, when no test waits for a server."""
_SHARE_OF_SERVERS: Final = 0.85


def in_order(has_servers: Mapping[str, bool]) -> list[str]:
    """Return the files, with each kind spread evenly over the first share of the run."""
    kinds = {_SHARE_OF_LONG: [file for file in LONG_FILES if file in has_servers]}
    for file in sorted(has_servers.keys() - LONG_FILES):
        share = _SHARE_OF_SERVERS if has_servers[file] else 1.0
        kinds.setdefault(_SHARE_OF_SIMULATIONS if file.startswith("tests/simulation/") else share, []).append(file)
    places = {file: share * index / len(files) for share, files in kinds.items() for index, file in enumerate(files)}
    return sorted(places, key=lambda file: (places[file], file))


def shuffled_place(test: str, seed: int) -> tuple[float, float]:
    """Return the key that sorts a test. It ignores the other tests, so a part of a run keeps that run's order."""
    file, function = test.partition("::")[0], test.partition("[")[0]
    return random.Random(f"{seed} {file}").random(), random.Random(f"{seed} {function}").random()


def pytest_addoption(parser: pytest.Parser) -> None:
    parser.addoption("--shuffle", type=int, metavar="SEED", help="run the tests in the random order of this seed")


def _worker(config: pytest.Config) -> str | None:
    """Return the name of this worker of pytest-xdist, or None in another process."""
    worker: dict[str, str] = getattr(config, "workerinput", {})
    return worker.get("workerid")


@pytest.hookimpl(wrapper=True)
def pytest_make_collect_report(
    collector: pytest.Collector,
) -> Generator[None, pytest.CollectReport, pytest.CollectReport]:
    """Let each worker import the files in another order. Then one worker compiles a file, and the others load that."""
    report = yield
    if isinstance(collector, pytest.Directory) and (worker := _worker(collector.config)):
        random.Random(worker).shuffle(report.result)
    return report


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config: pytest.Config, items: list[pytest.Item]) -> None:
    if (seed := config.getoption("--shuffle")) is not None:
        items.sort(key=lambda item: shuffled_place(item.nodeid, seed))
        return
    if not (_worker(config) or workers.count_of(config)):
        return
    tests: dict[str, list[pytest.Item]] = {}
    for item in items:
        tests.setdefault(item.nodeid.partition("::")[0], []).append(item)
    has_servers = {file: any(map(tiers.has_servers, tests[file])) for file in tests}
    items[:] = [item for file in in_order(has_servers) for item in tests[file]]
