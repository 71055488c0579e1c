"""Tests of the order of files in a run with several workers."""

from __future__ import annotations

from tests.support.order import LONG_FILES, in_order
from tests.support.servers import REPOSITORY

FILES = {f"tests/{kind}/test_{number}.py": kind == "waits" for kind in ("computes", "waits") for number in range(20)}


def test_the_kinds_alternate_and_no_file_with_servers_is_last() -> None:
    order = in_order(FILES)

    assert sorted(order) == sorted(FILES)
    assert all({FILES[file] for file in order[start : start + 3]} == {True, False} for start in range(33))
    assert not any(FILES[file] for file in order[-3:])


def test_long_files_begin_in_the_first_half() -> None:
    order = in_order(FILES | dict.fromkeys(LONG_FILES, False))

    assert set(LONG_FILES) <= set(order[: len(order) // 2])
    assert tuple(file for file in order if file in LONG_FILES) == LONG_FILES
    assert all((REPOSITORY / file).exists() for file in LONG_FILES)


def test_simulations_run_beside_the_tests_with_servers() -> None:
    simulations = {f"tests/simulation/test_{number}.py": False for number in range(10)}

    order = in_order(FILES | simulations)

    assert order[0] in simulations or order[1] in simulations
    assert simulations.keys().isdisjoint(order[-10:])


def test_workers_that_collect_in_different_orders_agree() -> None:
    assert in_order(dict(reversed(FILES.items()))) == in_order(FILES)
