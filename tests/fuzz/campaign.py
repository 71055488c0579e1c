"""Runs a parser with damaged input, and reports each different failure once, shortened.

A failure is any exception that a target's functions let through, more than CPU_S of CPU time for an input (twice
as much at most), or more than MEMORY_BYTES of new memory.

The search keeps inputs that lead to something new, and changes them further: input that the parser refuses at a new
place in the code, and valid input that the target tells from earlier input. It tries no input twice.
"""

from __future__ import annotations

import gc
import random
import resource
import signal
import sys
import time
import traceback
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from mmap import mmap
from pathlib import Path
from types import FrameType
from typing import Final
from zlib import crc32

import attrs

from tests.fuzz.mutation import mutated, shortened
from tests.fuzz.target import Target

CPU_S: Final = 5
MEMORY_BYTES: Final = 256 << 20
REPORT_S: Final = 5
_KEPT_MAX: Final = 2000
_KEPT_BYTES_MAX: Final = 300
"""The most inputs that the search keeps, and the longest."""
TRIED_BYTES: Final = 16 << 20
"""The size of the table of inputs that were tried. After ten million, it takes one new input of thirteen for known."""
_LONG_SHARE: Final = 0.01
_REPOSITORY: Final = Path(__file__).parents[2]
_checked = 0
"""A number that changes with the input. One timer looks whether it does; a timer for each input would take longer."""


class TooSlow(Exception):
    """An input that takes too much CPU time."""


@attrs.frozen
class Finding:
    """A failure: the exception with its place in the code, and the shortest input found for it."""

    target: str
    failure: str
    data: bytes

    def __str__(self) -> str:
        return (
            f"{self.target}: {self.failure}\n    input: {self.data!r}\n"
            f"    again: make fuzz ONLY={self.target} INPUT={self.data.hex() or chr(34) * 2}"
        )


@attrs.define
class Outcome:
    """The result for one target."""

    inputs: int = 0
    seconds: float = 0.0
    findings: list[Finding] = attrs.field(factory=list)
    kept: tuple[bytes, ...] = ()
    """The inputs that led to something new, at the end of a run. Further samples for the next one."""

    def with_next(self, other: Outcome) -> Outcome:
        """Return the result together with that of the part that followed."""
        known = {finding.failure for finding in self.findings}
        new = [finding for finding in other.findings if finding.failure not in known]
        return Outcome(self.inputs + other.inputs, self.seconds + other.seconds, [*self.findings, *new], other.kept)


def failure_of(target: Target, data: bytes) -> str | None:
    """Try one input in every way. Return its failure, None if there is none. Call this within :func:`limits`."""
    global _checked
    _checked += 1
    try:
        try:
            target.parse(data)
        except target.refusals:
            pass
        target.compare(data)
    except Exception as failure:
        return _description(failure)
    return None


def _description(failure: Exception) -> str:
    frames = [frame for frame in traceback.extract_tb(failure.__traceback__) if _is_ours(frame.filename)]
    return f"{type(failure).__name__} at {_shown(frames[-1]) if frames else '?'}"


def _is_ours(filename: str) -> bool:
    path = Path(filename)  # Compiled modules have relative names.
    return not path.is_absolute() or (
        path.is_relative_to(_REPOSITORY) and {".venv", "venv.nosync"}.isdisjoint(path.parts)
    )


def _shown(frame: traceback.FrameSummary) -> str:
    path = Path(frame.filename)
    return f"{path.relative_to(_REPOSITORY) if path.is_absolute() else path}:{frame.lineno}"


