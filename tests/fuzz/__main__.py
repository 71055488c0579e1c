"""`make fuzz`: damaged input for all parsers in turn, for as long as the caller says. Exits with 1 after a finding.

The parsers take turns, so that all have had a similar number of inputs when Ctrl-C or SIGTERM ends the run early.
"""

from __future__ import annotations

import argparse
import os
import signal
import sys
import time
from collections.abc import Mapping
from mmap import mmap

import attrs

import cluster
from cluster.base.native.kernel import IS_COMPILED
from tests.fuzz.campaign import TRIED_BYTES, Outcome, failure_of, limits
from tests.fuzz.processes import run_apart
from tests.fuzz.target import Target
from tests.fuzz.targets import TARGETS

INPUTS_PER_TIME_SLICE = 20_000
COMPARED_EVERY = 100
"""The parser reads all inputs, and one of so many goes through the comparisons, which take longer."""
PROGRESS_S = 120


def main() -> int:
    """Run the command line."""
    parser = argparse.ArgumentParser(prog="python -m tests.fuzz", description=__doc__)
    parser.add_argument("--minutes", type=float, default=1.0, help="the time for all parsers together")
    parser.add_argument("--inputs", type=int, help="the number of inputs for each parser, instead of a time")
    parser.add_argument("--only", choices=TARGETS, nargs="+", help="some of the parsers")
    parser.add_argument("--seed", default=os.urandom(4).hex(), help="repeat the inputs of an earlier run")
    parser.add_argument("--input", type=bytes.fromhex, help="check this input alone, in hexadecimal; needs --only")
    options = parser.parse_args()
    targets = {name: TARGETS[name]() for name in options.only or TARGETS}
    print(f"the {'compiled' if IS_COMPILED else 'Python'} build in {os.path.dirname(cluster.__file__)}")
    if options.input is not None:
        if not options.only:
            parser.error("--input needs --only")
        with limits():
            failure = failure_of(targets[options.only[0]], options.input)
        print(failure or "no failure")
        return failure is not None
    print(f"seed {options.seed}", flush=True)
    seconds = float("inf") if options.inputs else options.minutes * 60 / len(targets)
    totals = dict.fromkeys(targets, Outcome())
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        _run_in_time_slices(targets, totals, options.seed, options.inputs or sys.maxsize, seconds)
    except KeyboardInterrupt:
        pass
    _show(totals)
    return any(total.findings for total in totals.values())


def _run_in_time_slices(
    targets: dict[str, Target], totals: dict[str, Outcome], seed: str, inputs: int, seconds: float
) -> None:
    """Add to ``totals`` until each parser has had its inputs or its time."""
    shown_s = time.monotonic()
    tried = {name: mmap(-1, TRIED_BYTES) for name in targets}
    turn = 0
    while unfinished := [name for name in totals if totals[name].inputs < inputs and totals[name].seconds < seconds]:
        turn += 1
        for name in unfinished:
            before = totals[name]

            def report(outcome: Outcome, name: str = name, before: Outcome = before) -> None:
                nonlocal shown_s
                known = len(totals[name].findings)
                totals[name] = before.with_next(outcome)
                for finding in totals[name].findings[known:]:
                    print(finding, flush=True)
                if time.monotonic() >= shown_s + PROGRESS_S:
                    shown_s = time.monotonic()
                    _show(totals)

            outcome = run_apart(
                targets[name],
                f"{seed}/{turn}",
                inputs=min(inputs - before.inputs, INPUTS_PER_TIME_SLICE),
                seconds=seconds - before.seconds,
                compared_every=COMPARED_EVERY,
                tried=tried[name],
                on_report=report,
            )
            targets[name] = attrs.evolve(targets[name], samples=targets[name].samples + outcome.kept)


def _show(totals: Mapping[str, Outcome]) -> None:
    print(time.strftime("%H:%M:%S"))
    for name, total in totals.items():
        rate = total.inputs / max(total.seconds, 0.001)
        print(f"  {name}: {total.inputs} inputs, {rate:.0f} per second, {len(total.findings)} findings", flush=True)


if __name__ == "__main__":
    sys.exit(main())
