"""Runs each generator of the simulator for some CPU time, and fails for a seed that known-issues.md does not list.

    python -m checks.generators --minutes 10 --seed 1000000
    python -m checks.generators --minutes 1 dense-restarts dense-durable

The search goes on after a failure. It records its progress in build/generators/, so the same command continues an
interrupted search, unless the source has changed.
"""

from __future__ import annotations

import argparse
import gc
import hashlib
import json
import re
import sys
from pathlib import Path
from time import process_time
from typing import Final

import attrs

from cluster.simulation.__main__ import parser, script_of
from cluster.simulation.scenarios import GENERATED
from cluster.simulation.shrinking import failure_of
from cluster.simulation.system.hashes import fix_hashes

ROOT: Final = Path(__file__).resolve().parents[1]
KNOWN_ISSUES: Final = ROOT / "docs/reference/known-issues.md"
RECORDS: Final = ROOT / "build/generators"
_OPEN_SEED: Final = re.compile(r"--scenario\s+([\w-]+)\s+--seed\s+(\d+)")


@attrs.define
class Search:
    """The progress of one generator from one first seed."""

    source: str
    scripts: int = 0
    cpu_s: float = 0
    failures: dict[str, str] = attrs.field(factory=dict)
    """The failure of each seed that has one."""


def source_digest() -> str:
    digest = hashlib.sha256()
    for path in sorted((ROOT / "cluster").rglob("*.py")):
        digest.update(path.read_bytes())
    return digest.hexdigest()


def search(name: str, first_seed: int, limit_s: float, source: str) -> Search:
    """Run the seeds of a generator until they have used this CPU time, counting that of earlier calls."""
    path, options = RECORDS / f"{name}-{first_seed}.json", parser().parse_args([])
    recorded = Search(**json.loads(path.read_text())) if path.exists() else None
    progress = recorded if recorded and recorded.source == source else Search(source)
    RECORDS.mkdir(parents=True, exist_ok=True)
    while progress.cpu_s < limit_s:
        seed, began_s = first_seed + progress.scripts, process_time()
        if failure := failure_of(script_of(name, seed, options)):
            progress.failures[str(seed)] = failure
        progress.scripts += 1
        progress.cpu_s += process_time() - began_s
        path.with_suffix(".new").write_text(json.dumps(attrs.asdict(progress)))
        path.with_suffix(".new").replace(path)
    return progress


def main(arguments: list[str]) -> int:
    """Search with the generators, and print their failures. Return 1 if one is not listed."""
    words = argparse.ArgumentParser(prog="python -m checks.generators", description=__doc__.splitlines()[0])
    words.add_argument("names", nargs="*", metavar="GENERATOR", help=f"default: all of {', '.join(GENERATED)}")
    words.add_argument("--minutes", type=float, default=10, help="the CPU time of each generator (default: 10)")
    words.add_argument("--seed", type=int, default=0, help="the first seed")
    options = words.parse_args(arguments)
    if unknown := [name for name in options.names if name not in GENERATED]:
        words.error(f"no such generator: {', '.join(unknown)}")
    listed, source, unexplained = set(_OPEN_SEED.findall(KNOWN_ISSUES.read_text())), source_digest(), 0
    for name in options.names or GENERATED:
        found = search(name, options.seed, 60 * options.minutes, source)
        for seed, failure in found.failures.items():
            is_listed = (name, seed) in listed
            unexplained += not is_listed
            print(f"{'known issue' if is_listed else 'UNEXPLAINED'}: --scenario {name} --seed {seed}: {failure}")
        print(f"{name}: {len(found.failures)} of {found.scripts} scripts failed in {found.cpu_s:.0f} CPU s", flush=True)
    return int(unexplained > 0)


if __name__ == "__main__":
    fix_hashes()
    gc.freeze()  # As in the simulator's own command.
    gc.set_threshold(200_000, 2, 2)
    sys.exit(main(sys.argv[1:]))
