"""Workers that pay refunds. A job that is not finished within two seconds goes to another worker, so none is lost."""

import contextlib
import os
import time
from concurrent.futures import ThreadPoolExecutor

import redis

TAKE = """
local now = redis.call('TIME')[1]
local order = redis.call('ZRANGE', KEYS[1], 0, now, 'BYSCORE', 'LIMIT', 0, 1)[1]
if order then redis.call('ZADD', KEYS[1], now + 2, order) end
return order
"""


def refund(bank, order):
    """Pay the refund. The bug: a job runs again if its worker is slow, or cannot report the end."""
    bank.transfer(order)


def refund_once(bank, order):
    """Pay the refund with a key by which the bank recognises a repetition. A mark in Redis comes too early or late."""
    bank.transfer(order, idempotency_key=f"refund-{order}")


def worker(refund, bank):
    """Run jobs in two threads until the queue is empty."""
    client = redis.from_url(os.environ["REDIS_URL"], decode_responses=True, socket_timeout=5)

    def work():
        while True:
            # The client's own `retry` would miss a connection that breaks while its pool checks it.
            with contextlib.suppress(redis.ConnectionError, redis.TimeoutError):
                if not client.zcard("refunds"):
                    return
                if order := client.eval(TAKE, 1, "refunds"):
                    refund(bank, order)
                    client.zrem("refunds", order)
                    continue
            time.sleep(0.5)

    with ThreadPoolExecutor() as pool:
        for thread in [pool.submit(work), pool.submit(work)]:
            thread.result()
