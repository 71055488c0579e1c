"""Checks for settings of the operating system that make a server slow or a forked child fail (syscheck.c).

``--check-system`` runs and prints every check. At a start, each failed check logs a warning. The measurement of the
clock takes 50 ms, and is left out then. A check that the system does not allow is skipped.
"""

from __future__ import annotations

import os
import resource
from collections.abc import Callable
from typing import TYPE_CHECKING, Final

from cluster.base import clock, system
from cluster.base.system import disable_huge_pages, read_setting

if TYPE_CHECKING:
    from cluster.base.settings import Settings
    from cluster.node.monitoring.log import Log

_MAXMEMORY_MIN: Final = 1 << 20

_SLOW_CLOCK: Final = (
    "Slow system clocksource detected. This can result in degraded performance. Consider changing the system's "
    "clocksource. Current clocksource: {current}. Available clocksources: {available}. For example: run the command "
    f"'echo tsc > {system.CLOCK_SOURCE}' as root. To permanently change the system's clocksource "
    "you'll need to set the 'clocksource=' kernel command line parameter."
)
_XEN_CLOCK: Final = (
    "Your system is configured to use the 'xen' clocksource which might lead to degraded performance. Check the result "
    "of the [slow-clocksource] system check: run 'redis-cluster-node --check-system' to check if the system's "
    "clocksource isn't degrading performance."
)
_OVERCOMMIT: Final = (
    "Memory overcommit must be enabled! Without it, a background save or replication may fail under low memory "
    "condition. To fix this issue add 'vm.overcommit_memory = 1' to /etc/sysctl.conf and then reboot or run the "
    "command 'sysctl vm.overcommit_memory=1' for this to take effect."
)
_HUGE_PAGES: Final = (
    "You have Transparent Huge Pages (THP) support enabled in your kernel. This will create latency and memory "
    "usage issues with Redis. To fix this issue run the command 'echo madvise > "
    f"{system.HUGE_PAGES}' as root, and add it to your /etc/rc.local in order to retain the "
    "setting after a reboot. Redis must be restarted after THP is disabled (set to 'madvise' or 'never')."
)

Outcome = str | None
"""The result of a check: a warning, "" if it passed, None if the system does not allow it."""


def check_clock_speed() -> Outcome:
    """Warn if reading the clock takes a system call.

    A loop that reads the clock then spends more than a tenth of its time in the kernel.
    """
    ticks_per_second = os.sysconf("SC_CLK_TCK")
    before = resource.getrusage(resource.RUSAGE_SELF)
    end_us = clock.monotonic_us() + 5 * 1_000_000 // ticks_per_second
    while clock.monotonic_us() < end_us:
        pass
    after = resource.getrusage(resource.RUSAGE_SELF)
    system_s, user_s = after.ru_stime - before.ru_stime, after.ru_utime - before.ru_utime
    if system_s * 10 <= system_s + user_s:
        return ""
    return _SLOW_CLOCK.format(
        current=read_setting(system.CLOCK_SOURCE) or "",
        available=read_setting(system.CLOCK_SOURCES) or "",
    )


def check_xen_clock() -> Outcome:
    """Warn of the slow default clock of Xen."""
    return _check_setting(system.CLOCK_SOURCE, lambda value: value == "xen", _XEN_CLOCK)


def check_overcommit() -> Outcome:
    """Warn if the kernel may refuse memory to a forked child."""
    return _check_setting(system.OVERCOMMIT, lambda value: value != "1", _OVERCOMMIT)


def check_huge_pages() -> Outcome:
    """Warn of huge pages: with them, a write to a page that a child shares copies two megabytes."""
    return _check_setting(system.HUGE_PAGES, lambda value: "[always]" in value, _HUGE_PAGES)


_CHECKS: Final[tuple[tuple[str, Callable[[], Outcome]], ...]] = (
    ("slow-clocksource", check_clock_speed),
    ("xen-clocksource", check_xen_clock),
    ("overcommit", check_overcommit),
    ("THP", check_huge_pages),
)


def print_checks() -> bool:
    """Run and print every check for ``--check-system``; return False if one has failed."""
    passed = True
    for name, check in _CHECKS:
        try:
            outcome = check()
        except (OSError, ValueError):
            outcome = None
        if outcome:
            passed = False
            print(f"[{name}]...WARNING:\n{outcome}")
        else:
            print(f"[{name}]...{'skipped' if outcome is None else 'OK'}")
    return passed


# The log of a start ---------------------------------------------------------------------------------------------------


def warn_of_backlog(settings: Settings, log: Log) -> None:
    """Warn if the kernel shortens the queue of new connections (checkTcpBacklogSettings)."""
    value = read_setting(system.LONGEST_BACKLOG) or ""
    longest = int(value) if value.isascii() and value.isdigit() else 0
    if 0 < longest < settings.tcp_backlog:
        log.warning(
            f"WARNING: The TCP backlog setting of {settings.tcp_backlog} cannot be enforced because "
            f"{system.LONGEST_BACKLOG} is set to the lower value of {longest}."
        )


def log_environment(log: Log, *, without_huge_pages: bool) -> None:
    """Log that the server is initialized, and a warning for each harmful setting of the kernel.

    With ``without_huge_pages``, turn huge pages off for this process if the kernel can, instead of warning of them.
    """
    log.warning("Server initialized")
    huge_pages = check_huge_pages()
    if huge_pages and without_huge_pages and disable_huge_pages():
        huge_pages = None
    for warning in (check_overcommit(), huge_pages, check_xen_clock()):
        if warning:
            log.warning(f"WARNING {warning}")


def warn_of_small_maxmemory(settings: Settings, log: Log) -> None:
    """Warn of a ``maxmemory`` that was probably meant in another unit."""
    if 0 < settings.maxmemory < _MAXMEMORY_MIN:
        log.warning(
            "WARNING: You specified a maxmemory value that is less than 1MB (current value is "
            f"{settings.maxmemory} bytes). Are you sure this is what you really want?"
        )


def _check_setting(path: str, is_harmful: Callable[[str], bool], warning: str) -> Outcome:
    value = read_setting(path)
    if not value:
        return None
    return warning if is_harmful(value) else ""
