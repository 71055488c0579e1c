"""CPU time of JSON.SET and JSON.GET with a document of 1 kB.

HASHSLOT_VALKEY_JSON names the library of the module valkey-json, which no package has. Without it, the comparison is
with Hashslot's own SET and GET.
"""

from __future__ import annotations

import json
import os
import subprocess
from collections import defaultdict

from benchmarks.support.figures import Progress, Row, Section
from benchmarks.support.idle_host import wait_for_idle_host
from benchmarks.throughput import CLIENTS, cpu_seconds
from tests.support.servers import OurNode, RealValkey9, Server

MODULE_VARIABLE = "HASHSLOT_VALKEY_JSON"
REQUESTS = 40_000
KEYS = 1000
"""So few that every JSON.GET finds its key."""
DOCUMENT = json.dumps(
    {
        "id": 1234567,
        "name": "Ada Example",
        "active": True,
        "address": {"street": "1 Example Street", "city": "Springfield", "place": [12.3456, 54.321]},
        "note": "Some words about this customer. " * 6,
        "orders": [
            {"number": 1000 + number, "item": f"article-{number}", "price": 19.95 + number, "tags": ["new", "paid"]}
            for number in range(9)
        ],
    }
)
KEY = "key:__rand_int__"
CASES = {"JSON.SET": ["JSON.SET", KEY, "$", DOCUMENT], "JSON.GET": ["JSON.GET", KEY, "$"]}
STRING_CASES = {"JSON.SET": ["SET", KEY, DOCUMENT], "JSON.GET": ["GET", KEY]}


def measure(repetitions: int, scale: float, progress: Progress) -> Section:
    """Write documents, then read them, on both servers in turn."""
    module, requests = os.environ.get(MODULE_VARIABLE), int(REQUESTS * scale)
    times: dict[tuple[str, Server], list[float]] = defaultdict(list)
    with OurNode() as ours, RealValkey9(loadmodule=module) if module else OurNode() as peer:
        ours.call("JSON.SET", "warm", "$", "1")  # The first call imports the code.
        for _ in range(repetitions):
            for pipeline in (1, 16):
                for server, cases in ((ours, CASES), (peer, CASES if module else STRING_CASES)):
                    for name, request in cases.items():
                        times[f"{name}, -P {pipeline}", server].append(time_us(server, request, pipeline, requests))
            progress(f"{len(times)} cases")
    notes = {"peer": "Valkey 9.1 with valkey-json" if module else "our `SET` or `GET`", "goal": "3" if module else "6"}
    return Section(
        command=f"`redis-benchmark -c {CLIENTS}`, {KEYS:,} keys",
        unit="µs",
        rows=[Row(name, times[name, ours], times[name, peer], notes) for name, server in list(times) if server is ours],
        remark="The goal is the highest acceptable ratio.",
    )


def time_us(server: Server, request: list[str], pipeline: int, requests: int) -> float:
    """Return the server's CPU time for one request."""
    command = ["redis-benchmark", "-h", "127.0.0.1", "-p", str(server.port), "-c", str(CLIENTS), "-r", str(KEYS)]
    command += ["-n", str(requests), "-P", str(pipeline), "-q", *request]
    wait_for_idle_host()
    before = cpu_seconds(server)
    subprocess.run(command, capture_output=True, timeout=600, check=True)
    return (cpu_seconds(server) - before) / requests * 1e6
