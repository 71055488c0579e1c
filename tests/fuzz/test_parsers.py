"""A short run of `make fuzz`, with the same inputs each time."""

from __future__ import annotations

import os
import signal

import pytest

from tests.fuzz import processes
from tests.fuzz.campaign import run
from tests.fuzz.mutation import shortened
from tests.fuzz.target import Target
from tests.fuzz.targets import TARGETS

INPUTS = 1000


@pytest.mark.ci
@pytest.mark.parametrize("name", TARGETS)
def test_damaged_input_gives_a_value_or_the_documented_error(name: str) -> None:
    target = TARGETS[name]()
    for sample in target.samples + target.long_samples:
        target.parse(sample)
        target.compare(sample)

    outcome = run(target, "tests", inputs=INPUTS, compared_every=4)

    assert not outcome.findings, "\n".join(map(str, outcome.findings))


def test_a_failure_is_reported_once_and_shortened() -> None:
    def check(data: bytes) -> None:
        if b"x" in data and b"y" in data:
            raise ValueError(len(data))

    outcome = run(Target("example", (b"..x..y..",), (b"z",), check, (), len), "tests", inputs=200)

    [finding] = outcome.findings
    assert finding.data == b"xy"
    assert finding.failure.startswith("ValueError at tests/fuzz/test_parsers.py:")
    assert "make fuzz ONLY=example INPUT=7879" in str(finding)


@pytest.mark.ci
def test_a_crash_of_the_process_is_a_finding_with_its_input(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(processes, "CRASHES_MAX", 1)

    def crash(data: bytes) -> None:
        if b"x" in data and b"y" in data:
            os.kill(os.getpid(), signal.SIGKILL)

    target = Target("example", (b"..x..",), (b"y",), crash, (), len)

    outcome = processes.run_apart(target, "tests", inputs=200)

    [finding] = outcome.findings
    assert sorted(finding.data) == sorted(b"xy")
    assert finding.failure == "the process ends with SIGKILL"


@pytest.mark.slow
def test_the_search_goes_on_from_input_that_leads_to_something_new() -> None:
    """By chance alone, the right five letters would take millions of inputs."""
    seen: set[int] = set()

    def known_letters(data: bytes) -> int:
        count = next((place for place in range(5) if data[place : place + 1] != b"steps"[place : place + 1]), 5)
        seen.add(count)
        return count

    letters = tuple(bytes((byte,)) for byte in range(97, 123))
    outcome = run(
        Target("example", (b".....",), letters, known_letters, (), len), "tests", inputs=8000, compared_every=100
    )

    assert 5 in seen
    assert set(map(known_letters, outcome.kept)) == set(range(1, 6))
    assert len(outcome.kept) == 5


@pytest.mark.slow
def test_no_input_is_tried_twice() -> None:
    inputs: list[bytes] = []

    run(Target("example", (b"abc",), (b"z",), len, (), len), "tests", inputs=2000, on_batch=inputs.extend)

    samples, tried = inputs[:1], inputs[1:]
    assert samples == [b"abc"]
    assert len(tried) >= 2000
    assert len(set(tried)) == len(tried)


@pytest.mark.slow
def test_shortening_keeps_what_the_failure_needs() -> None:
    assert shortened(b"a" * 50 + b"key" + b"b" * 49, lambda data: b"key" in data) == b"key"
