"""Waiting until the other guests of a virtual machine's host leave it the processor.

The kernel counts the time that they take as "steal". With a fifth of the time stolen, servers that share two cores with
their clients serve half as many requests, and comparisons depend on chance.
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
"""The place of the stolen time in the first line of /proc/stat."""


def wait_for_idle_host() -> None:
    """Return when little of the processor's time is stolen, or after GIVE_UP_S."""
    give_up = time.monotonic() + GIVE_UP_S
    while _stolen_share() > STOLEN_MAX and time.monotonic() < give_up:
        pass


def _stolen_share() -> float:
    """Keep one core busy for a moment, because only a busy core shows it. Return the share that was stolen."""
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