def run(
    target: Target,
    seed: str,
    *,
    inputs: int | None = None,
    seconds: float = float("inf"),
    compared_every: int = 1,
    tried: bytearray | mmap | None = None,
    on_batch: Callable[[list[bytes]], None] = lambda batch: None,
    on_report: Callable[[Outcome], None] = lambda outcome: None,
) -> Outcome:
    """Try random inputs until there were `inputs` or `seconds` have passed.

    The parser reads all inputs. The comparisons take longer, and follow for one input of `compared_every`. `tried`
    is the table of inputs that earlier runs have tried. `on_batch` gets the inputs before they are tried, and
    `on_report` the outcome so far every REPORT_S.
    """
    global _checked
    outcome = Outcome()
    known: set[str] = set()
    began = time.monotonic()
    reported_s = 0.0

    def add(data: bytes, failure: str | None) -> None:
        if failure is None or failure in known:
            return
        known.add(failure)
        if not failure.startswith(TooSlow.__name__):  # To shorten such an input would take an hour.
            data = shortened(data, lambda rest: failure_of(target, rest) == failure)
        outcome.findings.append(Finding(target.name, failure, data))

    with limits():
        on_batch([*target.samples, *target.long_samples])
        search = _Search(target, seed, bytearray(TRIED_BYTES) if tried is None else tried)
        while (inputs is None or outcome.inputs < inputs) and outcome.seconds < seconds:
            batch = search.next_batch()
            on_batch(batch)
            _checked += 1
            for data, failure in search.failures(batch):
                add(data, failure)
            for data in batch[-outcome.inputs % compared_every :: compared_every]:
                add(data, failure_of(target, data))
            outcome.inputs += len(batch)
            outcome.seconds = time.monotonic() - began
            if outcome.seconds >= reported_s + REPORT_S:
                reported_s = outcome.seconds
                on_report(outcome)
    outcome.kept = search.kept()
    return outcome


class _Search:
    """The inputs of a campaign, and the ones to change further."""

    def __init__(self, target: Target, seed: str, tried: bytearray | mmap) -> None:
        self._target = target
        self._draw = random.Random(f"{seed}:{target.name}").random
        self._tried = tried
        self._seen: set[object] = {None}
        self._samples: list[bytes] = []
        self.failures(target.samples + target.long_samples)  # Fills the set with what the samples lead to.
        self._samples = list(target.samples)

    def next_batch(self) -> list[bytes]:
        """Return inputs that were not tried before, perhaps none."""
        long_samples = self._target.long_samples
        samples = long_samples if long_samples and self._draw() < _LONG_SHARE else self._samples
        tried, batch = self._tried, []
        for data in mutated(samples, self._target.tokens, self._draw):
            checksum = crc32(data) % (8 * TRIED_BYTES)
            byte, bit = checksum >> 3, 1 << (checksum & 7)
            if not tried[byte] & bit:
                tried[byte] |= bit
                batch.append(data)
        return batch

    def kept(self) -> tuple[bytes, ...]:
        """Return the inputs that led to something new."""
        return tuple(self._samples[len(self._target.samples) :])

    def failures(self, batch: Sequence[bytes]) -> list[tuple[bytes, str]]:
        """Let the parser read all inputs. Return those that it neither reads nor refuses as documented."""
        failures = []
        parse, refusals, seen = self._target.parse, self._target.refusals, self._seen
        for data in batch:
            try:
                result = parse(data)
            except refusals as refusal:
                result = _place(refusal)
            except Exception as failure:
                failures.append((data, _description(failure)))
                continue
            if result not in seen and len(data) <= _KEPT_BYTES_MAX and len(seen) < _KEPT_MAX:
                seen.add(result)
                self._samples.append(data)
        return failures


def _place(refusal: BaseException) -> tuple[str, int]:
    """Return the place in the code where the first reason for a refusal was found."""
    while refusal.__context__ is not None:
        refusal = refusal.__context__
    trace = refusal.__traceback__
    assert trace is not None
    while trace.tb_next is not None:
        trace = trace.tb_next
    return trace.tb_frame.f_code.co_filename, trace.tb_lineno


@contextmanager
def limits() -> Iterator[None]:
    """Let the process fail in the block if it needs much more memory, or too much CPU time for an input."""

    last = -1

    def stop(_signal: int, _frame: FrameType | None) -> None:
        nonlocal last
        if last == _checked:
            raise TooSlow(f"more than {CPU_S} s")
        last = _checked

    before = resource.getrlimit(resource.RLIMIT_AS)
    handler = signal.signal(signal.SIGVTALRM, stop)
    if sys.platform == "linux":  # Elsewhere, the memory has no limit.
        used = int(Path("/proc/self/statm").read_text().split()[0]) * resource.getpagesize()
        resource.setrlimit(resource.RLIMIT_AS, (used + MEMORY_BYTES, before[1]))
    signal.setitimer(signal.ITIMER_VIRTUAL, CPU_S, CPU_S)
    gc.freeze()  # The collector need not look at all modules again and again.
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0)
        resource.setrlimit(resource.RLIMIT_AS, before)
        signal.signal(signal.SIGVTALRM, handler)
