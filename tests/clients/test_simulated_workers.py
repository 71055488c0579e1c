"""Workers of job libraries finish their jobs in the simulator, and each seed repeats in another process."""

from __future__ import annotations

import os
import subprocess
import sys

import pytest

from tests.support.servers import REPOSITORY

SEEDS = 100


def runs_of(library: str, hash_seed: int) -> list[list[str]]:
    """Return the seed, the number of faults and the digest of each run."""
    done = subprocess.run(
        [sys.executable, "-m", "tests.clients.simulated_workers", library, str(SEEDS)],
        cwd=REPOSITORY,
        env=os.environ | {"PYTHONHASHSEED": str(hash_seed), "PYTHONPATH": os.environ["WORKERS_PATH"]},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stderr[-5000:]
    return [line.split() for line in done.stdout.splitlines()]


@pytest.mark.timeout(1200)
@pytest.mark.parametrize("library", ["arq", "dramatiq"])
def test_the_traffic_of_each_seed_repeats_under_another_hash_seed(library: str) -> None:
    first, second = runs_of(library, 1), runs_of(library, 2)

    assert first == second
    assert len({digest for _, _, digest in first}) == 1 + SEEDS
    assert sum(faults != "0" for _, faults, _ in first) > 0.8 * SEEDS
