import time

import pytest
from django.test import Client
from shop import tasks
from shop.models import Parcel

import hashslot

ORDERS = ["a", "b", "c"]
WORKER = ["worker", "--pool=solo", "--without-mingle", "--without-gossip", "--without-heartbeat"]

simulate = hashslot.simulate(seeds=20, servers="node", isolate=True)


def customer():
    browser = Client(raise_request_exception=False)
    for reference in ORDERS:
        while browser.post(f"/orders/{reference}").status_code != 200:
            time.sleep(3)


def check(world):
    world.start(tasks.app.worker_main, WORKER)
    world.run(customer)
    parcels = sorted(Parcel.objects.values_list("order__reference", flat=True))
    assert parcels == ORDERS, "an order is shipped twice"


@pytest.mark.xfail(raises=AssertionError, reason="a task that runs twice")
@simulate
def test_bug(world, db):
    check(world)


@simulate
def test_repair(world, db, monkeypatch):
    monkeypatch.setattr(tasks, "ship", tasks.ship_once)
    check(world)
