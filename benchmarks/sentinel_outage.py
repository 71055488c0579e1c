"""Duration of a Sentinel failover for a client: the time without successful writes after the master is killed."""

from __future__ import annotations

import random
import time
from concurrent.futures import ThreadPoolExecutor

from benchmarks.support.figures import Progress, Row, Section
from hashslot.slots import key_slot
from tests.support.sentinels import NAME, SentinelGroup
from tests.support.servers import Kind
from tests.support.wire import RawConnection
from tests.support.writers import ContinuousWriter, RedirectingClient

DOWN_AFTER_MS = (5000, 30_000)
"""A usual setting, and the default."""
CRASH_TIMEOUT_MS = 500
"""Off by default. Without it, our Sentinels wait for down-after-milliseconds too."""
KINDS: tuple[Kind, Kind] = ("ours", "real")
FAILOVER_SECONDS = 60.0
PING_SECONDS = 1.0
"""Sentinels send a PING this often. The master is killed at a random moment in between."""


def measure(repetitions: int, progress: Progress) -> Section:
    """Kill the master of a new group, `repetitions` times for each kind and setting."""
    return Section(
        command=f"a client that writes all the time; `crash-timeout {CRASH_TIMEOUT_MS}`, which is off by default",
        unit="s",
        rows=[_row(down_after_ms, repetitions, progress) for down_after_ms in DOWN_AFTER_MS],
        remark=(
            "One master, two replicas, three Sentinels with quorum 2; a writer that asks the Sentinels for the master "
            f"whenever a write fails. From the last acknowledged write to the next one. {repetitions} groups of each "
            "kind for each setting: our Sentinels with our nodes, redis-sentinel with redis-server. The groups of "
            "redis-sentinel wait for their timeout, and run at the same time."
        ),
    )


def _row(down_after_ms: int, repetitions: int, progress: Progress) -> Row:
    name, outages = f"down-after-milliseconds {down_after_ms}", {}
    for kind in KINDS:
        with ThreadPoolExecutor(repetitions if kind == "real" else 1) as pool:
            outages[kind] = list(pool.map(outage, [kind] * repetitions, [down_after_ms] * repetitions))
        progress(f"{name}, {kind}: " + ", ".join(f"{seconds:.2f} s" for seconds in outages[kind]))
    return Row(name, outages["ours"], outages["real"])


def outage(kind: Kind, down_after_ms: int) -> float:
    """Return the seconds between the last write acknowledged by the old master and the first by the new one."""
    lines = [f"down-after-milliseconds {NAME} {down_after_ms}"]
    if kind == "ours":
        lines.append(f"crash-timeout {NAME} {CRASH_TIMEOUT_MS}")
    with SentinelGroup(sentinels=[kind] * 3, nodes=[kind] * 3, sentinel_lines=lines) as group:
        client = _SentinelClient((sentinel.port for sentinel in group.sentinels), timeout=1.0)
        with ContinuousWriter([], ["key"], key_slot, pause=0.001, client=client) as writer:
            time.sleep(1 + random.uniform(0, PING_SECONDS))
            assert not writer.account.failures, writer.account.failures
            writer.account.longest_gap = 0.0
            group.master.kill9()
            writer.wait_for_writes(2, FAILOVER_SECONDS)  # The first reply may still be from the old master.
        return writer.account.longest_gap


class _SentinelClient(RedirectingClient):
    """A client whose seeds are Sentinels. It connects to the master that they name, and asks again after a failure."""

    def connect(self, node: int) -> RawConnection:
        with super().connect(node) as sentinel:
            _host, port = sentinel.call("SENTINEL", "GET-MASTER-ADDR-BY-NAME", NAME)
        return super().connect(int(port))

    def try_another_seed(self) -> None:
        self.close()
        super().try_another_seed()
