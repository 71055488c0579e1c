import orders
import pytest

import hashslot

BASKETS = {f"order-{number}": f"book-{number}" for number in range(6)}


def check(world):
    assert world.run(orders.serve, BASKETS) == list(BASKETS)
    assert world.client(decode_responses=True).hgetall("orders") == BASKETS, "a confirmed order is gone"


@pytest.mark.xfail(raises=AssertionError, reason="a lost write")
@hashslot.simulate(servers="replication")
def test_bug(world):
    check(world)


@hashslot.simulate(servers="shard")
def test_repair(world):
    check(world)
