"""What real applications need from ``simulate``: isolation, fixtures, their own URLs, and local services."""

from __future__ import annotations

import asyncio
import contextlib
import http.client
import http.server
import importlib
import sqlite3
import sys
import threading
import time
import uuid
import warnings
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from unittest import mock

import pytest
import redis
import redis.asyncio

import hashslot
from cluster.simulation.application.refusals import CannotSimulate

pytestmark = [
    pytest.mark.slow,
    pytest.mark.filterwarnings("error::hashslot.UnrepeatableRun", "error::hashslot.LeakedState"),
]


def simulate(**options: Any) -> Any:
    return hashslot.simulate(**{"seeds": 1, "servers": "node", "faults": [], **options})


@pytest.fixture(autouse=True)
def _pages_in_a_temporary_directory(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("hashslot.simulated_runs.PAGES", str(tmp_path / "pages"))


# -- isolate ----------------------------------------------------------------------------------------------------------

COUNTERS = """
import collections, functools, itertools, time
number, ids, nested = 0, itertools.count(1), ({"set": set(), "queue": collections.deque()},)
ordered, send = collections.OrderedDict(), print
cached = functools.lru_cache(list)

class Plain:
    number = 0
class Slotted:
    __slots__ = ("number",)
plain, slotted = Plain(), Slotted()

def counter(number=0):
    def count():
        nonlocal number
        return (number := number + 1)
    return count
closure = counter()

def count(default=[]):
    global number
    time.sleep(1)
    number += 1
    Plain.number += 1
    plain.own, slotted.number = getattr(plain, "own", 0) + 1, getattr(slotted, "number", 0) + 1
    ordered[object()] = nested[0]["set"].add(object())
    for each in (default, cached(), nested[0]["queue"]):
        each.append(0)
    send()
    sizes = map(len, (default, cached(), ordered, *nested[0].values()))
    return {number, Plain.number, plain.own, slotted.number, next(ids), closure(), *sizes}
"""


@pytest.fixture
def _counters(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[None]:
    for name in ("early_counters", "late_counters"):
        (tmp_path / f"{name}.py").write_text(COUNTERS)
    monkeypatch.syspath_prepend(tmp_path)
    early = importlib.import_module("early_counters")
    yield
    del sys.modules["early_counters"]
    assert early.count.__defaults__ == ([],) and "late_counters" not in sys.modules


@pytest.mark.usefixtures("_counters")
@simulate(isolate=True)
def test_each_instance_has_its_own_globals_but_shares_the_mocks_of_the_test(world) -> None:
    def main(name: str) -> list[set[int]]:
        return [importlib.import_module(name).count() for _ in range(2)]

    with mock.patch("early_counters.send") as send:
        assert world.run(main, "early_counters", instances=2) == [{1}, {2}] * 2
    assert send.call_count == 4
    assert world.run(main, "late_counters", instances=2) == [{1}, {2}] * 2


@pytest.mark.usefixtures("_counters")
@simulate(isolate=True)
def test_a_restarted_worker_has_lost_its_globals(world, monkeypatch: pytest.MonkeyPatch) -> None:
    def worker() -> Iterator[set[int]]:
        yield sys.modules["early_counters"].count()
        raise KeyError

    monkeypatch.setattr("early_counters.added", 1, raising=False)
    counts = world.start(worker, allow=KeyError)
    time.sleep(3.5)
    assert counts == [{1}, {1}]


@simulate(isolate=True)
def test_an_instance_that_waits_for_sqlite_lets_the_holder_run(world, tmp_path: Path) -> None:
    def main() -> int:
        with contextlib.closing(sqlite3.connect(tmp_path / "db", isolation_level=None)) as db:
            db.execute("BEGIN IMMEDIATE")
            time.sleep(0.2)
            db.commit()
            return db.execute("PRAGMA busy_timeout").fetchone()[0]

    assert world.run(main, instances=2) == [5000, 5000]


@simulate(isolate=True)
def test_uncommitted_rows_outlive_only_a_successful_instance_on_the_connection_of_the_test(world, tmp_path) -> None:
    def insert(connect: Any, number: int) -> float:
        connections.append(connect(tmp_path / "db", check_same_thread=False) if connect else db)
        connections[-1].execute("INSERT INTO numbers VALUES (?)", [number])
        return 1 / number

    connections = [db := sqlite3.connect(tmp_path / "db", check_same_thread=False)]
    db.execute("CREATE TABLE numbers (number)")
    for number, connect in enumerate([None, sqlite3.connect, sqlite3.dbapi2.connect, None]):
        world.run(insert, connect, number, allow=ZeroDivisionError)

    assert db.execute("SELECT * FROM numbers").fetchall() == [(3,)]
    for connection in connections:
        connection.close()


# -- fixtures ---------------------------------------------------------------------------------------------------------


@pytest.fixture
def rows() -> list[str]:
    return []


@pytest.fixture
def stocked(world, rows: list[str]) -> Iterator[redis.Redis]:
    client = world.client()
    client.incr("stock")
    yield client
    assert client.delete("stock") == len(rows) == 1


@pytest.fixture
async def async_client(stocked: redis.Redis, world) -> Any:
    async with redis.asyncio.from_url(world.url) as client:
        await client.incr("stock")
        yield client


@simulate()
async def test_fixtures_with_the_world_run_inside_each_run(world, async_client: Any, rows: list[str]) -> None:
    rows.append("one")
    await asyncio.sleep(1)

    assert await world.run(lambda: redis.Redis().incr("stock")) == [3]
    assert world.run(lambda: redis.Redis().incr("stock")) == [4]
    assert await async_client.get("stock") == b"4"


class TestInAClass:
    @pytest.fixture(autouse=True)
    async def _remember(self, world) -> None:
        self.world = world

    @simulate()
    async def test_an_async_fixture_gets_the_instance_of_the_test(self, world) -> None:
        assert self.world is world


@simulate(fresh_fixtures=True)
def test_the_fixtures_of_pytest_are_fresh_too(world, tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    (tmp_path / "new").mkdir()
    assert capsys.readouterr().out == ""
    print("left over")


@simulate()
def test_by_default_all_runs_share_a_fixture(world, rows: list[int]) -> None:
    rows.append(world.seed)
    assert rows == [0, 1, 1][: len(rows)]


def pay_once(world: hashslot.World, rows: list[str]) -> None:
    if not rows:
        rows.append("paid")
        world.run(lambda: redis.Redis().incr("credit"))


@pytest.mark.xfail(raises=ZeroDivisionError, strict=True, reason="the search must reach the bug")
@simulate(seeds=3, faults=["lose_reply"], isolate=True)
def test_a_fixture_that_hides_a_bug_is_replaced(world, rows: list[str]) -> None:
    pay_once(world, rows)
    if world.client().get("credit") == b"2":
        raise ZeroDivisionError


@pytest.mark.parametrize(("options", "expected"), [({}, [0, 1, 1]), ({"isolate": True}, [0, 1, 1, 0])])
@pytest.mark.slow
def test_only_an_option_lets_the_leak_check_add_a_run(rows: list[str], options: Any, expected: list[int]) -> None:
    seeds = []

    with pytest.raises(hashslot.LeakedState):
        simulate(**options)(lambda world: (seeds.append(world.seed), pay_once(world, rows)))()

    assert seeds == expected


def test_a_leak_is_told_from_random_values_and_faults(rows: list[str]) -> None:
    def main() -> None:
        redis.Redis().set("session", uuid.uuid4().hex)
        redis.Redis().set("customer", "known" if rows else "new")
        rows.append("customer")

    test = simulate(seeds=10, faults=["lose_reply"])(lambda world: world.run(main, allow=redis.RedisError))
    with pytest.raises(hashslot.LeakedState, match=r"SET customer new.*\n +sent from .* in main"):
        test()
    test()  # Now all runs find the customer.


@simulate(seeds=12, faults=["lose_reply"])
def test_requests_that_faults_always_cut_off_are_not_a_leak(world) -> None:
    def main() -> None:
        client = redis.Redis(retry=redis.retry.Retry(redis.backoff.NoBackoff(), 0), socket_timeout=1)
        for number in range(40):
            client.set("progress", number)

    world.run(main, allow=redis.RedisError)


def test_leaked_state_is_an_error_only_if_a_filter_names_it(rows: list[str]) -> None:
    test = simulate()(lambda world: pay_once(world, rows))
    with pytest.raises(hashslot.LeakedState):
        test()

    rows.clear()
    with pytest.warns(hashslot.LeakedState, match="first run: .*app0 sends"):
        warnings.resetwarnings()
        warnings.simplefilter("error", UserWarning)
        test()


def test_random_values_do_not_depend_on_the_test_runner() -> None:
    drawn = set()
    test = simulate()(lambda world: drawn.add(uuid.uuid4()))

    test()
    exec("test()", {"__name__": "another_runner", "test": test})  # As a worker of pytest-xdist starts.

    assert len(drawn) == 2  # One for each seed.


def test_an_import_that_draws_random_bytes_is_no_leak(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "draws_a_key.py").write_text("import os\nKEY = os.urandom(32)")
    monkeypatch.syspath_prepend(tmp_path)

    def main() -> None:
        redis.Redis().set("token", importlib.import_module("draws_a_key").os.urandom(8))

    simulate()(lambda world: world.run(main))()
    del sys.modules["draws_a_key"]


# -- addresses --------------------------------------------------------------------------------------------------------


def test_the_urls_of_settings_lead_to_the_servers(monkeypatch: pytest.MonkeyPatch) -> None:
    urls = ["rediss://app:pw@a.invalid:6380/1", "redis://:pw@b.invalid:7000/1", "redis://c.invalid/1"]
    monkeypatch.setenv("BROKER_URL", urls[1])

    async def main() -> Any:
        for url in urls:
            yield redis.from_url(url, protocol=2).incr("n")
            async with redis.asyncio.from_url(url, protocol=3) as client:
                yield await client.incr("n")

    @simulate(urls=urls[:1])
    def test(world) -> None:
        assert world.run(main) == [1, 2, 3, 4, 5, 6]

    test()


@simulate()
def test_users_that_the_test_creates_are_enforced(world) -> None:
    world.client().execute_command("ACL SETUSER app on >right +@all")

    assert redis.from_url("redis://app:right@localhost").acl_whoami() == "app"
    with pytest.raises(redis.AuthenticationError):
        redis.from_url("redis://app:wrong@localhost").ping()


def test_a_standalone_client_of_a_cluster_gets_a_hint() -> None:
    with pytest.raises(redis.ResponseError, match="app0 seems to use a standalone client"):
        simulate(servers="cluster", masters=2, replicas=0)(lambda world: world.run(redis.Redis().get, "a"))()


@pytest.mark.parametrize(
    "options", [{"services": ["db.invalid:5432"]}, {"services": [0]}, {"urls": "x"}, {"isolate": 1}]
)
def test_a_wrong_argument_is_refused_at_once(options: dict) -> None:
    with pytest.raises(ValueError, match=r"takes|a service is"):
        simulate(**options)


# -- services ---------------------------------------------------------------------------------------------------------


@pytest.fixture(scope="module")
def stub() -> Iterator[int]:
    """Provide the port of an HTTP server. It answers ``/pair`` only once two clients have asked."""
    pair = threading.Barrier(2)

    class Handler(http.server.BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            if self.path == "/pair":
                pair.wait(60)
            self.wfile.write(b"HTTP/1.0 200 OK\r\n\r\npaid")

    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        threading.Thread(target=server.serve_forever, args=(0.05,)).start()
        yield server.server_port
        server.shutdown()


def get(port: int, path: str = "/") -> bytes:
    with contextlib.closing(http.client.HTTPConnection("localhost", port)) as connection:
        connection.request("GET", path)
        return connection.getresponse().read()


@simulate()
def test_a_service_is_reached_and_a_wait_for_it_lets_others_run(world, stub: int, monkeypatch) -> None:
    async def later() -> bytes:
        await asyncio.sleep(0.05)
        reader, writer = await asyncio.open_connection("localhost", stub)
        with contextlib.closing(writer):
            writer.write(b"GET /pair HTTP/1.0\r\n\r\n")
            return await reader.read()

    monkeypatch.setattr("cluster.simulation.application.services.PATIENCE_S", 0.01)
    world.add_service(f"http://localhost:{stub}/")
    world.start(get, stub, "/pair")

    assert world.run(later)[0].endswith(b"paid")
    assert world.run(get, stub) == [get(stub)] == [b"paid"]


def test_a_service_that_is_not_named_stays_refused(stub: int, tmp_path: Path) -> None:
    with pytest.raises(CannotSimulate, match=rf"services=\[{stub}\]"):
        simulate(services=[tmp_path / "other.sock"])(lambda world: world.run(get, stub))()
