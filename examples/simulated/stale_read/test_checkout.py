import checkout
import pytest

import hashslot

STREETS = ["Via Roma", "Via Po", "Via Dante", "Via Verdi"]
simulate = hashslot.simulate(servers="replication", replicas=1)


def check(world, load):
    shown = world.run(checkout.session, load, f"redis://{world.addresses[1]}", STREETS)
    assert shown == STREETS, "a page shows an old address"


@pytest.mark.xfail(raises=AssertionError, reason="a stale read")
@simulate
def test_bug(world):
    check(world, checkout.load)


@simulate
def test_repair(world):
    check(world, checkout.load_version)
