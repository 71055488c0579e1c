"""Celery and RQ through kills and stops: three nodes with plain ports, beside Redis with Sentinel and HAProxy.

    make test-clients                                  # installs the libraries
    PYTHONPATH=build/clients/python .venv/bin/python -m checks.job_queues [hashslot redis redis-careful]

Each library has a database, a producer and two workers. All reach the servers through one port of HAProxy. For our
nodes it is a balancer without checks. For Redis it looks for `role:master`. checks/CHECKS.md defines the figures.
The exit status is 1 if our nodes have lost an acknowledged write.
"""

from __future__ import annotations

import argparse
import contextlib
import itertools
import os
import random
import sys
import tempfile
import threading
import time
from bisect import bisect
from collections import Counter
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Final

import attrs

from checks.job_libraries import ERRORS, LIBRARIES, RECEIPTS, RETRY_PAUSE, Queue
from checks.job_servers import DEPLOYMENTS, FAULTS, RECOVERY_SECONDS, Fault, balancer
from tests.support import processes
from tests.support.servers import REPOSITORY
from tests.support.waiting import eventually

WORKERS: Final = 2
JOBS_A_SECOND: Final = 100
BACKLOG: Final = 4
BRAKE_SECONDS: Final = 0.05
"""The producer's pause for each job that waits beyond BACKLOG. So a wait measures a fault and not a slow machine."""
STALL_SECONDS: Final = 45.0
"""Workers are restarted if an acknowledged job has waited this long, and no later job has started."""
LONG_WAIT: Final = 2.0
LEAD_SECONDS: Final = 0.5
"""A fault also hits the jobs that were added this long before it."""


@attrs.frozen
class Start:
    """The first start of a job."""

    time: float
    is_redelivered: bool


