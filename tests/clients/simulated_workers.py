"""Unchanged workers of arq and Dramatiq in the simulator, under the default faults.

``python -m tests.clients.simulated_workers LIBRARY SEEDS`` prints a digest of all bytes and times of each run.
A failover can lose a job, so each producer sends its job again until the result is there.
"""

from __future__ import annotations

import asyncio
import contextlib
import hashlib
import os
import sys
import threading
import time
import warnings

import arq
import dramatiq
import redis
from arq.jobs import ResultNotFound
from arq.worker import JobExecutionFailed
from dramatiq.brokers.redis import RedisBroker

import hashslot

NUMBERS = range(1, 5)
SQUARES = [1, 4, 9, 16]


async def square(_context: dict, number: int) -> int:
    await asyncio.sleep(0.1)
    return number**2


def arq_pool() -> arq.ArqRedis:
    return arq.ArqRedis.from_url(os.environ["REDIS_URL"], socket_timeout=2)


def arq_worker() -> None:
    arq.Worker([square], redis_pool=arq_pool(), poll_delay=0.2).run()


async def arq_producer() -> list[int]:
    async def result_of(number: int) -> int:
        while True:
            with contextlib.suppress(redis.RedisError, TimeoutError, ResultNotFound, JobExecutionFailed):
                if job := await pool.enqueue_job("square", number):  # After a broken connection, arq can return None.
                    return await job.result(timeout=2, poll_delay=0.2)
            await asyncio.sleep(0.2)

    pool = arq_pool()
    return await asyncio.gather(*map(result_of, NUMBERS))


def dramatiq_actor() -> dramatiq.Actor:
    client = redis.from_url(os.environ["REDIS_URL"], socket_timeout=2)

    @dramatiq.actor(broker=RedisBroker(client=client))
    def store_square(number: int) -> None:
        time.sleep(0.1)  # Virtual time.
        client.hset("squares", number, number**2)

    return store_square


def dramatiq_worker() -> None:
    broker = dramatiq_actor().broker
    broker.emit_after("process_boot")
    dramatiq.Worker(broker, worker_threads=2, worker_timeout=300).start()
    threading.Event().wait()


def dramatiq_producer() -> list[int]:
    actor, squares = dramatiq_actor(), {}
    while missing := [number for number in NUMBERS if number not in squares]:
        with contextlib.suppress(redis.RedisError):
            for number in missing:
                actor.send(number)
        time.sleep(1)  # Virtual time.
        with contextlib.suppress(redis.RedisError):
            squares |= {int(number): int(value) for number, value in actor.broker.client.hgetall("squares").items()}
    return [squares[number] for number in NUMBERS]


LIBRARIES = {"arq": (arq_worker, arq_producer), "dramatiq": (dramatiq_worker, dramatiq_producer)}


def main(library: str, seeds: str) -> None:
    worker, producer = LIBRARIES[library]

    @hashslot.simulate(seeds=int(seeds), servers="replication", replicas=1)
    def test(world: hashslot.World) -> None:
        world.start(worker, instances=2, allow=redis.RedisError)
        assert world.run(producer) == SQUARES
        stage = world._stage
        print(world.seed, len(stage.faults.accounts), hashlib.sha256(repr(stage.traffic.sends).encode()).hexdigest())

    warnings.simplefilter("error", hashslot.UnrepeatableRun)
    test()


if __name__ == "__main__":
    main(*sys.argv[1:])
