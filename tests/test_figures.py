"""Tests that README.md and benchmarks/RESULTS.md show the figures of benchmarks/results/."""

from __future__ import annotations

import shlex
import statistics
from functools import partial

import pytest

from benchmarks import many_nodes
from benchmarks.__main__ import PUBLISHED, measurements
from benchmarks.full_load import pause_and_loss
from benchmarks.support import headlines, report
from benchmarks.support.chart import chart
from benchmarks.support.command_cases import COMMAND_CASES
from benchmarks.support.everyday_cases import CASES
from benchmarks.support.figures import DIRECTORY, RESULTS, Row, Section, ratio, saved, saved_row
from benchmarks.support.turns import alternate, paired_row
from cluster.base.compat.table import REDIS_7_0
from cluster.store.sessions.records import BACKPORTED_FROM_REDIS_8_8
from cluster.store.sessions.registry import load_command_table, module_commands

ADVICE = "python -m benchmarks --pages writes the saved figures"


def test_the_readme_shows_the_saved_figures() -> None:
    readme = headlines.README.read_text()

    assert readme == headlines.updated(readme), ADVICE


def test_the_peer_of_every_row_in_the_readme_is_valkey() -> None:
    """`key-memory` compares with whichever server needs least, so a new run could change its peer."""
    for _, name, row_name in headlines.SHOWN:
        assert report.VALKEY in report.peer_of(name, saved_row(name, row_name)[1]), row_name


@pytest.mark.slow
def test_the_results_show_the_saved_figures() -> None:
    assert (DIRECTORY / "RESULTS.md").read_text() == report.results(), ADVICE
    assert (RESULTS / "results.svg").read_text() == chart(), ADVICE


def test_only_the_parts_that_a_release_reruns_have_saved_figures() -> None:
    assert {path.stem for path in RESULTS.glob("*.json")} == set(PUBLISHED) <= measurements(quick=False).keys()


def test_results_name_the_version_of_each_part_unless_all_have_the_same(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(report, "saved_version", {"a": "0.9.0", "b": "0.8.0", "c": "0.9.0"}.get)

    assert report.versions(["a", "c"]) == "Measured on Hashslot 0.9.0."
    assert report.versions(["a", "b", "c"]) == "Measured on Hashslot 0.8.0 (`b`), 0.9.0 (`a`, `c`)."


def test_each_named_peer_belongs_to_a_shown_row() -> None:
    """A row that has lost its entry, for instance by a new name, would name Redis as its peer."""
    shown = {(name, row_name) for rows in report.SHOWN.values() for _, name, row_name in rows}

    assert report.PEER_OF_ROW.keys() <= shown
    assert report.PEER_OF_SECTION.keys() <= {name for name, _ in shown}


def test_merged_runs_show_their_range_and_each_failure() -> None:
    cells = ["9.50 / 29.2 / –", "10.1 / – / –", "failed / – / –", "9.90 / – / –", "– / – / –"]
    rows = [
        Row(f"100 nodes: {many_nodes.MANY_FAILOVERS.format(run)}", [], notes={many_nodes.CELL: cell})
        for run, cell in enumerate(cells, 1)
    ]

    assert "| 9.50–10.1, failed / 29.2 / – |" in many_nodes.page(Section("", "", rows))


def test_the_servers_take_turns_in_changing_order() -> None:
    calls: list[tuple[int, str]] = []

    def turn(name: str, number: int) -> str:
        calls.append((number, name))
        return f"{name}{number}"

    results = alternate({name: partial(turn, name) for name in "abc"}, 30)

    assert results == {name: [f"{name}{number}" for number in range(30)] for name in "abc"}
    assert [number for number, _ in calls] == sorted(number for number, _ in calls)
    assert {name for _, name in calls[::3]} == set("abc")


def test_a_change_of_the_machines_speed_does_not_change_a_ratio() -> None:
    """The machine slows down threefold in the third round, after the peer's turn. The medians have the ratio 6."""
    row = paired_row("GET", ours=[2, 2, 6, 6, 6], peers=[1, 1, 1, 3, 3])

    assert (row.ours, row.real, ratio(row)) == ([2], [1], 2)
    assert row.notes == {"ratio of the sums": "2.44"}


def test_increments_count_as_lost_if_the_counter_goes_back() -> None:
    assert pause_and_loss([(0, 1), (1, 2), (2, 3), (7, 2), (8, 3)]) == (5, 2)
    assert pause_and_loss([(0, 1), (3, 3)]) == (3, 0)  # An increment has run without a reply.


def test_the_everyday_figures_are_of_the_present_cases() -> None:
    measured = {row.name for row in saved("everyday").rows}

    assert {f"{name}, -P 1" for name in CASES} <= measured
    assert f"{len(CASES)} everyday cases" in report.results()


def test_the_readmes_claim_of_a_fast_failover_holds() -> None:
    assert statistics.median(saved_row("outage", "SIGKILL")[1].ours) < 1, "failover in a second"


def test_every_command_with_keys_has_a_case() -> None:
    """The exceptions need a payload, another node or a debugging mode, or are of Redis 8.8 or of added types."""
    table = load_command_table(REDIS_7_0)
    requests = [shlex.split(part) for case in COMMAND_CASES.values() for part in case.requests.split(";")]
    measured = {table.resolve([word.encode() for word in words]) for words in requests}

    missing = {row.name for row in table.all_rows() if row.has_keys and row not in measured}

    exceptions = {b"migrate", b"move", b"object|freq", b"pfdebug", b"restore", b"restore-asking"}
    assert {
        name
        for name in missing
        if not name.startswith(b"v") and name.decode() not in (*BACKPORTED_FROM_REDIS_8_8, *module_commands())
    } == exceptions
