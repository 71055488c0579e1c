"""CPU time of several servers, measured in short alternating turns.

The speed of a virtual machine can change twofold within seconds, so two long measurements in a row are not comparable.
Here all servers run at the same time, and get the same work one after the other, for some milliseconds each. The turns
of one round see nearly the same machine, so the median of their ratios repeats even if the times themselves do not.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
import random
import signal
import statistics
import time
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Final, TypeVar

from benchmarks.support.figures import Row, Samples
from tests.support.processes import state_of
from tests.support.servers import Server
from tests.support.waiting import eventually

K = TypeVar("K")
T = TypeVar("T")

POLL_SECONDS: Final = 0.0001
_LIBC: Final = ctypes.CDLL(None)


def alternate(turns: Mapping[K, Callable[[int], T]], rounds: int) -> dict[K, list[T]]:
    """Call each function once in every round, with the number of the round. Return the results of each.

    The order changes from round to round, so that no server always follows the same other one.
    """
    results: dict[K, list[T]] = {key: [] for key in turns}
    chance = random.Random(1)
    for number in range(rounds):
        for key in chance.sample(list(turns), len(turns)):
            results[key].append(turns[key](number))
    return results


def median_ratio(ours: Samples, peers: Samples) -> float:
    """Return the median of the ratios within the rounds."""
    return statistics.median(one / other for one, other in zip(ours, peers, strict=True))


def paired_row(name: str, ours: Samples, peers: Samples, **notes: str) -> Row:
    """Return a row with the peer's median, and that median times the median ratio as our figure.

    A median leaves out rare work such as an fsync, so a note has the ratio of the sums.
    """
    peer = statistics.median(peers)
    notes["ratio of the sums"] = f"{sum(ours) / sum(peers):.2f}"
    return Row(name, [round(peer * median_ratio(ours, peers), 3)], [round(peer, 3)], notes)


def cpu_ns(server: Server) -> int:
    """Return the CPU time of all threads. The ticks of /proc/<pid>/stat are too coarse for short samples."""
    clock = ctypes.c_int()
    if error := _LIBC.clock_getcpuclockid(server.pid, ctypes.byref(clock)):
        raise OSError(error, os.strerror(error))
    return time.clock_gettime_ns(clock.value)


def cpu_seconds(server: Server) -> float:
    """Return the CPU time of the server's process and of its ended children."""
    fields = Path(f"/proc/{server.pid}/stat").read_text().rpartition(")")[2].split()
    return cpu_ns(server) / 1e9 + sum(map(int, fields[13:15])) / os.sysconf("SC_CLK_TCK")


def is_idle(server: Server) -> bool:
    """Return whether the work in the background has finished.

    Valkey frees keys in a thread, and the CPU time of a child is counted only when it exits.
    """
    has_child = Path(f"/proc/{server.pid}/task/{server.pid}/children").read_text()
    return server.info("memory")["lazyfree_pending_objects"] == "0" and not has_child


def settled_us(server: Server) -> float:
    """Return the CPU time once the server sleeps. It works on after a reply, and the clock of a running thread lags."""
    pid = server.pid
    while state_of(pid) == "R":
        time.sleep(POLL_SECONDS)
    return cpu_ns(server) / 1000


def cost_us(server: Server, work: Callable[[], int]) -> float:
    """Return the server's CPU time for one request. `work` makes some requests, and returns their number."""
    before_us = settled_us(server)
    requests = work()
    return (settled_us(server) - before_us) / requests


@contextlib.contextmanager
def suspended(server: Server) -> Iterator[None]:
    """Let requests queue up, as on a busy node. Our client is too slow for that, so a faster server would otherwise
    find fewer requests in each event-loop iteration, and write to its AOF and its replica more often.
    """
    pid = server.pid
    os.kill(pid, signal.SIGSTOP)
    try:
        eventually(lambda: state_of(pid) == "T", interval=POLL_SECONDS)
        yield
    finally:
        os.kill(pid, signal.SIGCONT)
