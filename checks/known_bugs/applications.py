"""Ordinary tests of small applications. None names a fault: each only expects its work to get done.

``python applications.py TEST SERVERS yes|no FIRST_SEED`` runs one, with or without recovery faults. The libraries are
imported untyped, because the caller chooses their versions.
"""

from __future__ import annotations

import asyncio
import contextlib
import logging
import sys
import time
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from importlib import import_module
from typing import Any, Final

import hashslot

redis: Any = import_module("redis")

ROUNDS: Final = 15
PAUSE_S: Final = 0.1
RECOVERY_S: Final = 60
TIMEOUTS: Final = {"socket_timeout": 1, "socket_connect_timeout": 1}
ERRORS: Final = (redis.RedisError, getattr(redis.exceptions, "RedisClusterException", redis.RedisError))


def retried(operation: Callable[[], Any], errors: Any = ERRORS) -> Any:
    """Retry after the library's own errors, for longer than any outage lasts."""
    deadline = time.monotonic() + RECOVERY_S
    while True:
        try:
            return operation()
        except errors as error:
            assert time.monotonic() < deadline, f"no recovery from {error!r}"
        time.sleep(0.5)


def repeat(operation: Callable[[], object], errors: Any = ERRORS) -> None:
    """Run an operation periodically."""
    for _ in range(ROUNDS):
        retried(operation, errors)
        time.sleep(PAUSE_S)


async def repeat_async(operation: Callable[[], Awaitable[object]], errors: Any = ERRORS) -> None:
    """Like :func:`repeat`, for asyncio."""
    for _ in range(ROUNDS):
        deadline = time.monotonic() + RECOVERY_S
        while True:
            try:
                await operation()
                break
            except errors as error:
                assert time.monotonic() < deadline, f"no recovery from {error!r}"
            await asyncio.sleep(0.5)
        await asyncio.sleep(PAUSE_S)


def leaderboard(world: hashslot.World) -> None:
    """Update and read a sorted set."""

    def main() -> None:
        client = redis.RedisCluster("localhost", 6379, **TIMEOUTS)
        repeat(lambda: (client.zadd("top", {"ann": time.time()}), client.zrange("top", 0, 9, withscores=True)))

    world.run(main)


def pipeline(world: hashslot.World) -> None:
    """Write batches to a cluster."""

    def main() -> None:
        client = redis.RedisCluster("localhost", 6379, **TIMEOUTS)
        repeat(lambda: client.pipeline().set("a", 1).set("b", 2).set("c", 3).execute())

    world.run(main)


def async_pipeline(world: hashslot.World) -> None:
    """Share an async cluster client between tasks that write batches and read keys."""

    async def main() -> None:
        client = import_module("redis.asyncio").RedisCluster("localhost", 6379, **TIMEOUTS)
        await asyncio.gather(
            repeat_async(lambda: client.pipeline().set("a", 1).expire("a", 60).execute()),
            repeat_async(lambda: client.pipeline().set("b", 1).expire("b", 60).execute()),
            repeat_async(lambda: client.get("c")),
        )

    world.run(main)


def _expect_delivery(world: hashslot.World, subscriber: Callable[[], Iterator[object]], channel: bytes) -> None:
    def publisher() -> None:
        client = redis.Redis(**TIMEOUTS)
        repeat(lambda: client.publish(channel, "news"))

    received = world.start(subscriber)
    world.run(publisher)
    time.sleep(5)
    world.client().publish(channel, "last")
    time.sleep(1)
    assert b"last" in received, "the subscriber is deaf"


def blocking_subscriber(world: hashslot.World) -> None:
    """Listen to a channel, and listen again after a connection error."""

    def subscriber() -> Iterator[object]:
        pubsub = redis.Redis().pubsub()
        retried(lambda: pubsub.subscribe("news"))
        while True:
            with contextlib.suppress(redis.RedisError):
                yield from (message["data"] for message in pubsub.listen())
            time.sleep(0.5)

    _expect_delivery(world, subscriber, b"news")


def binary_channel(world: hashslot.World) -> None:
    """Poll a channel that is named after a binary id."""
    channel = b"user:\x9f\x01\xfe"

    def subscriber() -> Iterator[object]:
        pubsub = redis.Redis(health_check_interval=1, **TIMEOUTS).pubsub()
        retried(lambda: pubsub.subscribe(channel))
        while True:
            if message := retried(lambda: pubsub.get_message(timeout=1)):
                yield message["data"]

    _expect_delivery(world, subscriber, channel)


def retry_policy(world: hashslot.World) -> None:
    """Leave all reconnecting to the client's own retry policy."""

    def subscriber() -> Iterator[object]:
        retry = redis.retry.Retry(redis.backoff.ConstantBackoff(0.5), 2 * RECOVERY_S)
        pubsub = redis.Redis(retry=retry, health_check_interval=1, **TIMEOUTS).pubsub()
        pubsub.subscribe("news")
        while True:
            if message := pubsub.get_message(timeout=1):
                yield message["data"]

    _expect_delivery(world, subscriber, b"news")


def sentinel_pool(world: hashslot.World) -> None:
    """Share a bounded pool between periodic jobs. It has a connection for each, so it should never run out."""

    def job(client: Any, period_s: float, seconds: float) -> None:
        for _ in range(int(seconds / period_s)):
            try:
                client.set("a", 1)
            except redis.RedisError as error:
                assert "Too many connections" not in str(error), "the pool has shrunk"
            time.sleep(period_s)

    def main() -> None:
        client = world.client(max_connections=3)
        with ThreadPoolExecutor(3) as threads:
            list(threads.map(lambda period_s: job(client, period_s, 6), (0.25, 0.5, 3)))
            list(threads.map(lambda period_s: job(client, period_s, 0.2), (0.1, 0.1, 0.1)))  # All at once.

    world.run(main)


def legacy_cluster(world: hashslot.World) -> None:
    """Share a blocking pool of redis-py-cluster between more threads than it has connections."""
    library = import_module("rediscluster")
    errors = (*ERRORS, library.exceptions.RedisClusterException)

    def main() -> None:
        options = {"startup_nodes": [{"host": "localhost", "port": 6379}], "max_connections": 2, "timeout": 1}
        options["max_connections_per_node"] = True  # Both releases leak connections from a pool that nodes share.
        pool = retried(lambda: library.ClusterBlockingConnectionPool(**options, **TIMEOUTS), errors)
        client = library.RedisCluster(connection_pool=pool)
        with ThreadPoolExecutor(5) as threads:
            list(threads.map(lambda value: repeat(lambda: client.set("a", value), errors), range(5)))

    world.run(main)


def coredis_cluster(world: hashslot.World) -> None:
    """Write a key with coredis."""
    library = import_module("coredis")
    # Because of other bugs, the last two escape from the library too.
    errors = (
        library.exceptions.RedisError,
        library.exceptions.RedisClusterException,
        OSError,
        asyncio.InvalidStateError,
    )

    async def main() -> None:
        client = library.RedisCluster("localhost", 6379, stream_timeout=1, connect_timeout=1)
        await repeat_async(lambda: client.set("a", 1), errors)

    world.run(main)


def search(name: str, servers: str, recovery: str, first_seed: str) -> None:
    """Run a test, except for the seeds that an earlier search has covered."""

    @hashslot.simulate(seeds=100, servers=servers, recovery=recovery == "yes")
    def test(world: hashslot.World) -> None:
        if not 0 < world.seed < int(first_seed):
            globals()[name](world)

    test()


if __name__ == "__main__":
    logging.disable()
    search(*sys.argv[1:])
