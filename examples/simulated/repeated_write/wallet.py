"""A wallet with prepaid credit. Its client repeats a request after a broken connection."""

import os

import redis
from redis.backoff import ConstantBackoff
from redis.retry import Retry

TOP_UP_ONCE = """
if redis.call('SADD', KEYS[2], ARGV[1]) == 1 then
    redis.call('INCRBY', KEYS[1], ARGV[2])
end
"""


def connect():
    return redis.from_url(os.environ["REDIS_URL"], retry=Retry(ConstantBackoff(0.2), 100))


def top_up(client, payment, cents):
    """Add the credit. The bug: the first request may have run, although its reply is lost."""
    client.incrby("credit", cents)


def top_up_once(client, payment, cents):
    """Add the credit unless the payment is known. One script stores both, so no fault can separate them."""
    client.eval(TOP_UP_ONCE, 2, "credit", "payments", payment, cents)
