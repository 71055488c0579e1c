"""The matrix of all commands and all faults.

    python -m checks.tool_faults                                          each job under each fault
    python -m checks.tool_faults --seed 10 --seeds 5 --job 'restore*'     five seeds for some jobs
    python -m checks.tool_faults --job fix --fault down --seed 7          one run again

A seed repeats the victim, the moment and the data. The timing of real processes still varies.
"""

from __future__ import annotations

import argparse
import fnmatch
import functools
import multiprocessing
import sys
from collections import Counter
from concurrent.futures import ProcessPoolExecutor
from typing import Final

from checks.tool_faults.faults import FAULTS, OTHER_VERSION
from checks.tool_faults.jobs import JOBS
from checks.tool_faults.runs import cases_of, report
from tests.support import real_servers

_PROGRAM: Final = "python -m checks.tool_faults"


def main(arguments: list[str]) -> int:
    """Run the cases, and print a line for each. Return 1 if one has failed."""
    parser = argparse.ArgumentParser(prog=_PROGRAM, description="The commands of redis-cluster-cli under faults.")
    add = parser.add_argument
    add("--job", action="append", help=f"{', '.join(JOBS)}, or a pattern; repeatable (default: all)")
    add("--fault", action="append", choices=FAULTS, help="repeatable (default: all)")
    add("--victim", help="of the faults that strike each node in turn, only the run for this role")
    add("--seed", type=int, default=0, help="the first seed (default: 0)")
    add("--seeds", type=int, default=1, help="the number of seeds (default: 1)")
    add("--processes", type=int, default=3, help="runs at the same time (default: 3)")
    add("--patience", type=float, default=30, help="seconds for which nodes may recover (default: 30)")
    options = parser.parse_args(arguments)
    jobs = [job for job in JOBS if any(fnmatch.fnmatch(job, pattern) for pattern in options.job or "*")]
    faults, seeds = options.fault or FAULTS, range(options.seed, options.seed + options.seeds)
    cases = [case for seed in seeds for job in jobs for fault in faults for case in cases_of(job, fault, seed)]
    cases = [case for case in cases if options.victim in (None, case.victim)]
    if not cases:
        parser.error("no case matches")
    reason = real_servers.real_redis_missing() or real_servers.missing(real_servers.VALKEY_9_1)
    if reason and OTHER_VERSION in faults:
        parser.error(f"the fault {OTHER_VERSION} needs real servers: {reason}")
    verdicts = Counter[str]()
    with ProcessPoolExecutor(options.processes, multiprocessing.get_context("spawn")) as pool:
        reports = pool.map(functools.partial(report, patience_s=options.patience), cases)
        for case, (verdict, text) in zip(cases, reports, strict=True):
            verdicts[verdict] += 1
            print(f"{case}: {text}", flush=True)
    print(f"{len(cases)} runs: {verdicts['done']} done, {verdicts['refused']} refused, {verdicts['failed']} failed")
    if verdicts["failed"]:
        print(f"To repeat a run, give {_PROGRAM} the options at the beginning of its line.")
    return int(verdicts["failed"] > 0)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
