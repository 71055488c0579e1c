"""Negate or drop each condition of the files in files.py, and list the mutants that their direct tests miss.

The exit status is 1 if a mutant survives, and 2 if the tests fail without a mutant.
"""

from __future__ import annotations

import argparse
import sys
import time
from collections import Counter
from collections.abc import Mapping, Sequence

from tests.conditions.files import ALIASES, TESTS
from tests.conditions.trial import Trial


def try_files(tests: Mapping[str, Sequence[str]]) -> int:
    """Try the mutants of these files, print the survivors, and return the exit status."""
    began_s = time.monotonic()
    trial = Trial(tests)
    if not trial.run():
        return 2
    conditions = trial.switch.conditions
    for number, change in trial.survivors:
        print("{}:{}: {}".format(*conditions[number]), f"-> {change.value}")
    survivors = Counter(conditions[mutant.number].path for mutant in trial.survivors)
    for path, count in Counter(conditions[mutant.number].path for mutant in trial.mutants).items():
        print(f"{survivors[path]:4} of {count:4} mutants survive in {path}")
    print(f"{len(trial.survivors):4} of {len(trial.mutants):4} in all, after {time.monotonic() - began_s:.0f} s")
    return 1 if trial.survivors else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.conditions", description=__doc__)
    parser.add_argument("words", nargs="*", help="try only the files whose paths contain one of these words")
    words = [ALIASES.get(word, word) for word in parser.parse_args().words] or [""]
    if unknown := [word for word in words if not any(word in path for path in TESTS)]:
        parser.error(f"no path in tests/conditions/files.py contains {unknown[0]}")
    return try_files({path: tests for path, tests in TESTS.items() if any(word in path for word in words)})


if __name__ == "__main__":
    sys.exit(main())
