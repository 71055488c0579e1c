"""Lets ``replaced-dump.rdb`` (node/provenance/replaced_data.py) give way to the data files, like a safety snapshot."""

from __future__ import annotations

import os
from typing import TYPE_CHECKING, Final

from cluster.machine import MACHINE
from cluster.recovery.safety_snapshots import SafetySnapshot, State

if TYPE_CHECKING:
    from cluster.settings import Settings

PREFIX: Final = "replaced-"
AS_SAFETY_SNAPSHOT: Final = SafetySnapshot(PREFIX, state=State.UNVERIFIED)
"""The file for the retention rules, under which it ranks with the warnings."""


def path_of(settings: Settings) -> str:
    return os.path.join(MACHINE.files.abspath(settings.dir), PREFIX + settings.dbfilename)
