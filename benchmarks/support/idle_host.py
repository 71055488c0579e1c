"""Waits until the host of a virtual machine is idle enough for a measurement.

The kernel reports the CPU time that other guests take as "steal". With 20 % steal, servers that share two cores with
their clients serve half as many requests, and comparisons become unreliable.
"""

from __future__ import annotations

import os
import time
from pathlib import Path
from typing import Final

STOLEN_MAX: Final = 0.04
LOOK_S: Final = 0.1
GIVE_UP_S: Final = 30.0

_STEAL: Final = 8
"""The column of the steal time in the first line of /proc/stat."""


def wait_for_idle_host() -> None:
    """Wait until CPU steal is low, for at most GIVE_UP_S."""
    give_up = time.monotonic() + GIVE_UP_S
    while _stolen_share() > STOLEN_MAX and time.monotonic() < give_up:
        pass


def _stolen_share() -> float:
    """Return the fraction of CPU time that is stolen. This keeps one core busy, because idle cores show no steal."""
    before, began = stolen_seconds(), time.monotonic()
    while time.monotonic() - began < LOOK_S:
        pass
    return (stolen_seconds() - before) / (time.monotonic() - began)


def stolen_seconds() -> float:
    """Return the time that other guests have taken from all cores since this machine started."""
    try:
        fields = Path("/proc/stat").read_text().split(maxsplit=_STEAL + 1)
    except OSError:
        return 0.0  # Not Linux.
    return int(fields[_STEAL]) / os.sysconf("SC_CLK_TCK")
