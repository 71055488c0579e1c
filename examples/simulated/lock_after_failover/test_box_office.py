import contextlib
import sqlite3

import box_office
import pytest

import hashslot


def check(world, sell):
    with contextlib.closing(sqlite3.connect(":memory:", isolation_level=None, check_same_thread=False)) as database:
        database.execute("CREATE TABLE show AS SELECT 0 AS sold, 0 AS token")
        seats = world.run(box_office.clerk, sell, database, 3, instances=2)
    assert len(seats) == len(set(seats)), "a seat is sold twice"
    assert sorted(seats) == [1, 2, 3, 4, 5, 6]


@pytest.mark.xfail(raises=AssertionError, reason="a lock with two holders")
@hashslot.simulate
def test_bug(world):
    check(world, box_office.sell)


@hashslot.simulate
def test_repair(world):
    check(world, box_office.sell_with_fence)
