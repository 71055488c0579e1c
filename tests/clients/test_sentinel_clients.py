"""The Sentinel clients of libraries follow a failover on the plain ports, with a password only for the data.

The master is stopped, killed or silent. The other nodes notice that by themselves.
"""

from __future__ import annotations

import os
import select
import signal
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import Any

import pytest
import redis
from kombu.exceptions import OperationalError
from redis.sentinel import Sentinel

import hashslot
from tests.clients.celery_sentinel import make_app
from tests.support.waiting import PATIENCE, eventually

_LOST = (redis.ConnectionError, redis.TimeoutError)
pytestmark = pytest.mark.parametrize(
    "loss", [signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP], ids=lambda number: number.name
)


@pytest.fixture
def shard() -> Iterator[hashslot.Shard]:
    directives = {
        "cluster-plain-open-sentinel": "yes",
        "cluster-plain-replica-role": "replica",
        "cluster-node-timeout": 2000,
    }
    with hashslot.Shard(password="secret", directives=directives) as servers:
        eventually(lambda: all(node.log.count("has the plain port") == 2 for node in servers.nodes))
        yield servers


@contextmanager
def _running(command: list[str | Path], **options: Any) -> Iterator[subprocess.Popen[str]]:
    with subprocess.Popen(command, text=True, **options) as process:
        try:
            yield process
        finally:
            process.kill()


def _ports(shard: hashslot.Shard) -> list[int]:
    """Return the plain ports. That of the master is the first."""
    return [shard.plain(node).port for node in (shard.master, *shard.replicas)]


def _lose_master(shard: hashslot.Shard, loss: signal.Signals) -> None:
    """Send the master a signal. After a graceful shutdown, wait until its process has ended."""
    master = shard.master
    if loss is signal.SIGTERM:
        os.kill(master.pid, loss)
        eventually(lambda: "bye bye" in master.log)
    (shard.pause if loss is signal.SIGSTOP else shard.kill)(master, noticed=False)


def test_redis_py(shard: hashslot.Shard, loss: signal.Signals) -> None:
    """The test repeats a failed call, because the library's own ``retry`` uses the old address again."""
    old, *others = ports = _ports(shard)
    addresses = [("127.0.0.1", port) for port in ports]
    sentinel = Sentinel(addresses, min_other_sentinels=2, password="secret", db=1, socket_timeout=1)
    with sentinel.master_for("mymaster") as writer, sentinel.slave_for("mymaster") as reader:

        def write(key: str) -> tuple[int, list[bytes]]:
            writer.set(key, "v")
            return writer.info("server")["tcp_port"], sorted(reader.keys())

        assert eventually(lambda: write("a"), ignore=_LOST) == (old, [b"a"])
        _lose_master(shard, loss)
        assert eventually(lambda: write("b"), ignore=_LOST) in [(port, [b"a", b"b"]) for port in others]
    for client in sentinel.sentinels:
        client.close()


def test_celery(shard: hashslot.Shard, loss: signal.Signals) -> None:
    url = ";".join(f"sentinel://:secret@127.0.0.1:{port}/1" for port in _ports(shard))
    app = make_app(url)

    def run(number: int) -> Any:
        """Send the task until one has a result. A worker that reconnects can drop the task that it has just taken."""
        sent: list[str] = []

        def result() -> Any:
            sent.append(app.send_task("double", [number]).id)
            return next(filter(None, (app.backend.get_task_meta(task_id)["result"] for task_id in sent)), None)

        return eventually(result, 2 * PATIENCE, ignore=(*_LOST, OperationalError))

    worker: list[str | Path] = [sys.executable, Path(__file__).with_name("celery_sentinel.py")]
    with _running(worker, env=os.environ | {"SENTINEL_URL": url}), app:
        assert run(1) == 2
        _lose_master(shard, loss)
        assert run(2) == 4


@pytest.mark.parametrize("library", ["ioredis", "node_redis"])
def test_javascript(shard: hashslot.Shard, loss: signal.Signals, library: str) -> None:
    old, *others = map(str, _ports(shard))
    command: list[str | Path] = ["node", Path(__file__).with_name(f"{library}_sentinel.js"), old, *others]
    with _running(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:

        def write(value: str) -> list[str]:
            assert program.stdin is not None
            assert program.stdout is not None
            print(value, file=program.stdin, flush=True)
            assert select.select([program.stdout], [], [], PATIENCE)[0], f"{library} is stuck"
            return program.stdout.readline().split()

        assert write("before") == [old, "before"]
        _lose_master(shard, loss)
        port, value = write("after")
        assert (port in others, value) == (True, "after")
