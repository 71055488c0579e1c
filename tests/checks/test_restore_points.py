"""The verdict of ``checks.backups`` on a restored moment."""

from __future__ import annotations

import math

import pytest

from checks.restore_points import Record, Write, fault_of

WRITES = {
    1: Write(b"k", 10, 11),
    2: Write(b"k", 20, 21),  # The crash loses it.
    3: Write(b"k", 40, math.inf),
    4: Write(b"k", 50, 51),
}
RECORD = Record(WRITES, {b"k": [1, 3, 4]}, crashes=[(25, 30)])


@pytest.mark.parametrize(
    ("numbers", "window", "fault"),
    [
        ([1, 2], (22, 23), ""),
        ([1], (22, 23), "write 2 is missing"),
        ([1], (45, 46), ""),
        ([1, 3], (50, 52), ""),
        ([1, 3, 4], (50, 52), ""),
        ([1, 3], (52, 53), "write 4 is missing"),
        ([1, 3, 4], (45, 46), "sent after the point"),
        ([1, 1], (12, 13), "twice"),
        ([3, 1], (45, 46), "never begun"),
    ],
)
def test_restored_moment_has_all_earlier_writes_and_no_later_one(numbers, window, fault: str) -> None:
    found = fault_of({b"k": numbers}, RECORD, *window)

    assert fault in found
    assert bool(found) == bool(fault)
