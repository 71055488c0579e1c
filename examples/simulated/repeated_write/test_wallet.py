import pytest
import wallet

import hashslot

simulate = hashslot.simulate(servers="node", directives={"appendfsync": "always"})


def check(world, top_up):
    def customer():
        client = wallet.connect()
        for payment in range(5):
            top_up(client, payment, 100)

    world.run(customer)
    credit = int(world.client().get("credit") or 0)
    assert credit == 500, f"500 cents have bought a credit of {credit}"


@pytest.mark.xfail(raises=AssertionError, reason="a repeated write")
@simulate
def test_bug(world):
    check(world, wallet.top_up)


@simulate
def test_repair(world):
    check(world, wallet.top_up_once)