class Traffic:
    """A producer and its workers. A worker that ends is started again, as a service manager does."""

    def __init__(self, library: str, ports: Sequence[int], directory: Path) -> None:
        self.library = library
        self.queue: Queue = LIBRARIES[library](*ports)
        self.offered: list[float] = []
        """The time of the first attempt to add each job."""
        self.acknowledged: list[float] = []
        self.starts: dict[int, Start] = {}
        self.without_receipt: set[int] = set()
        """The acknowledged jobs whose write the servers have lost, before or after the job ran."""
        self.popped: set[int] = set()
        """The jobs that an audit found with a receipt, but neither held by the library nor started."""
        self.repeats = 0
        self.worker_exits = 0
        self.stalls = 0
        self.refusals: Counter[str] = Counter()
        self._newest_started = -1
        self._command = [sys.executable, "-m", "checks.job_libraries", library, *map(str, ports)]
        self._directory = directory
        self._journal = directory / f"{library}.journal"
        self._journal.touch()
        self._stops_producing, self._stops_watching = threading.Event(), threading.Event()
        self._producer = threading.Thread(target=self._produce, daemon=True)

    @contextlib.contextmanager
    def running(self) -> Iterator[None]:
        """Run the workers and the producer. Job 0 only shows that a worker is ready."""
        watcher = threading.Thread(target=self._watch, daemon=True)
        watcher.start()
        try:
            self._add(0)
            eventually(lambda: self.starts, RECOVERY_SECONDS, message="a worker to start")
            self._producer.start()
            yield
        finally:
            self._stops_producing.set()
            self._stops_watching.set()
            watcher.join()

    def await_job(self, least: int) -> None:
        """Wait until a worker has started a job that is added from now on, and whose number is at least ``least``."""
        number = max(least, len(self.offered))
        while self._newest_started < number:
            newest = self._newest_started
            eventually(lambda: self._newest_started > newest, RECOVERY_SECONDS, message="another job")  # noqa: B023

    def stop_producer(self) -> None:
        """Add no further job."""
        self._stops_producing.set()
        self._producer.join()

    def await_redelivery(self) -> None:
        """Give the library its time to deliver the jobs that it holds."""
        deadline = time.monotonic() + self.queue.redelivery_seconds
        while self.audit() and time.monotonic() < deadline:
            time.sleep(1)
        time.sleep(1)  # A job that has just left the queue needs this time to show in the journal.
        self.audit()

    def audit(self) -> set[int]:
        """Compare the acknowledged jobs with the servers' data. Return the missing jobs that the library holds.

        This runs before each fault, because that fault can destroy the receipts of jobs that were dropped earlier.
        """
        count, missing = len(self.acknowledged), self.missing()
        held = self.queue.held()
        receipts = {int(receipt) for receipt in self.queue.client.smembers(RECEIPTS)}
        self.without_receipt |= set(range(count)) - receipts
        self.popped = (self.popped | (missing & receipts)) - held
        return missing & held

    def missing(self) -> set[int]:
        """Return the acknowledged jobs that no worker has started."""
        return {number for number in range(len(self.acknowledged)) if number not in self.starts}

    def _add(self, number: int) -> None:
        self.offered.append(time.time())
        while True:
            try:
                self.queue.enqueue(str(self._journal), number)
            except ERRORS as error:
                self.refusals[type(error).__name__] += 1
                time.sleep(RETRY_PAUSE)
            else:
                self.acknowledged.append(time.time())
                return

    def _produce(self) -> None:
        for number in itertools.count(1):
            self._add(number)
            brake = (number - self._newest_started - BACKLOG) * BRAKE_SECONDS
            if self._stops_producing.wait(max(brake, self.offered[-1] + 1 / JOBS_A_SECOND - time.time(), 0)):
                return

    def _watch(self) -> None:
        workers = [self._start_worker() for _ in range(WORKERS)]
        with self._journal.open() as journal:
            rest, restarted = "", 0.0
            while not self._stops_watching.wait(0.01):
                *lines, rest = (rest + journal.read()).split("\n")
                for number, moment, is_redelivered in map(str.split, lines):
                    self.repeats += int(number) in self.starts
                    self.starts.setdefault(int(number), Start(float(moment), is_redelivered == "1"))
                    self._newest_started = max(self._newest_started, int(number))
                waiting = self.acknowledged[self._newest_started + 1 : self._newest_started + 2]
                is_stalled = waiting and time.time() - max(*waiting, restarted) > STALL_SECONDS
                if is_stalled and not self._stops_producing.is_set():
                    self.stalls += 1
                    restarted = time.time()
                    for worker in workers:
                        processes.kill(worker)
                for index, worker in enumerate(workers):
                    if worker.poll() is not None:
                        self.worker_exits += 1
                        workers[index] = self._start_worker()
        for worker in workers:
            processes.kill(worker)

    def _start_worker(self) -> processes.Process:
        path = os.pathsep.join(os.path.abspath(entry) for entry in sys.path)
        log = self._directory / f"{self.library}.log"
        return processes.spawn(self._command, cwd=REPOSITORY, log=log, env={**os.environ, "PYTHONPATH": path})


