"""Decides what a start loads."""

from __future__ import annotations

import enum


class Source(enum.Enum):
    """The file that a start loads."""

    SNAPSHOT = enum.auto()
    AOF = enum.auto()
    SNAPSHOT_INTO_AOF = enum.auto()
    """The AOF is on, but missing, empty or older. It begins anew with the data of the snapshot."""
