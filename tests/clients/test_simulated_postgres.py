"""Simulated applications with a real PostgreSQL server."""

from __future__ import annotations

import asyncio
import contextlib
import os
import shutil
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

import asyncpg
import psycopg
import psycopg2
import pytest
import redis
import sqlalchemy
import sqlalchemy.orm

import hashslot
from cluster.simulation.application.refusals import CannotSimulate
from tests.support.ports import lease_port
from tests.support.servers import REPOSITORY

pytestmark = pytest.mark.timeout(600)

simulate = hashslot.simulate(seeds=1, servers="node", faults=[], fresh_fixtures=True)
LOCK = "SELECT credit FROM account FOR UPDATE"


@pytest.fixture(scope="module")
def server(request: pytest.FixtureRequest) -> Iterator[str]:
    initdb = max(Path("/usr/lib/postgresql").glob("*/bin/initdb"), default=None)
    if initdb is None:
        pytest.skip("needs the Debian package postgresql")
    user = "nobody" if os.geteuid() == 0 else None  # PostgreSQL refuses to run as root.
    lease = lease_port()
    request.addfinalizer(lease.release)
    port = lease.port
    with tempfile.TemporaryDirectory() as directory:
        if user:
            shutil.chown(directory, user)
        options: Any = {"user": user, "cwd": directory}
        subprocess.run([initdb, "--no-sync", "-A", "trust", "-U", "shop", "data"], check=True, **options)
        command = [initdb.with_name("postgres"), "-D", "data", "-F", "-k", directory, "-p", str(port)]
        with subprocess.Popen(command, stderr=subprocess.PIPE, env={"LC_ALL": "C"}, **options) as process:
            try:
                assert any(b"ready to accept" in line for line in process.stderr)
                yield f"postgresql://shop@localhost:{port}/postgres"
            finally:
                process.send_signal(signal.SIGQUIT)


@pytest.fixture
def db(server: str) -> Iterator[psycopg.Connection]:
    with psycopg.connect(server, autocommit=True) as connection:
        connection.execute("CREATE TABLE account AS SELECT 0 AS credit")
        yield connection
        connection.execute("DROP TABLE account")  # This hangs if an instance has left a lock behind.


@pytest.fixture
def url(world: hashslot.World, server: str, db: psycopg.Connection) -> str:
    world.add_service(server)
    return server


def with_psycopg(url: str, driver: Any = psycopg) -> None:
    with contextlib.closing(driver.connect(url)) as connection, connection.cursor() as cursor:
        cursor.execute(LOCK)
        cursor.execute("UPDATE account SET credit = %s", [cursor.fetchone()[0] + redis.Redis().incr("n")])
        connection.commit()


def with_psycopg2(url: str) -> None:
    with_psycopg(url, psycopg2)


async def with_async_psycopg(url: str) -> None:
    async with await psycopg.AsyncConnection.connect(url) as connection:
        (credit,) = await (await connection.execute(LOCK)).fetchone()
        await connection.execute("UPDATE account SET credit = %s", [credit + redis.Redis().incr("n")])


async def with_asyncpg(url: str) -> None:
    connection = await asyncpg.connect(url)
    async with connection.transaction():
        credit = await connection.fetchval(LOCK)
        await connection.execute("UPDATE account SET credit = $1", credit + redis.Redis().incr("n"))
    await connection.close()


DEPENDS_ON_REAL_TIME = pytest.mark.filterwarnings("ignore::hashslot.UnrepeatableRun")
REPEATS = pytest.mark.filterwarnings("error::hashslot.UnrepeatableRun")


@pytest.mark.parametrize(
    "main",
    [
        *(pytest.param(main, marks=REPEATS) for main in (with_psycopg, with_psycopg2, with_async_psycopg)),
        pytest.param(with_asyncpg, marks=DEPENDS_ON_REAL_TIME),
    ],
)
@simulate
def test_an_instance_that_waits_for_a_row_lock_lets_the_holder_run(world, url: str, db: Any, main: Any) -> None:
    world.run(main, url, instances=2)

    assert db.execute(LOCK).fetchone() == (1 + 2,)


@REPEATS
@hashslot.simulate(seeds=1, servers="node", faults=[], isolate=True)
def test_instances_share_an_engine_of_sqlalchemy(world, url: str) -> None:
    engine = sqlalchemy.create_engine(url.replace("postgresql:", "postgresql+psycopg:"))

    def add_credit() -> int:
        with sqlalchemy.orm.Session(engine) as session, session.begin():
            credit = session.scalar(sqlalchemy.text(LOCK)) + redis.Redis().incr("n")
            session.execute(sqlalchemy.text("UPDATE account SET credit = :credit"), {"credit": credit})
            return credit

    assert add_credit() == 1
    engine.dispose()

    assert sorted(world.run(add_credit, instances=2)) == [1 + 2, 1 + 2 + 3]


@simulate
def test_a_crash_rolls_back_and_a_timeout_cancels_the_query(world, url: str, db: Any) -> None:
    def crashes() -> None:
        connection = psycopg.connect(url)
        connection.execute("UPDATE account SET credit = 100")
        time.sleep(0.3)
        os._exit(1)

    async def waits() -> int:
        await asyncio.sleep(0.1)
        async with await psycopg.AsyncConnection.connect(url, autocommit=True) as connection:
            with pytest.raises(TimeoutError):
                await asyncio.wait_for(connection.execute(LOCK), 0.1)
            return (await (await connection.execute(LOCK)).fetchone())[0]

    world.start(crashes)
    assert world.run(waits) == [0]


@pytest.mark.xfail(raises=AssertionError, strict=True, reason="the search must find the double credit")
@hashslot.simulate(seeds=10, servers="node", faults=["lose_reply"])
def test_a_double_credit_is_found(world, url: str, db: Any) -> None:
    world.run(with_psycopg, url)

    assert db.execute(LOCK).fetchone() != (2,)


@pytest.mark.parametrize("main", [with_psycopg, with_psycopg2, with_async_psycopg])
def test_a_server_that_is_not_named_is_refused(server: str, main: Any) -> None:
    with pytest.raises(CannotSimulate, match="uses psycopg to reach localhost"):
        simulate(lambda world: world.run(main, server))()


def test_the_django_shop_runs_on_postgresql(server: str, tmp_path: Path) -> None:
    shop = shutil.copytree(REPOSITORY / "examples" / "simulated" / "django_shop", tmp_path / "shop")
    settings, test, port = shop / "shop" / "settings.py", shop / "tests" / "test_shop.py", urlsplit(server).port
    database = {"ENGINE": "django.db.backends.postgresql", "NAME": "shop", "USER": "shop", "HOST": "localhost"}
    settings.write_text(f"{settings.read_text()}DATABASES['default'] = {database | {'PORT': port}}\n")
    test.write_text(test.read_text().replace("isolate=True", f"isolate=True, services=[{port}]"))

    subprocess.run([sys.executable, "-m", "pytest", "-k", "repair", "--hashslot-seeds=1"], cwd=shop, check=True)