def run(name: str, jobs: int, faults: int, directory: Path, *, asks_sentinels: bool) -> int:
    """Run both libraries, or Celery with Sentinels, and print the figures. Return the number of lost writes."""
    began = time.monotonic()
    inflicted: list[tuple[float, Fault]] = []
    with DEPLOYMENTS[name]() as deployment, balancer(deployment.balancer_lines, directory) as port:
        if asks_sentinels:
            traffics = [Traffic("celery", [port, *deployment.sentinel_ports], directory)]
        else:
            traffics = [Traffic(library, [port], directory) for library in LIBRARIES]
        with contextlib.ExitStack() as stack:
            stack.callback(deployment.save_logs, directory)
            for traffic in traffics:
                stack.enter_context(traffic.running())
            for turn, fault in enumerate(itertools.islice(itertools.cycle(FAULTS), faults), 1):
                for traffic in traffics:
                    traffic.await_job(jobs * turn // (faults + 1))
                for traffic in traffics:
                    traffic.audit()
                time.sleep(random.uniform(0.1, 0.2))  # Otherwise every fault would follow the start of a job.
                inflicted.append((time.time(), fault))
                print(f"{time.strftime('%X')} {name}, fault {turn}: {fault}", file=sys.stderr)
                deployment.inflict(fault)
            for traffic in traffics:
                traffic.await_job(jobs)
            for traffic in traffics:
                traffic.stop_producer()
            for traffic in traffics:
                traffic.await_redelivery()
    for traffic in traffics:
        print(f"\n{traffic.library} on {name}")
        report(traffic, inflicted)
    print(f"\n{name}: {time.monotonic() - began:.0f} s at a load of {os.getloadavg()[1]:.1f}", flush=True)
    return sum(len(traffic.without_receipt) for traffic in traffics)


def report(traffic: Traffic, faults: Sequence[tuple[float, Fault]]) -> None:
    """Print the figures of each kind of fault, and those of the whole run."""
    missing = traffic.missing()
    dropped = missing & traffic.popped
    lost = (missing - dropped) & traffic.without_receipt
    waits: dict[int, float] = {}
    late_waits: dict[int, float] = {}
    for number, start in traffic.starts.items():
        (late_waits if start.is_redelivered else waits)[number] = start.time - traffic.offered[number]
    waits.pop(0, None)  # Job 0 has waited for the start of the workers.
    delays = [end - start for start, end in zip(traffic.offered, traffic.acknowledged, strict=True)]
    borders = [bisect(traffic.offered, moment - LEAD_SECONDS) for moment, _ in faults]
    spans = [range(*pair) for pair in itertools.pairwise([*borders, len(delays)])]
    outages = [max((delays[number] for number in span), default=0) for span in spans]
    print(f"{'fault':<26}{'times':>6}{'outage':>8}{'wait':>8}{'lost':>6}{'dropped':>9}{'redelivered':>13}")
    for kind in dict.fromkeys(fault for _, fault in faults):
        time_slices = [turn for turn, (_, fault) in enumerate(faults) if fault == kind]
        numbers = {number for turn in time_slices for number in spans[turn]}
        outage = max(outages[turn] for turn in time_slices)
        wait = max((waits.get(number, 0) for number in numbers), default=0)
        counts = f"{len(numbers & lost):6}{len(numbers & dropped):9}{len(numbers & late_waits.keys()):13}"
        print(f"{kind!s:<26}{len(time_slices):6}{outage:8.2f}{wait:8.2f}{counts}")
    figures = {
        "acknowledged jobs": len(delays),
        "acknowledged writes that the servers lost": len(traffic.without_receipt),
        "never ran, lost by the servers": len(lost),
        "never ran, dropped by the library": len(dropped),
        "never ran, still held by the library": len(missing - lost - dropped),
        "redelivered": f"{len(late_waits)}, after at most {max(late_waits.values(), default=0):.1f} s",
        "run again": traffic.repeats,
        "longest wait of the others": f"{max(waits.values()):.2f} s",
        f"their waits above {LONG_WAIT:.0f} s": sum(wait > LONG_WAIT for wait in waits.values()),
        "outages in all": f"{sum(outages):.1f} s",
        "errors that the producer saw": dict(traffic.refusals),
        "workers that ended": traffic.worker_exits,
        "stalls that needed a restart of the workers": traffic.stalls,
    }
    print("\n".join(f"{label}: {value}" for label, value in figures.items()))


def main() -> int:
    """Run the chosen deployments."""
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("deployments", nargs="*", default=list(DEPLOYMENTS), help="by default all")
    parser.add_argument("--jobs", type=int, default=10_000, help="the minimum for each library")
    parser.add_argument("--faults", type=int, default=20)
    parser.add_argument("--sentinel", action="store_true", help="only Celery, with sentinel:// for its workers")
    parser.add_argument("--logs", type=Path, help="keep journals and logs in subdirectories of this directory")
    options = parser.parse_args()
    if unknown := set(options.deployments) - set(DEPLOYMENTS):
        parser.error(f"no such deployment: {', '.join(sorted(unknown))}")
    status = 0
    with tempfile.TemporaryDirectory() as temporary:
        for name in options.deployments:
            directory = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=options.logs or temporary)).resolve()
            lost = run(name, options.jobs, options.faults, directory, asks_sentinels=options.sentinel)
            if lost and name == "hashslot":
                status = 1
    return status


if __name__ == "__main__":
    sys.exit(main())
