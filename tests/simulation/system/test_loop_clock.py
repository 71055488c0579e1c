"""The clock of the real event loop."""

import subprocess
import sys

import pytest

FORKED_LOOPS = """
import os, time, trio
from cluster.base.machine import MACHINE

async def print_phase():
    offset_s = max(trio.current_time() - time.monotonic() for _ in range(10))
    print(int(offset_s * 100) % 10, flush=True)
    return 0

loop = MACHINE.loop
for _ in range(16):
    if not os.fork():
        os._exit(loop.run(print_phase))
    os.wait()
"""


@pytest.mark.ci
def test_nodes_forked_from_one_process_do_not_tick_together():
    phases = subprocess.check_output([sys.executable, "-c", FORKED_LOOPS], text=True).split()

    assert len(phases) == 16
    assert len(set(phases)) > 2, "replicas that tick together split the votes"
