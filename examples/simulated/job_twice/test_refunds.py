import time

import pytest
import refunds

import hashslot

ORDERS = [f"order-{number}" for number in range(6)]
simulate = hashslot.simulate(servers="node", directives={"appendfsync": "always"})


class Bank:
    """A stand-in for a payment service."""

    def __init__(self):
        self.paid, self.keys = [], set()

    def transfer(self, order, idempotency_key=None):
        time.sleep(0.1)
        if idempotency_key is None or idempotency_key not in self.keys:
            self.keys.add(idempotency_key)
            self.paid.append(order)


def check(world, refund):
    bank = Bank()
    world.client().zadd("refunds", dict.fromkeys(ORDERS, 0))
    world.run(refunds.worker, refund, bank, instances=2)
    assert len(bank.paid) == len(set(bank.paid)), "a refund is paid twice"
    assert sorted(bank.paid) == ORDERS


@pytest.mark.xfail(raises=AssertionError, reason="a job that runs twice")
@simulate
def test_bug(world):
    check(world, refunds.refund)


@simulate
def test_repair(world):
    check(world, refunds.refund_once)
