"""The rows of the table of frameworks in docs/reference/simulated-tests.md, each with a global application object."""

from __future__ import annotations

import re
import shutil
import subprocess
import sys
import time
from pathlib import Path

import celery
import celery.utils.nodenames
import fastapi
import flask
import httpx
import pytest
import redis
import requests
import rq
import taskiq.api
import taskiq_redis
from asgiref.sync import sync_to_async
from fastapi.testclient import TestClient
from werkzeug.serving import make_server

import hashslot
from tests.support.servers import REPOSITORY

pytestmark = [
    pytest.mark.timeout(1200),
    pytest.mark.filterwarnings("ignore", "error::hashslot.UnrepeatableRun", "error::hashslot.LeakedState"),
]

simulate = hashslot.simulate(seeds=1, servers="node", faults=[], isolate=True)
URL = "redis://redis:6379/0"
client = redis.from_url(URL)
flask_app, fastapi_app = flask.Flask(__name__), fastapi.FastAPI()
celery_app = celery.Celery(broker=URL, backend=URL)
broker = taskiq_redis.ListQueueBroker(URL).with_result_backend(taskiq_redis.RedisAsyncResultBackend(URL))


@flask_app.get("/")
@fastapi_app.get("/")
def visit() -> list[int]:
    return [client.incr("visits")]


@celery.shared_task
def celery_visit() -> list[int]:
    return visit()


@broker.task
def taskiq_visit() -> list[int]:
    return visit()


@simulate
def test_flask_with_http_clients(world) -> None:
    session = requests.Session()
    session.trust_env = False
    world.start(lambda: make_server("0.0.0.0", 8000, flask_app).serve_forever())

    assert world.run(lambda: flask_app.test_client().get("/").json) == [1]
    assert world.run(lambda: session.get("http://app0:8000").json()) == [2]
    assert world.run(lambda: httpx.get("http://app0:8000", trust_env=False).json()) == [3]


@simulate
def test_fastapi(world) -> None:
    assert sorted(world.run(lambda: TestClient(fastapi_app).get("/").json(), instances=2)) == [1, 2]


@simulate
def test_the_global_thread_pool_of_asgiref(world) -> None:
    assert sorted(world.run(sync_to_async(visit), instances=2)) == [1, 2]


@pytest.fixture
def _cached_host_name() -> None:
    celery.utils.nodenames.gethostname()  # As after any earlier test that has sent a task.


@pytest.mark.usefixtures("_cached_host_name")
@pytest.mark.parametrize("pool", ["solo", "threads"])
@simulate
def test_celery(world, pool: str) -> None:
    world.start(celery_app.worker_main, ["worker", f"--pool={pool}"], instances=2)

    assert world.run(lambda: celery_visit.delay().get(timeout=20)) == [1]
    assert sorted(world.run(lambda: list(celery_app.control.inspect().ping()))) == ["celery@app0", "celery@app1"]


@simulate
def test_rq(world) -> None:
    world.start(lambda: rq.SimpleWorker(["default"], connection=client).work())
    world.run(rq.Queue(connection=client).enqueue, visit)
    time.sleep(1)

    assert visit() == [2]


@simulate
def test_taskiq(world) -> None:
    async def producer() -> list[int]:
        return (await (await taskiq_visit.kiq()).wait_result(timeout=20)).return_value

    world.start(taskiq.api.run_receiver_task, broker)

    assert world.run(producer) == [1]


def test_the_django_shop_has_its_bug_and_its_fix_passes(tmp_path: Path) -> None:
    shop = shutil.copytree(REPOSITORY / "examples" / "simulated" / "django_shop", tmp_path / "shop")

    done = subprocess.run(
        [sys.executable, "-m", "pytest", "--runxfail"], cwd=shop, capture_output=True, text=True, check=False
    )

    assert "1 failed, 1 passed" in done.stdout, done.stdout
    assert re.search(r"(?s)_ test_bug _.*shipped twice.*Seed \d+ fails with \d", done.stdout), done.stdout


PAYMENT_TESTS = """
import hashslot, redis
from shop.models import Order

def pay():
    if Order.objects.get_or_create(reference="a")[1]:
        assert redis.Redis().incr("credit") == 1, "credited twice"

@hashslot.simulate(seeds=3, servers="node", faults=["lose_reply"])
def test_shared(world, db):
    world.run(pay)

@hashslot.simulate(seeds=3, servers="node", faults=["lose_reply"], isolate=True)
def test_isolated(world, db):
    world.run(pay)
"""


@pytest.mark.parametrize(("test", "error"), [("shared", "LeakedState"), ("isolated", "credited twice")])
def test_rows_under_the_db_fixture_do_not_hide_a_bug_silently(tmp_path: Path, test: str, error: str) -> None:
    shop = shutil.copytree(REPOSITORY / "examples" / "simulated" / "django_shop", tmp_path / "shop")
    (shop / "tests" / "test_payment.py").write_text(PAYMENT_TESTS)

    command = [sys.executable, "-m", "pytest", f"tests/test_payment.py::test_{test}"]
    done = subprocess.run(command, cwd=shop, capture_output=True, text=True, check=False)

    assert re.search(rf"(?m)^E .*{error}", done.stdout), done.stdout
