"""Start-up time and idle memory of a node."""

from __future__ import annotations

import re
import time
from collections import defaultdict
from pathlib import Path

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.first_pong import first_pong
from tests.support.servers import KINDS, Kind

SETTLE_SECONDS = 3.0
ORDER: tuple[Kind, Kind] = ("ours", "real")


def measure_start(repetitions: int, progress: Progress) -> Section:
    """Measure the time from exec to the first PONG in cluster mode, alternating between the two servers."""
    times: dict[Kind, list[float]] = defaultdict(list)
    for repetition in range(repetitions):
        for kind in ORDER if repetition % 2 == 0 else ORDER[::-1]:
            times[kind].append(first_pong(KINDS[kind](cluster=True)))
        last = ", ".join(f"{kind} {times[kind][-1] * 1000:.0f} ms" for kind in ORDER)
        progress(f"{repetition + 1}/{repetitions}  exec to first PONG: {last}")
    return Section(
        command="from `exec` to the first `PONG`, in cluster mode",
        unit="s",
        rows=[Row("exec to first PONG", times["ours"], times["real"])],
        remark=f"{repetitions} starts of each; byte code is compiled before the first.",
    )


def measure_memory(repetitions: int, progress: Progress) -> Section:
    """Measure the resident memory of an idle node in cluster mode."""
    sizes: dict[Kind, list[float]] = defaultdict(list)
    files: dict[Kind, list[float]] = defaultdict(list)
    for repetition in range(repetitions):
        with KINDS["ours"](cluster=True) as ours, KINDS["real"](cluster=True) as real:
            time.sleep(SETTLE_SECONDS)  # There is no event to wait for. An idle node is one that has run for a while.
            for server in (ours, real):
                sizes[server.kind].append(server.resident_bytes() / 2**20)
                files[server.kind].append(_file_megabytes(server.pid))
        last = ", ".join(f"{kind} {sizes[kind][-1]:.1f} MB" for kind in ORDER)
        progress(f"{repetition + 1}/{repetitions}  idle node: {last}")
    return Section(
        command=f"`VmRSS` in cluster mode, {SETTLE_SECONDS:.0f} seconds after the start",
        unit="MB",
        rows=[
            Row("resident memory", sizes["ours"], sizes["real"]),
            Row("of this: program files and libraries", files["ours"], files["real"]),
        ],
    )


def _file_megabytes(pid: int) -> float:
    status = Path(f"/proc/{pid}/status").read_text()
    found = re.search(r"RssFile:\s+(\d+) kB", status)
    assert found, status
    return int(found[1]) / 1024
