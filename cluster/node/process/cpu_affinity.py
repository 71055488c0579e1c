"""``server_cpulist`` and similar directives: the CPUs on which a process or thread may run (setcpuaffinity.c).

A list has the form of taskset(1): ``0,2-4,8-15:2``. As in Redis, a list that is invalid, or names no CPU of this
machine, has no effect.
"""

from __future__ import annotations

from cluster.base import system


def parse_cpu_list(text: str) -> frozenset[int]:
    """Return the CPUs that ``text`` names; none if it is invalid."""
    cpus: set[int] = set()
    for part in text.split(","):
        span, colon, step = part.partition(":")
        first, dash, last = span.partition("-")
        numbers = [first, last if dash else first, step if colon else "1"]
        if (colon and not dash) or not all(number.isascii() and number.isdigit() for number in numbers):
            return frozenset()
        begin, end, stride = map(_small, numbers)
        if begin > end or stride == 0:
            return frozenset()
        cpus.update(range(begin, end + 1, stride))
    return frozenset(cpus)


def confine(text: str, pid: int = 0) -> None:
    """Let process ``pid``, or the calling thread, run on these CPUs only; an empty list changes nothing."""
    if cpus := parse_cpu_list(text):
        system.set_cpus(pid, cpus)


def _small(digits: str) -> int:
    # The kernel's sets have at most 8192 CPUs; the text may have any number.
    return int(digits) if len(digits) < 5 else 9999
