"""Run the fault matrix. The exit status is 1 if an outcome is worse than Redis's, or differs from the table.

python -m checks.fault_matrix
python -m checks.fault_matrix --trace "2 1 1" "| master" "full disk"
"""

from __future__ import annotations

import argparse
import gc
import sys

from checks.fault_matrix.families import FAMILIES
from cluster.simulation.system.hashes import fix_hashes


def main(arguments: list[str]) -> int:
    parser = argparse.ArgumentParser(prog="python -m checks.fault_matrix", description="Run the fault matrix.")
    parser.add_argument("texts", nargs="*", metavar="TEXT", help="run only the cases whose name has all these texts")
    parser.add_argument("--trace", action="store_const", const=print, help="print the logs of the simulated nodes")
    parser.add_argument("--redis", action="store_true", help="run the cases on real Redis instead, as root")
    parser.add_argument("--update", action="store_true", help="write the outcomes to the committed tables")
    parser.add_argument("--all", action="store_true", help="also run every order of restarts with cluster-members")
    options = parser.parse_args(arguments)
    count = failed = 0
    for family in FAMILIES:
        table = family.read(of_redis=options.redis)
        for case in family.all_cases if options.all else family.cases:
            name = str(case)
            if not all(text in f"{family.name}: {name}" for text in options.texts):
                continue
            outcome = family.run_on_redis(case) if options.redis else family.simulate(case, options.trace)
            if outcome is None:
                print(f"      {family.name}: {name} (cannot run on Redis)")
                continue
            problem = ""
            if not options.redis and not family.is_acceptable(case, outcome):
                problem = " (not known to fail on Redis)"
            elif not options.update and outcome != table.get(name):
                problem = f" (the table has {table.get(name, 'no row')})"
            print(f"{outcome:4}  {family.name}: {name}{problem}", flush=True)
            count, failed = count + 1, failed + bool(problem)
            if options.update:
                family.write(table := table | {name: outcome}, of_redis=options.redis)
    if not count:
        parser.error("no case that can run has all these texts in its name")
    print(f"{count} cases, {failed or 'none'} unexpected")
    return int(failed > 0)


if __name__ == "__main__":
    fix_hashes()
    gc.freeze()  # Each start of a node allocates many objects, and frequent collections would slow the run down.
    gc.set_threshold(200_000, 2, 2)
    sys.exit(main(sys.argv[1:]))
