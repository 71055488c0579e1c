"""Time of scripts that call many commands."""

from __future__ import annotations

import time
from collections import defaultdict

from benchmarks.support.figures import Progress, Row, Section
from tests.support.servers import KINDS, Kind

ORDER: tuple[Kind, Kind] = ("ours", "real")
CALLS = 200_000
SCRIPTS = {
    "push elements": "for number = 1, ARGV[1] do redis.call('RPUSH', KEYS[1], number) end",
    "read and write strings": (
        "for number = 1, ARGV[1], 2 do redis.call('SET', KEYS[1], number); redis.call('GET', KEYS[1]) end"
    ),
    "remove jobs": """
        for _, id in ipairs(redis.call('LRANGE', KEYS[1], 0, -1)) do
            local job = KEYS[1] .. ':' .. id
            if redis.call('HGET', job, 'parent') then return redis.error_reply('not expected') end
            redis.call('DEL', job, job .. ':log', job .. ':children', job .. ':done', job .. ':failed')
        end
        redis.call('DEL', KEYS[1])
    """,
}
PREPARATIONS = {
    "remove jobs": """
        for id = 1, ARGV[1] / 2 do
            redis.call('RPUSH', KEYS[1], id)
            redis.call('HSET', KEYS[1] .. ':' .. id, 'name', 'job', 'data', string.rep('x', 100), 'delay', 0)
        end
    """,
}
"""The scripts that run before the measured ones. A queue has half as many jobs as there are calls to remove them."""


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Run each script on both servers in turn."""
    calls = int(CALLS * scale)
    times: dict[tuple[str, Kind], list[float]] = defaultdict(list)
    with KINDS["ours"]() as ours, KINDS["real"]() as real:
        for name, script in SCRIPTS.items():
            for repetition in range(repetitions):
                for server in (ours, real) if repetition % 2 == 0 else (real, ours):
                    server.call("FLUSHALL")
                    with server.raw(timeout=600) as client:
                        if name in PREPARATIONS:
                            client.call("EVAL", PREPARATIONS[name], 1, "key", calls)
                        began = time.perf_counter()
                        client.call("EVAL", script, 1, "key", calls)
                        times[name, server.kind].append(time.perf_counter() - began)
            progress(f"{name}: " + ", ".join(f"{kind} {times[name, kind][-1]:.2f} s" for kind in ORDER))
    return Section(
        command=f"`EVAL` of a loop with {calls:,} calls",
        unit="s",
        rows=[Row(name, times[name, "ours"], times[name, "real"]) for name in SCRIPTS],
        remark="Job queues such as BullMQ remove jobs with a script like the last one.",
    )
