"""Mutate random lines of the core, and list the mutations that the tests miss.

    pip install -c constraints.txt cosmic-ray==8.9.0
    python -m checks.blind_mutations 0-59 --seed 1 --tier test
    python -m checks.blind_mutations 0-59 --seed 1 --tier test-all
    python -m checks.blind_mutations 0-29 --seed 1 --part cli --tier test tests/admin
    python -m checks.blind_mutations 0-19 --seed 1 --part safety --draw 20 --generator-seconds 60 tests/failover

The first run with a seed copies the source to build/blind-mutations/PART-SEED. Later runs update only the tests there,
and skip the mutations in its found.jsonl. Delete the directory to start again. Other arguments go to pytest.
"""

from __future__ import annotations

import argparse
import json
import os
import shutil
import subprocess
import sys
from pathlib import Path
from typing import Final

from checks.blind_mutations.drawing import PARTS, draw
from checks.blind_mutations.instrumenting import instrument

ROOT: Final = Path(__file__).resolve().parents[2]
PER_SEED: Final = 210
_NOT_COPIED: Final = shutil.ignore_patterns(".git", ".venv", ".*_cache", "__pycache__", "build", "dist")


def numbers(text: str) -> list[int]:
    ranges = [part.split("-") for part in text.split(",")]
    return [number for ends in ranges for number in range(int(ends[0]), int(ends[-1]) + 1)]


def main() -> int:
    parser = argparse.ArgumentParser(
        "python -m checks.blind_mutations", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("numbers", type=numbers, help="which of the drawn mutations to try: 0-59 or 3,17")
    parser.add_argument("--seed", type=int, required=True)
    parser.add_argument("--part", choices=PARTS, default="core", help="the code to mutate (default core)")
    parser.add_argument("--seconds", type=float, default=10, help="CPU time of the tests for one mutation (default 10)")
    parser.add_argument("--draw", type=int, default=PER_SEED, help=f"mutations to draw (default {PER_SEED})")
    parser.add_argument(
        "--generator-seconds", type=float, default=0, help="CPU time of the dense generator for a survivor of `safety`"
    )
    options, for_pytest = parser.parse_known_args()
    if max(options.numbers) >= options.draw:
        parser.error(f"only {options.draw} mutations are drawn; see --draw")
    copy = ROOT / "build/blind-mutations" / f"{options.part}-{options.seed}"
    if not (copy / "mutations.json").exists():
        shutil.copytree(ROOT, copy, ignore=_NOT_COPIED, dirs_exist_ok=True)
        mutations = draw(copy, options.part, options.seed, options.draw)
        instrument(copy, mutations)
        (copy / "mutations.json").write_text(json.dumps(mutations))
    shutil.copytree(ROOT / "tests", copy / "tests", ignore=_NOT_COPIED, dirs_exist_ok=True)
    command = [sys.executable, "-m", "pytest", "-q", "--tb=no"]
    command += ["-p", "tests.support.tiers", "-p", "checks.blind_mutations.trial"]
    command += ["-m", "not isolated"]  # These tests count steps, which the switches add to.
    command += [f"--mutations={options.numbers}", f"--seconds={options.seconds}", *for_pytest]
    command += [f"--generator-seconds={options.generator_seconds}"]
    environment = {**os.environ, "PYTHONPATH": str(copy), "PYTHONHASHSEED": "0"}
    environment.pop("HASHSLOT_PACKAGE", None)
    return subprocess.run(command, cwd=copy, env=environment, check=False).returncode


if __name__ == "__main__":
    sys.exit(main())
