"""A box office that counts its seats in an SQL database. A lock in Redis Cluster lets one clerk sell at a time."""

import contextlib
import os
import time

import redis
from redis.exceptions import RedisClusterException


def sell(database):
    """Return the next seat. The bug: a failover can lose the lock, and a second clerk then reads the same seat."""
    [(seat,)] = database.execute("SELECT sold + 1 FROM show")
    time.sleep(0.2)  # The customer confirms the seat.
    database.execute("UPDATE show SET sold = ?", [seat])
    return seat


def sell_with_fence(database):
    """Return the next seat, or None if a later holder of the lock has drawn a fencing token."""
    [(token, seat)] = database.execute("UPDATE show SET token = token + 1 RETURNING token, sold + 1")
    time.sleep(0.2)
    changed = database.execute("UPDATE show SET sold = ? WHERE token = ?", [seat, token]).rowcount
    return seat if changed else None


def clerk(sell, database, customers):
    """Sell a seat to each customer, and return the seats."""
    client, seats = None, []
    while len(seats) < customers:
        with contextlib.suppress(redis.RedisError, RedisClusterException):
            client = client or redis.RedisCluster.from_url(os.environ["REDIS_URL"])
            with client.lock("show", timeout=15):
                if seat := sell(database):
                    seats.append(seat)
        time.sleep(0.15)
    return seats
