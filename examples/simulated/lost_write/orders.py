"""A shop that confirms an order when Redis has acknowledged it.

The bug is in the choice of servers: an ordinary master acknowledges a write before a replica has it.
"""

import asyncio
import os

import redis.asyncio


async def place(client, order, article):
    """Store an order, and return its number as the confirmation. A repeated HSET changes nothing."""
    while True:
        try:
            await client.hset("orders", order, article)
        except redis.RedisError:
            await asyncio.sleep(0.2)
        else:
            return order


async def serve(baskets):
    """Place the orders of customers who arrive one after the other, and return the confirmations."""
    async with redis.asyncio.from_url(os.environ["REDIS_URL"], socket_timeout=2) as client:
        tasks = []
        for order, article in baskets.items():
            tasks.append(asyncio.create_task(place(client, order, article)))
            await asyncio.sleep(0.05)
        return await asyncio.gather(*tasks)
