"""Measures how soon the generators find mutations from new seeds, and prints the shrunk script of each.

    python -m tests.simulation.mutations.search --seed 500000 [NAME ...]

It tries the rows that name a dense generator, and ignores their scripts and tests. A seed that fails without the
mutation too is skipped. The results go to build/mutations/, so the same command continues an interrupted search, and
a longer ``--minutes`` continues with the rows that were not found.
"""

from __future__ import annotations

import argparse
import gc
import json
import re
import sys
import textwrap

import attrs

from cluster.simulation.dense import GENERATORS
from cluster.simulation.system.hashes import fix_hashes
from tests.simulation.mutations import MUTATIONS, ROOT, Mutation
from tests.simulation.mutations.__main__ import FAILED_SEED, SCRIPT, child_seconds, mutant, objection, run_simulator

RECORDS = ROOT / "build/mutations"
_PASSED_SEED = re.compile(r"^seed (\d+), [\w-]+: ", re.MULTILINE)
_SHRUNK = re.compile(r'steps = r?"""\n(.*?)"""', re.DOTALL)


@attrs.define
class Result:
    seed: int
    """The seed that has found the mutation, or else the next one to try."""
    cpu_s: float = 0
    failure: str = ""
    script: str = ""


def search(mutation: Mutation, result: Result, limit_s: float, runs_to_shorten: int) -> None:
    """Continue ``result`` until a seed finds the mutation, or the CPU time is used."""
    with mutant(mutation) as directory:
        while not result.failure and result.cpu_s < limit_s:
            began_s, seeds = child_seconds(), ("--scenario", mutation.scenario, "--for", "1e9", str(result.seed))
            output = run_simulator(directory, limit_s - result.cpu_s, *seeds).stdout
            result.cpu_s += child_seconds() - began_s
            failure = next(filter(FAILED_SEED.match, output.splitlines()), "")
            if not failure:
                result.seed = max((int(seed) + 1 for seed in _PASSED_SEED.findall(output)), default=result.seed)
                return
            result.seed = int(FAILED_SEED.match(failure)[1])
            if reason := objection(attrs.evolve(mutation, test=""), failure):
                print(f"{mutation.name}: {reason}: {failure}", flush=True)
                result.seed += 1
            else:
                result.failure = failure
        if result.failure and runs_to_shorten and not result.script:
            options = "--seed", str(result.seed), "--runs-to-shorten", str(runs_to_shorten)
            shrunk = _SHRUNK.search(run_simulator(directory, 3600, "--scenario", mutation.scenario, *options).stdout)
            result.script = "; ".join(textwrap.dedent(shrunk[1]).splitlines()) if shrunk else ""
            row = attrs.evolve(mutation, test="", script=result.script)
            if shrunk and objection(row, f"seed {result.seed}, scenario {SCRIPT}: "):
                print(f"{mutation.name}: the shrunk script fails without the mutation too. Put a step back.")


def main(arguments: list[str]) -> int:
    """Search for the mutations and print a table. Return 1 if one was not found."""
    parser = argparse.ArgumentParser(prog="python -m tests.simulation.mutations.search", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="default: all rows that name a dense generator")
    parser.add_argument("--seed", type=int, required=True, help="the first seed")
    parser.add_argument("--minutes", type=float, default=5, help="the CPU time for each mutation (default: 5)")
    parser.add_argument("--runs-to-shorten", type=int, default=60, metavar="N", help="runs spent shrinking a script")
    options = parser.parse_args(arguments)
    rows = {mutation.name: mutation for mutation in MUTATIONS if mutation.scenario in GENERATORS}
    if unknown := [name for name in options.names if name not in rows]:
        parser.error(f"no such mutation with a dense generator: {', '.join(unknown)}")
    RECORDS.mkdir(parents=True, exist_ok=True)
    names, found = options.names or list(rows), 0
    for name in names:
        path = RECORDS / f"{name}-{options.seed}.json"
        result = Result(**json.loads(path.read_text())) if path.exists() else Result(options.seed)
        search(rows[name], result, 60 * options.minutes, options.runs_to_shorten)
        path.write_text(json.dumps(attrs.asdict(result)))
        found += bool(result.failure)
        print(f"{name:36} {result.cpu_s:4.0f} s  {result.failure or 'NOT FOUND'}\n    {result.script}", flush=True)
    print(f"{found} of {len(names)} mutations found within {options.minutes:g} CPU minutes each")
    return int(found < len(names))


if __name__ == "__main__":
    fix_hashes()  # As in the simulator's own command, because the seeds without a mutation run in this process.
    gc.freeze()
    gc.set_threshold(200_000, 2, 2)
    sys.exit(main(sys.argv[1:]))
